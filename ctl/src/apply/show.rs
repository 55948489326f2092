//! Shows a plan as text for people.

use super::{
    compare::Field,
    plan::{Action, Effect, Plan, Step},
};
use crate::{
    image::{Image, Source},
    output::{Tone, printable},
    views::{forward::requested_target, placement::reasons},
};
use std::{collections::BTreeMap, fmt::Write as _};
use waifud_api::{forward::ForwardCreate, vm::VmCreate};

/// Longer values are cut, because labels and descriptions can be very long.
const VALUE_MAX: usize = 60;

/// More objects that are left over are only counted.
pub(super) const NAMED_MAX: usize = 10;

pub(crate) fn plan(plan: &Plan, colour: bool) -> String {
    let mut text = String::new();
    let width = plan.steps.iter().map(|step| step.object.to_string().chars().count()).max().unwrap_or(0);
    for step in &plan.steps {
        write_step(&mut text, step, width, colour);
    }
    text.push_str(&counts(plan));
    text.push('\n');
    text
}

/// Names what no file has and what stays, in one line.
pub(crate) fn left_over(plan: &Plan, is_exact: bool) -> Option<String> {
    let names = Vec::from_iter(plan.left_over.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    let more = plan.left_over.len().saturating_sub(NAMED_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let fate =
        if is_exact { "--exact never removes these" } else { "to see which of them would go: --exact --dry-run" };
    (!names.is_empty()).then(|| printable(&format!("in no file, and kept: {names}{more}; {fate}")))
}

fn write_step(text: &mut String, step: &Step, width: usize, colour: bool) {
    let (mark, tone) = match step.action.effect() {
        Effect::AddVersion | Effect::Create => ("+", Tone::Good),
        Effect::Change => ("~", Tone::Warn),
        Effect::Delete => ("-", Tone::Bad),
        Effect::Unchanged => ("=", Tone::Plain),
        Effect::LeftOut => ("?", Tone::Warn),
        Effect::Cannot | Effect::Surplus => ("!", Tone::Bad),
    };
    let what = match &step.action {
        Action::AddVersion { wanted, .. } => from(&wanted.image),
        Action::ChangeTemplate { update: Some(_), .. } => "the system in its image".to_owned(),
        Action::Restore { source, .. } => source.clone(),
        Action::LeftOut => "left out".to_owned(),
        Action::Create { request, placement, .. } => {
            let place = placement.as_ref().map(|placement| format!("; on {}: {}", placement.node, reasons(placement)));
            format!("{}{}", made_of(request), place.unwrap_or_default())
        }
        Action::Change { vm, .. } => format!("on {}", vm.node),
        Action::Stack(stack) if stack.fields.is_empty() => "its files are checked once its VM runs".to_owned(),
        Action::Stack(_) => "its stack".to_owned(),
        Action::Forward { request, .. } => opened(request),
        Action::DeleteForward { forward, .. } => format!("{}: not in any file", opened(&forward.request())),
        Action::Surplus { .. } => "not in any file".to_owned(),
        Action::Delete { vm } => format!("on {}, disk {}: not in any file", vm.node, vm.disk),
        Action::Unchanged => "unchanged".to_owned(),
        Action::Cannot { .. } => "cannot be done".to_owned(),
        other => match other.effect() {
            Effect::Create => "new".to_owned(),
            Effect::Delete => "not in any file".to_owned(),
            _ => "settings".to_owned(),
        },
    };
    let object = step.object.to_string();
    let _ = writeln!(text, "{} {object:width$}  {}", tone.paint(mark, colour), printable(&what));
    let (fields, why) = step.action.details();
    self::fields(text, fields, colour);
    for why in why {
        let _ = writeln!(text, "    {}", Tone::Bad.paint(&printable(why), colour));
    }
    if let Action::Setting(setting) = &step.action {
        for loss in &setting.losses {
            let _ = writeln!(text, "    {}", Tone::Warn.paint(&printable(&loss.text), colour));
        }
    }
    for note in &step.notes {
        let _ = writeln!(text, "    note: {}", printable(note));
    }
}

fn fields(text: &mut String, fields: &[Field], colour: bool) {
    let width = fields.iter().map(|field| field.field.chars().count()).max().unwrap_or(0);
    for field in fields {
        if field.old.is_none() && field.new.is_none() {
            let _ = writeln!(text, "    {}", printable(&field.field));
            continue;
        }
        let value = |value: &Option<String>| value.as_deref().map_or_else(|| "(none)".to_owned(), short);
        let takes = field.takes.and_then(super::compare::effect_text).map(|words| format!("  ({words})"));
        let lost = field.new.is_none() && field.field.starts_with("disks.");
        let lost = if lost { Tone::Bad.paint("  with all data on it", colour) } else { String::new() };
        let (old, new) = (value(&field.old), value(&field.new));
        let _ =
            writeln!(text, "    {:width$}  {old} → {new}{lost}{}", printable(&field.field), takes.unwrap_or_default());
    }
}

fn short(value: &str) -> String {
    let value = printable(value);
    match value.char_indices().nth(VALUE_MAX) {
        Some((at, _)) => format!("{}…", value.get(..at).unwrap_or_default()),
        None => value,
    }
}

fn from(image: &Image) -> String {
    let checksum = image.checksum.map(|sum| format!(", {} {sum:.12}", sum.algorithm())).unwrap_or_default();
    match &image.source {
        Source::Url { url, .. } => format!("a version from {url}{checksum}"),
        Source::Catalog(entry) => format!("a version from the catalog entry {entry}"),
        Source::File(path) => format!("a version from {}{checksum}", path.display()),
    }
}

/// `to web-1, port 80, from all`.
fn opened(forward: &ForwardCreate) -> String {
    let ports = match forward.ports {
        _ if forward.cluster => String::new(),
        Some(ports) => format!(", port {}", ports.inner),
        None => ", all ports".to_owned(),
    };
    format!("to {}{ports}, from {}", requested_target(forward), super::forwards::sources(forward))
}

/// `debian-12, 2 CPUs, 4 GiB, disk 20 GiB, not started`.
fn made_of(request: &VmCreate) -> String {
    let cpus = if request.cpus == 1 { "1 CPU".to_owned() } else { format!("{} CPUs", request.cpus) };
    let mut words = vec![request.template.to_string(), cpus, request.memory.to_string()];
    words.extend(request.disk.map(|disk| format!("disk {disk}")));
    words.extend(request.disks.iter().map(|(name, size)| format!("{name} {size}")));
    words.extend((!request.start).then(|| "not started".to_owned()));
    words.join(", ")
}

/// `1 to create, 2 to change, 3 unchanged`.
fn counts(plan: &Plan) -> String {
    let mut counts = BTreeMap::<Effect, (usize, &str)>::new();
    for step in &plan.steps {
        let words = match step.action.effect() {
            Effect::AddVersion => "template versions to add",
            Effect::Create => "to create",
            Effect::Change => "to change",
            Effect::Delete => "to delete",
            Effect::Surplus => "not in any file",
            Effect::Unchanged => "unchanged",
            Effect::LeftOut => "left out",
            Effect::Cannot => "that cannot be done",
        };
        counts.entry(step.action.effect()).or_insert((0, words)).0 += 1;
    }
    let one = |words: &str| words.replace("versions", "version");
    let words: Vec<_> = counts
        .values()
        .map(|(count, words)| if *count == 1 { format!("1 {}", one(words)) } else { format!("{count} {words}") })
        .collect();
    if words.is_empty() { "nothing to change".to_owned() } else { words.join(", ") }
}

#[cfg(test)]
mod tests;
