//! Adds and deletes rules of the firewall, and says which VMs a change closes or leaves without their rules.

use crate::{app::App, problem::Failure, view::firewall::Seen};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    firewall::{NetRuleSpec, NetRulesChange, NetRulesChanged},
    vm_change::Loss,
};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::Command,
    firewall::{Allow, Rule, RuleCommand, Source, spelled},
    labels::Labels,
    token::Role,
    vm::{Vm, VmSpec},
};

/// How many names a sentence lists.
const NAMED_MAX: usize = 8;
/// How many pairs of VMs are tried, to find that a rule lets none through.
const PAIRS_MAX: usize = 100;

pub(crate) async fn change(
    app: &App,
    author: &Author,
    NetRulesChange { add, delete }: NetRulesChange,
    dry_run: bool,
) -> Result<Done<NetRulesChanged>, Failure> {
    if let Some(earlier) = author.replay(&app.consensus).await? {
        let value = NetRulesChanged { rules: Vec::new(), notes: Vec::new(), opened: Vec::new() };
        return Ok(Done { index: earlier.index, replayed: true, value });
    }
    let field = |why: &str| ControlError::Field { field: "add", why: why.to_owned() };
    let command = match (add.is_empty(), delete.is_empty()) {
        (false, true) => RuleCommand::Add(add.iter().map(NetRuleSpec::rule).collect::<Result<_, _>>().map_err(field)?),
        (true, false) => RuleCommand::Delete(Vec::from_iter(BTreeSet::from_iter(delete))),
        _ => return Err(field("give either rules to add or ids to delete").into()),
    };
    let (actor, tried) = (author.actor.clone(), command.clone());
    let changed = propose::dry_run(&app.consensus, &author.scope, move |view| view.try_rules(&actor, &tried)).await?;
    let before = Seen::read(app, &author.scope).await?;
    let ids: BTreeSet<_> = changed.iter().map(Rule::id).collect();
    let mut rules: Vec<_> = before.rules.iter().filter(|rule| !ids.contains(&rule.id())).cloned().collect();
    rules.extend(changed.iter().filter(|_| !add.is_empty()).cloned());
    let after = before.with(rules);
    let (with, without) = if add.is_empty() { (&before, &after) } else { (&after, &before) };
    let mut notes = effects(&changed, with, without, add.is_empty());
    if !add.is_empty() {
        notes.extend(mistakes(app, &changed, &after).await?);
    }
    notes.extend(crate::view::firewall::behind(app, None).await?);
    notes.extend(super::closed_forwards::after_change(app, &before.rules, &after.rules).await?);
    let opened = before.vms.iter().filter(|vm| before.policy.is_closed(vm.ip) && !after.policy.is_closed(vm.ip));
    let opened = opened.map(|vm| vm.name.clone()).collect();
    let value = NetRulesChanged { rules: changed.iter().map(|rule| with.shown(rule)).collect(), notes, opened };
    if dry_run {
        return Ok(Done::unchanged(&app.consensus, value));
    }
    let committed = author.propose(&app.consensus, Command::Rule(command)).await?;
    Ok(Done { index: committed.index, replayed: committed.replayed, value })
}

/// The VMs that these rules close or isolate, and that they alone do.
fn effects(rules: &[Rule], with: &Seen, without: &Seen, are_deleted: bool) -> Vec<String> {
    let is_closed = |seen: &Seen, vm: &Vm| seen.policy.is_closed(vm.ip);
    let closed = names(with.vms.iter().filter(|vm| is_closed(with, vm) && !is_closed(without, vm)));
    let mut notes = Vec::from_iter(closed.map(|vms| match are_deleted {
        true => format!("this leaves {vms} without a rule, and so open on every port"),
        false => {
            format!("this closes {vms}: only what rules allow gets in, beside the nodes and the networks that a forward names")
        }
    }));
    for rule in rules {
        if let Rule::Isolate(key) = rule
            && let Some(vms) = names(with.vms.iter().filter(|vm| rule.guards(&vm.spec.labels)))
        {
            notes.push(match are_deleted {
                true => format!("this ends the isolation of {vms} by {key}"),
                false => format!("this isolates {vms}; a VM without the label {key} is kept apart from none"),
            });
        }
    }
    notes
}

