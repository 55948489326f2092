//! The forwards and rules of the files beside those of the cluster.
//!
//! A rule has no name, and a forward has only its opening. So a document that is narrowed describes another object, and the wide
//! one would stay in force. This module finds what no file has for the same VMs.

use super::{
    plan::{Action, Object, Plan, Step},
    survey::describe,
};
use crate::{context::Context, exit::Failure, views::forward::requested_target};
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    filter::Filter,
    firewall::NetRulesChange,
    forward::{Forward, ForwardCreate},
};
use waifud_model::{
    firewall::{Allow, Rule, Service, spelled},
    forward::{Ports, is_global},
    labels::Labels,
    name::VmName,
    vm::Phase,
};

#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) wanted_forwards: Vec<ForwardCreate>,
    pub(super) wanted_rules: Vec<Rule>,
    pub(super) forwards: Vec<Forward>,
    pub(super) rules: Vec<Rule>,
    /// The labels that the VMs have after the plan. Only read if the files have forwards.
    pub(super) labels: BTreeMap<VmName, Labels>,
    /// The VMs to which no forward leads by their labels.
    pub(super) passive: Vec<VmName>,
    /// Whether what no file has is deleted.
    pub(super) prunes: bool,
}

/// A forward that no file has.
pub(super) struct OtherForward<'a> {
    pub(super) forward: &'a Forward,
    /// Those that the files have in its place.
    wanted: Vec<&'a ForwardCreate>,
    /// Whether it also serves VMs for which they have none. Then it is never pruned.
    pub(super) is_shared: bool,
}

impl Network {
    /// `plan` has the steps that create and change VMs.
    pub(super) async fn read(
        context: &Context,
        (wanted_forwards, wanted_rules): (Vec<ForwardCreate>, Vec<Rule>),
        plan: &Plan,
        prunes: bool,
    ) -> Result<Self, Failure> {
        let mut network = Self { wanted_forwards, wanted_rules, prunes, ..Self::default() };
        if !network.wanted_forwards.is_empty() {
            network.forwards = context.value(context.client.forwards(None).await?);
            let mut vms = context.value(context.client.vms(&Filter::default()).await?);
            vms.retain(|vm| vm.phase == Phase::Live);
            network.passive = vms.iter().filter(|vm| vm.passive).map(|vm| vm.name.clone()).collect();
            network.labels = vms.iter().map(|vm| (vm.name.clone(), vm.labels.clone())).collect();
            // The cluster lists a forward with its VM's name, also if a document has the id.
            for named in network.wanted_forwards.iter_mut().filter_map(|forward| forward.vm.as_mut()) {
                if !network.labels.contains_key(named)
                    && let Some(vm) = vms.iter().find(|vm| vm.id.to_string() == named.as_str())
                {
                    named.clone_from(&vm.name);
                }
            }
            for step in &plan.steps {
                if let Action::Create { wanted, .. } | Action::Change { wanted, .. } = &step.action {
                    let labels = network.labels.entry(wanted.document.name.clone()).or_default();
                    wanted.document.labels.iter().for_each(|new| labels.clone_from(new));
                }
            }
        }
        if !network.wanted_rules.is_empty() || !network.wanted_forwards.is_empty() {
            let listed = context.client.net_rules().await?;
            network.rules = context.value(listed).iter().filter_map(|listed| listed.rule.rule().ok()).collect();
        }
        Ok(network)
    }

    /// Whether a forward to `to` leads to this VM after the plan.
    pub(super) fn leads(&self, to: &Labels, (name, labels): (&VmName, &Labels)) -> bool {
        labels.contains_all(to) && !self.passive.contains(name)
    }

    /// The rules that are in force after the plan.
    pub(super) fn final_rules(&self) -> Vec<Rule> {
        let deleted = if self.prunes { self.other_rules() } else { Vec::new() };
        let kept = self.rules.iter().filter(|rule| !matches!(rule, Rule::Allow(allow) if deleted.contains(&allow)));
        kept.chain(&self.wanted_rules).cloned().collect()
    }

    /// The rules that no file has, for the labels of those that one has.
    fn other_rules(&self) -> Vec<&Allow> {
        let ids: BTreeSet<_> = self.wanted_rules.iter().map(Rule::id).collect();
        let targets: BTreeSet<_> = self.wanted_rules.iter().filter_map(allow).map(|rule| spelled(&rule.to)).collect();
        let others = self.rules.iter().filter(|rule| !ids.contains(&rule.id())).filter_map(allow);
        others.filter(|rule| targets.contains(&spelled(&rule.to))).collect()
    }

