//! Plans and changes the templates of `apply`.

use super::{
    compare::Field,
    plan::{Action, Object, Plan, Step},
    read::{WantedTemplate, WantedVm},
    survey::Options,
};
use crate::{context::Context, edit, exit::Failure, image::Source, wait};
use std::{collections::BTreeSet, num::NonZeroU32};
use waifud_api::{
    problem::ProblemCode,
    template::{Template, TemplateSettings, VersionUpdate},
    vm_change::Loss,
};
use waifud_model::{labels::Labels, name::TemplateName};

/// Adds a step for each document, and with `exact` for the unused templates that can be downloaded again.
pub(super) async fn plan(
    context: &Context,
    wanted: Vec<WantedTemplate>,
    vms: &[WantedVm],
    options: &Options,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let have = context.value(context.client.templates().await?);
    let named: BTreeSet<_> = wanted.iter().map(|template| template.name.clone()).collect();
    for mut template in wanted {
        if options.exact {
            template.manual_refresh.get_or_insert(false);
        }
        let present = have.iter().find(|present| present.name == template.name);
        plan.steps.push(step(context, template, present)?);
    }
    let images = vms.iter().flat_map(|WantedVm { document, .. }| {
        [
            Some(&document.template),
            document.cd.as_ref().and_then(Option::as_ref),
            document.drivers_cd.as_ref().and_then(Option::as_ref),
        ]
    });
    let needed: BTreeSet<_> = images.flatten().map(|image| &image.name).collect();
    for Template { name, versions, .. } in have {
        if named.contains(&name) || !options.covers(&Labels::default()) {
            continue;
        }
        let is_spare = versions.iter().all(|one| one.url.is_some() && one.vms == 0 && one.reserved_until.is_none());
        let object = Object::template(&name);
        if options.exact && is_spare && !needed.contains(&name) {
            plan.steps.push(Step { object, action: Action::DeleteTemplate { name }, notes: Vec::new() });
        } else {
            plan.left_over.push(object);
        }
    }
    Ok(())
}

/// Adds a version, unless the template has one with the same checksum, or follows the same upstream.
fn step(context: &Context, mut wanted: WantedTemplate, template: Option<&Template>) -> Result<Step, Failure> {
    let object = Object::template(&wanted.name);
    wanted.image.checksum = wanted.image.find_checksum(context)?;
    let place = template.and_then(|template| match (wanted.image.checksum, &wanted.image.source) {
        (Some(checksum), _) => template.versions.iter().position(|version| version.has(checksum)),
        (None, Source::Catalog(entry)) => (template.upstream == Some(format!("catalog:{entry}"))).then_some(0),
        (None, Source::Url { url, sums }) => {
            (template.upstream.as_ref() == Some(url) && template.sums == *sums).then_some(0)
        }
        (None, Source::File(_)) => None,
    });
    let note = (place > Some(0)).then(|| "it has this version, but its name alone means a newer one".to_owned());
    let notes = Vec::from_iter(note);
    let losses = template.map(|template| losses(&wanted, template)).unwrap_or_default();
    let Some((template, version)) = template.zip(place).and_then(|(one, place)| Some((one, one.versions.get(place)?)))
    else {
        return Ok(Step { object, action: Action::AddVersion { wanted: Box::new(wanted), losses }, notes });
    };
    let changed = wanted.image.system.clone().without(&version.system());
    let system =
        version.system().fields().into_iter().zip(changed.fields()).map(|((name, old), (_, new))| (name, old, new));
    let others = [
        ("keep", Some(template.keep.map_or(0, u32::from).to_string()), wanted.keep.map(|keep| keep.to_string())),
        ("manual_refresh", Some(template.manual_refresh.to_string()), wanted.manual_refresh.map(|is| is.to_string())),
    ];
    let differing = system.chain(others).filter(|(_, old, new)| new.is_some() && new != old);
    let fields: Vec<_> =
        differing.map(|(name, old, new)| Field { field: name.to_owned(), old, new, takes: None }).collect();
    let update = VersionUpdate { version: Some(version.version.into()), ..VersionUpdate::default() };
    let update = (!changed.is_unknown()).then(|| update.with_system(changed));
    let action = match fields.is_empty() {
        true => Action::Unchanged,
        false => Action::ChangeTemplate { wanted: Box::new(wanted), fields, update, losses },
    };
    Ok(Step { object, action, notes })
}

fn losses(wanted: &WantedTemplate, template: &Template) -> Vec<Loss> {
    let keep = wanted.keep.and_then(NonZeroU32::new).filter(|keep| Some(*keep) != template.keep);
    let older =
        keep.map_or(0, |keep| template.versions.iter().skip(keep.get() as usize).filter(|old| old.vms == 0).count());
    let text = format!("this deletes {older} of the unused versions of template {}", template.name);
    Vec::from_iter((older > 0).then(|| Loss { of: "template".to_owned(), text }))
}

pub(super) async fn add(context: &Context, wanted: &WantedTemplate) -> Result<(), Failure> {
    match wanted.image.clone().add(context, &wanted.name).await {
        // The plan cannot recognise a version by a SHA-512 that was not recorded.
        Err(failure) if edit::has_code(&failure, ProblemCode::VersionExists) => {
            context.hint(&format!("template {} has this version already", wanted.name));
        }
        added => drop(added?),
    }
    configure(context, wanted).await
}

pub(super) async fn change(
    context: &Context,
    wanted: &WantedTemplate,
    update: Option<&VersionUpdate>,
) -> Result<(), Failure> {
    if let Some(update) = update {
        context.value(wait::accepted(context.client.update_version(&wanted.name, update)).await?);
    }
    configure(context, wanted).await?;
    context.progress.done(&format!("template {} is changed", wanted.name), "");
    Ok(())
}

/// The cluster chooses the settings of a new template, so they are compared only now.
async fn configure(context: &Context, wanted: &WantedTemplate) -> Result<(), Failure> {
    if wanted.keep.is_none() && wanted.manual_refresh.is_none() {
        return Ok(());
    }
    let Template { keep, manual_refresh, .. } = context.value(context.client.template(&wanted.name).await?);
    let new = TemplateSettings {
        keep: wanted.keep.map_or(keep, NonZeroU32::new),
        manual_refresh: wanted.manual_refresh.unwrap_or(manual_refresh),
    };
    if new != (TemplateSettings { keep, manual_refresh }) {
        context.value(wait::accepted(context.client.configure_template(&wanted.name, &new)).await?);
    }
    Ok(())
}

pub(super) async fn delete(context: &Context, name: TemplateName) -> Result<(), Failure> {
    context.value(wait::accepted(context.client.delete_template(&name.clone().into())).await?);
    context.progress.done(&format!("template {name} is deleted"), "");
    Ok(())
}