/// What new rules do not cover.
async fn mistakes(app: &App, rules: &[Rule], seen: &Seen) -> Result<BTreeSet<String>, Failure> {
    let mut tokens = app.consensus.read(|view| view.api_tokens()).await?;
    tokens.retain(|token| token.role >= Role::Operator && !token.scope.is_whole());
    let mut notes = BTreeSet::new();
    let mut by_label = BTreeMap::<_, Vec<_>>::new();
    for vm in &seen.vms {
        vm.spec.labels.iter().for_each(|label| by_label.entry(label).or_default().push(vm));
    }
    let having = |labels: &Labels| {
        let lists = labels.iter().map(|label| by_label.get(&label).map_or(&[][..], Vec::as_slice));
        let fewest = lists.min_by_key(|list| list.len()).unwrap_or_default();
        Vec::from_iter(fewest.iter().copied().filter(|vm| vm.spec.labels.contains_all(labels)))
    };
    let isolates = seen.rules.iter().any(|rule| matches!(rule, Rule::Isolate(_)));
    let mut keys = Vec::new();
    for rule in rules {
        let (to, from) = match rule {
            Rule::Allow(Allow { to, from: Source::Labels(from), .. }) => (to, Some(from)),
            Rule::Allow(Allow { to, .. }) => (to, None),
            Rule::Isolate(key) => {
                keys.push(key);
                continue;
            }
        };
        let unused = [Some(to), from].into_iter().flatten().filter(|labels| having(labels).is_empty());
        notes.extend(unused.map(|labels| format!("no VM has {} yet", spelled(labels))));
        let Some(from) = from else { continue };
        let (passive, senders): (Vec<_>, Vec<_>) = having(from).into_iter().partition(|vm| vm.spec.passive);
        notes.extend(names(passive.into_iter()).map(|vms| format!("this does not admit the passive {vms}")));
        let is_apart = |vm: &&Vm, other: &&Vm| vm.id == other.id || seen.policy.services(vm.ip, other.ip).is_empty();
        let targets = having(to);
        if isolates
            && (1..=PAIRS_MAX).contains(&(senders.len() * targets.len()))
            && senders != targets
            && senders.iter().all(|vm| targets.iter().all(|to| is_apart(vm, to)))
        {
            let (to, from) = (spelled(to), spelled(from));
            notes.insert(format!("an isolation keeps {from} from {to}; for an exception, add its label to --from"));
        }
        for scope in tokens.iter().map(|token| &token.scope).filter(|scope| scope.is_foreign(from)) {
            let vms = names(senders.iter().copied().filter(|vm| scope.has(&vm.spec.labels)));
            notes.extend(
                vms.map(|vms| format!("this admits {vms}, whose labels a token for {scope} could choose until now")),
            );
        }
    }
    for key in keys {
        notes.extend(
            seen.vms
                .iter()
                .all(|vm| vm.spec.labels.get(key).is_none())
                .then(|| format!("no VM has the label {key} yet")),
        );
        let free = tokens.iter().filter(|token| token.scope.labels().get(key).is_none());
        notes.extend(
            free.map(|token| {
                format!("a token for {} can create VMs without {key}, which are not isolated", token.scope)
            }),
        );
    }
    let in_lan = seen.vms.iter().filter(|vm| !vm.spec.hardware.bridges.is_empty());
    let in_lan = names(in_lan.filter(|vm| rules.iter().any(|rule| rule.guards(&vm.spec.labels))));
    notes.extend(in_lan.map(|vms| format!("rules do not cover the cards in the LAN of {vms}")));
    Ok(notes)
}

fn names<'a>(vms: impl Iterator<Item = &'a Vm>) -> Option<String> {
    let all: Vec<_> = vms.map(|vm| vm.name.as_str()).collect();
    let (named, more) = all.split_at(all.len().min(NAMED_MAX));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}

/// What the VM `name` loses if it changes from `before` to these labels, and has a card in the LAN or not.
pub(crate) async fn losses(
    app: &App,
    name: impl std::fmt::Display,
    before: &VmSpec,
    after: &Labels,
    is_in_lan: bool,
) -> Result<Vec<Loss>, Failure> {
    let (joins_lan, before) = (is_in_lan && before.hardware.bridges.is_empty(), &before.labels);
    if before == after && !joins_lan {
        return Ok(Vec::new());
    }
    let rules = app.consensus.read(|view| view.net_rules()).await?;
    let closes = |labels| rules.iter().any(|rule| matches!(rule, Rule::Allow(_)) && rule.guards(labels));
    let mut found = Vec::new();
    if closes(before) && !closes(after) {
        let text = format!("this leaves {name} without its firewall rules, and so open on every port");
        found.push(Loss { of: Loss::RULES.to_owned(), text });
    }
    for rule in rules.iter().filter(|rule| rule.guards(before) && !rule.guards(after)) {
        if let Rule::Isolate(key) = rule {
            let text = format!("this ends the isolation of {name} by {key}");
            found.push(Loss { of: Loss::ISOLATION.to_owned(), text });
        }
    }
    if joins_lan && rules.iter().any(|rule| rule.guards(before) && rule.guards(after)) {
        found.push(Loss::of_lan(name));
    }
    Ok(found)
}