    /// The VMs that a forward leads to after the plan.
    fn reached<'a>(&'a self, forward: &ForwardCreate) -> Vec<&'a VmName> {
        let named = forward.vm.as_ref().and_then(|name| self.labels.get_key_value(name));
        let labelled = forward.labels.iter().flat_map(|to| self.labels.iter().filter(move |vm| self.leads(to, *vm)));
        named.into_iter().chain(labelled).map(|(name, _)| name).collect()
    }

    /// The forwards that no file has or replaces, to the targets of those that one has. A forward with another target counts
    /// too, if it leads to a port of a guest that the files limit to some networks.
    pub(super) fn other_forwards(&self) -> Vec<OtherForward<'_>> {
        let openings: BTreeSet<_> = self.wanted_forwards.iter().map(ForwardCreate::opening).collect();
        let (mut by_target, mut limits) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for wanted in &self.wanted_forwards {
            by_target.entry(requested_target(wanted)).or_default().push(wanted);
            if !wanted.from.is_empty() {
                self.reached(wanted).into_iter().for_each(|vm| limits.entry(vm).or_default().push(wanted));
            }
        }
        let mut others = Vec::new();
        for forward in self.forwards.iter().filter(|forward| !openings.contains(&forward.opening)) {
            let request = forward.request();
            if let Some(wanted) = by_target.get(&requested_target(&request)) {
                others.push(OtherForward { forward, wanted: wanted.clone(), is_shared: false });
                continue;
            }
            let inner = |ports: Option<Ports>| ports.map(|ports| Ports { outer: ports.inner, ..ports });
            let shares_a_port = |one: &&ForwardCreate| {
                inner(one.ports).zip(inner(forward.ports)).is_none_or(|(one, other)| one.overlaps(other))
            };
            let of_vm = |vm| Vec::from_iter(limits.get(vm).into_iter().flatten().copied().filter(shares_a_port));
            let (free, limited): (Vec<_>, Vec<_>) =
                self.reached(&request).into_iter().map(of_vm).partition(Vec::is_empty);
            if let Some(wanted) = limited.into_iter().find(|wanted| admits_more(forward, wanted)) {
                others.push(OtherForward { forward, wanted, is_shared: !free.is_empty() });
            }
        }
        others
    }

    /// Adds a step for each of those to a plan that has the steps of the files. Nothing is deleted if what takes its place is refused.
    pub(super) async fn plan_others(&self, context: &Context, plan: &mut Plan) -> Result<(), Failure> {
        let refused = plan.steps.iter().filter(|step| matches!(step.action, Action::Cannot { .. }));
        let refused: BTreeSet<_> = refused.map(|step| step.object.clone()).collect();
        for OtherForward { forward, wanted, is_shared } in self.other_forwards() {
            let request = forward.request();
            let target = requested_target(&request);
            let object = Object::forward(&forward.opening);
            let is_replaced = wanted.iter().all(|one| !refused.contains(&Object::forward(one.opening())));
            plan.steps.push(if is_shared {
                let why = format!(
                    "it admits more to some VMs of {target} than the files do, and serves others too; add it to a file, or delete it \
                     with waifuctl net forward delete"
                );
                Step { object, action: Action::Surplus { why: vec![why] }, notes: Vec::new() }
            } else if self.prunes && is_replaced {
                let is_in_the_way = self.wanted_forwards.iter().any(|one| overlap(one, &request));
                let action = Action::DeleteForward { forward: Box::new(forward.clone()), is_in_the_way };
                Step { object, action, notes: Vec::new() }
            } else {
                self.kept(object, &target, admits_more(forward, &wanted))
            });
        }
        let others = self.other_rules();
        let delete = Vec::from_iter(others.iter().map(|rule| Rule::Allow((*rule).clone()).id()));
        let deletes = self.prunes && !others.is_empty() && refused.iter().all(|object| object.kind != "rule");
        let mut refusal = None;
        if deletes {
            let request = NetRulesChange { add: Vec::new(), delete: delete.clone() };
            match context.client.change_net_rules(&request, true, &IdempotencyKey::random()).await {
                Ok(_) => {}
                Err(ClientError::Problem(problem)) => refusal = Some(problem),
                Err(error) => return Err(error.into()),
            }
        }
        let isolations = self.rules.iter().filter(|rule| matches!(rule, Rule::Isolate(_)));
        let described = Vec::from_iter(self.wanted_rules.iter().chain(isolations).cloned());
        for (rule, id) in others.into_iter().zip(delete) {
            let object = Object::rule(rule);
            plan.steps.push(match &refusal {
                Some(problem) => Step::undeletable(object, &describe(problem), problem.exit()),
                None if deletes => Step { object, action: Action::DeleteRule { id }, notes: Vec::new() },
                None => self.kept(object, &spelled(&rule.to), rule.admits_more_than(&described)),
            });
        }
        Ok(())
    }

    fn kept(&self, object: Object, target: &str, admits_more: bool) -> Step {
        let remedy = match self.prunes {
            true => "it is deleted once the files' own are accepted",
            false => "add it to a file, or delete it with --prune",
        };
        if admits_more {
            let why = vec![format!("it admits more to {target} than the files do; {remedy}")];
            Step { object, action: Action::Surplus { why }, notes: Vec::new() }
        } else {
            let note = format!("it is in no file, but admits no more to {target} than they do; {remedy}");
            Step { object, action: Action::Unchanged, notes: vec![note] }
        }
    }
}

const fn allow(rule: &Rule) -> Option<&Allow> {
    if let Rule::Allow(allow) = rule { Some(allow) } else { None }
}

pub(super) fn overlap(one: &ForwardCreate, other: &ForwardCreate) -> bool {
    one.at == other.at && one.ports.zip(other.ports).is_none_or(|(one, other)| one.overlaps(other))
}

/// Whether a forward lets a client reach a port of the guest that `wanted` do not, at the same addresses.
fn admits_more(forward: &Forward, wanted: &[&ForwardCreate]) -> bool {
    let networks = |from: &BTreeSet<Ipv4Net>| match from.is_empty() {
        true => vec![Ipv4Net::default()],
        false => from.iter().copied().collect(),
    };
    // Without networks, a forward leaves the hosts' global addresses closed.
    let is_public = forward.at.is_none() && forward.addresses.iter().any(|open| is_global(open.address));
    let mut offered = Vec::new();
    for one in wanted.iter().filter(|one| one.at == forward.at && !(is_public && one.from.is_empty())) {
        offered.extend(networks(&one.from).into_iter().map(|network| (Service::behind(one.ports), network)));
    }
    networks(&forward.from).into_iter().any(|from| !Service::behind(forward.ports).is_covered(from, &offered))
}
