//! The forwards and rules of the files beside those of the cluster.
//!
//! A rule has no name, and a forward has only its opening. So a document that is narrowed describes another object, and the wide
//! one would stay in force. This module finds what no file has for the same VMs.

use super::{
    objects::WITHOUT_SUCCESSOR,
    plan::{Action, Object, Plan, Step},
    read::WantedForward,
    survey::{Options, describe},
};
use crate::{context::Context, exit::Failure, views::forward::requested_target};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use waifud_api::{
    client::{ClientError, IdempotencyKey},
    exit::Exit,
    firewall::NetRulesChange,
    forward::{Forward, ForwardCreate},
    vm::Vm,
};
use waifud_model::{
    firewall::{Rule, Service, spelled},
    forward::{Ports, Protocol, clients, is_global},
    labels::Labels,
    name::VmName,
    vm::Phase,
};

#[derive(Debug)]
pub(super) struct Network<'a> {
    pub(super) wanted_forwards: Vec<ForwardCreate>,
    pub(super) wanted_rules: Vec<Rule>,
    pub(super) forwards: Vec<Forward>,
    pub(super) rules: Vec<Rule>,
    /// The labels that the VMs have after the plan.
    pub(super) labels: BTreeMap<VmName, Labels>,
    /// The VMs to which no forward leads by their labels.
    passive: BTreeSet<VmName>,
    apps: BTreeSet<VmName>,
    /// The VMs that no file has, but that cannot be deleted. They keep their forwards and schedules.
    pub(super) spared: BTreeSet<VmName>,
    pub(super) options: &'a Options,
    /// The kinds that the files mention.
    mentioned: &'a BTreeSet<&'static str>,
}

/// A forward that no file has.
pub(super) struct OtherForward<'a> {
    pub(super) forward: &'a Forward,
    /// Those that the files have in its place.
    wanted: Vec<&'a ForwardCreate>,
    /// Whether it also serves VMs for which they have none. Then only `--exact` deletes it.
    is_shared: bool,
    pub(super) goes: bool,
}

impl<'a> Network<'a> {
    /// `plan` has the steps that create and change VMs. It gets those for the floating addresses that are left out.
    pub(super) async fn read(
        context: &Context,
        (wanted, wanted_rules): (Vec<WantedForward>, Vec<Rule>),
        mentioned: &'a BTreeSet<&'static str>,
        vms: &[Vm],
        options: &'a Options,
        plan: &mut Plan,
    ) -> Result<Self, Failure> {
        let (mut forwards, mut rules) = (Vec::new(), Vec::new());
        if mentioned.contains("forward") {
            forwards = context.value(context.client.forwards(None).await?);
        }
        if mentioned.contains("forward") || mentioned.contains("rule") {
            let listed = context.value(context.client.net_rules().await?);
            rules = listed.iter().filter_map(|listed| listed.rule.rule().ok()).collect();
        }
        let live = || vms.iter().filter(|vm| vm.phase == Phase::Live);
        let mut labels: BTreeMap<_, _> = live().map(|vm| (vm.name.clone(), vm.labels.clone())).collect();
        let by_id: BTreeMap<_, _> = live().map(|vm| (vm.id.to_string(), &vm.name)).collect();
        let held: BTreeSet<_> = forwards.iter().filter_map(|forward| forward.at).collect();
        let mut wanted_forwards = Vec::new();
        for WantedForward { mut document, is_exclusive, .. } in wanted {
            // The cluster lists a forward with its VM's name, also if a document has the id.
            if let Some(named) = document.vm.as_mut().filter(|named| !labels.contains_key(*named))
                && let Some(name) = by_id.get(named.as_str())
            {
                named.clone_from(name);
            }
            if is_exclusive && !options.take_over && document.at.is_some_and(|at| !held.contains(&at)) {
                plan.steps.push(Step::left_out(Object::forward(document.opening())));
            } else {
                wanted_forwards.push(document);
            }
        }
        for step in &plan.steps {
            if let Action::Create { wanted, .. } | Action::Change { wanted, .. } | Action::Restore { wanted, .. } =
                &step.action
            {
                let labels = labels.entry(wanted.document.name.clone()).or_default();
                wanted.document.labels.iter().for_each(|new| labels.clone_from(new));
            }
        }
        let passive = live().filter(|vm| vm.passive).map(|vm| vm.name.clone()).collect();
        Ok(Self {
            wanted_forwards,
            wanted_rules,
            forwards,
            rules,
            labels,
            passive,
            apps: live().filter(|vm| vm.status.app.is_some()).map(|vm| vm.name.clone()).collect(),
            spared: BTreeSet::new(),
            options,
            mentioned,
        })
    }

    /// Whether a forward to `to` leads to this VM after the plan.
    pub(super) fn leads(&self, to: &Labels, (name, labels): (&VmName, &Labels)) -> bool {
        labels.contains_all(to) && !self.passive.contains(name)
    }

    /// The rules that are in force after the plan.
    pub(super) fn final_rules(&self) -> Vec<Rule> {
        let deleted: BTreeSet<_> =
            self.other_rules().iter().filter(|other| other.goes).map(|other| other.rule.id()).collect();
        self.rules.iter().filter(|rule| !deleted.contains(&rule.id())).chain(&self.wanted_rules).cloned().collect()
    }

    /// The rules that no file has.
    fn other_rules(&self) -> Vec<OtherRule<'_>> {
        let ids: BTreeSet<_> = self.wanted_rules.iter().map(Rule::id).collect();
        let targets: BTreeSet<_> = self.wanted_rules.iter().filter_map(target).map(spelled).collect();
        let others = self.rules.iter().filter(|rule| self.mentioned.contains("rule") && !ids.contains(&rule.id()));
        let others = others.filter_map(|rule| {
            let is_related = target(rule).is_some_and(|to| targets.contains(&spelled(to)));
            let is_covered = self.options.covers(target(rule).unwrap_or(&Labels::default()));
            let goes = (self.options.prune && is_related) || (self.options.exact && is_covered);
            (is_related || is_covered).then_some(OtherRule { rule, is_related, goes })
        });
        others.collect()
    }

    /// Whether a forward has the labels of `--exact`. That of a VM which is deleted goes with it, and comes back with it.
    fn covers(&self, forward: &Forward) -> bool {
        match &forward.vm {
            Some(vm) if self.spared.contains(vm) => false,
            Some(vm) => self.labels.get(vm).is_some_and(|labels| self.options.covers(labels)),
            None => self.options.covers(&forward.labels.clone().unwrap_or_default()),
        }
    }

    /// The VMs that a forward leads to after the plan.
    pub(super) fn reached(&self, forward: &ForwardCreate) -> Vec<&VmName> {
        let named = forward.vm.as_ref().and_then(|name| self.labels.get_key_value(name));
        let labelled = forward.labels.iter().flat_map(|to| self.labels.iter().filter(move |vm| self.leads(to, *vm)));
        named.into_iter().chain(labelled).map(|(name, _)| name).collect()
    }

    /// Whether a forward is such as the cluster makes for a port of an app's stack, and the files have no other one to that port.
    /// Only a running guest could say whether the stack has the port.
    fn may_be_published(&self, forward: &Forward) -> bool {
        let Some(ports) = forward.ports.filter(|ports| ports.outer == ports.inner) else { return false };
        let takes_its_place = |wanted: &ForwardCreate| {
            wanted.vm == forward.vm && wanted.ports.is_some_and(|own| Ports { outer: own.inner, ..own } == ports)
        };
        forward.vm.as_ref().is_some_and(|vm| self.apps.contains(vm))
            && !self.wanted_forwards.iter().any(takes_its_place)
    }

    /// The forwards that no file has or replaces. One has something in its place if the files have a forward with its target, or
    /// limit a port of a guest to which it leads to some networks.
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
            if self.may_be_published(forward) {
                continue;
            }
            let (request, is_covered) = (forward.request(), self.covers(forward));
            let other = |wanted: Vec<_>, is_shared: bool| {
                let is_pruned = self.options.prune && !wanted.is_empty() && !is_shared;
                OtherForward { forward, wanted, is_shared, goes: is_pruned || (self.options.exact && is_covered) }
            };
            if let Some(wanted) = by_target.get(&requested_target(&request)) {
                others.push(other(wanted.clone(), false));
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
                others.push(other(wanted, !free.is_empty()));
            } else if is_covered {
                others.push(other(Vec::new(), false));
            }
        }
        others
    }

    /// Adds a step for each of those to a plan that has the steps of the files. Nothing is deleted if what takes its place is refused.
    pub(super) async fn plan_others(&self, context: &Context, plan: &mut Plan) -> Result<(), Failure> {
        let refused = plan.steps.iter().filter(|step| matches!(step.action, Action::Cannot { .. }));
        let refused: BTreeSet<_> = refused.map(|step| step.object.clone()).collect();
        let leaves_out =
            plan.steps.iter().any(|step| step.object.kind == "forward" && matches!(step.action, Action::LeftOut));
        let openings = Openings::of(&self.wanted_forwards);
        for OtherForward { forward, wanted, is_shared, goes } in self.other_forwards() {
            let request = forward.request();
            let target = requested_target(&request);
            let object = Object::forward(&forward.opening);
            let is_replaced = wanted.iter().all(|one| !refused.contains(&Object::forward(one.opening())))
                && !(leaves_out && forward.at.is_some());
            if wanted.is_empty() && !goes {
                plan.left_over.push(object);
                continue;
            }
            plan.steps.push(if is_shared && !goes {
                let why = format!(
                    "it admits more to some VMs of {target} than the files do, and serves others too; add it to a file, or delete it \
                     with waifuctl net forward delete"
                );
                Step { object, action: Action::Surplus { why: vec![why] }, notes: Vec::new() }
            } else if goes && is_replaced {
                let is_in_the_way = openings.overlapped(&request).is_some();
                let action = Action::DeleteForward { forward: Box::new(forward.clone()), is_in_the_way };
                Step { object, action, notes: Vec::new() }
            } else {
                kept(object, &target, admits_more(forward, &wanted), goes)
            });
        }
        let others = self.other_rules();
        let delete = Vec::from_iter(others.iter().filter(|other| other.goes).map(|other| other.rule.id()));
        let deletes = !delete.is_empty() && refused.iter().all(|object| object.kind != "rule");
        let (mut refusal, mut notes) = (None, Vec::new());
        if deletes {
            let request = NetRulesChange { add: Vec::new(), delete };
            match context.client.change_net_rules(&request, true, &IdempotencyKey::random()).await {
                // The dry run does not count new rules.
                Ok(answer) if !plan.steps.iter().any(|step| matches!(step.action, Action::Rule { .. })) => {
                    notes = answer.value.notes
                }
                Ok(_) => {}
                Err(ClientError::Problem(problem)) => refusal = Some(problem),
                Err(error) => return Err(error.into()),
            }
        }
        let isolations = self.rules.iter().filter(|rule| matches!(rule, Rule::Isolate(_)));
        let described = Vec::from_iter(self.wanted_rules.iter().chain(isolations).cloned());
        for OtherRule { rule, is_related, goes } in others {
            let object = Object::rule(rule);
            match (&refusal, rule) {
                (Some(problem), _) if goes => {
                    plan.steps.push(Step::undeletable(object, &describe(problem), problem.exit()))
                }
                _ if goes && deletes => {
                    plan.steps.push(Step {
                        object,
                        action: Action::DeleteRule { id: rule.id() },
                        notes: std::mem::take(&mut notes),
                    });
                }
                (_, Rule::Allow(allow)) if is_related => {
                    plan.steps.push(kept(object, &spelled(&allow.to), allow.admits_more_than(&described), goes));
                }
                _ if goes => plan.steps.push(Step::undeletable(object, WITHOUT_SUCCESSOR, Exit::Failed)),
                _ => plan.left_over.push(object),
            }
        }
        Ok(())
    }
}

/// A rule that no file has.
struct OtherRule<'a> {
    rule: &'a Rule,
    /// Whether they have another one for its labels.
    is_related: bool,
    goes: bool,
}

fn kept(object: Object, target: &str, admits_more: bool, goes: bool) -> Step {
    let remedy = match goes {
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

const fn target(rule: &Rule) -> Option<&Labels> {
    if let Rule::Allow(allow) = rule { Some(&allow.to) } else { None }
}

/// Forwards that do not overlap, by their addresses.
#[derive(Default)]
pub(super) struct Openings<'a>(BTreeMap<Option<IpAddr>, ByFirstPort<'a>>);

type ByFirstPort<'a> = BTreeMap<Option<(Protocol, u16)>, &'a ForwardCreate>;

impl<'a> Openings<'a> {
    pub(super) fn of(forwards: &'a [ForwardCreate]) -> Self {
        let mut all = Self::default();
        forwards.iter().for_each(|forward| _ = all.add(forward));
        all
    }

    /// Adds a forward, or returns the one that it overlaps.
    pub(super) fn add(&mut self, forward: &'a ForwardCreate) -> Option<&'a ForwardCreate> {
        let first = forward.ports.map(|ports| (ports.protocol, ports.outer.first));
        self.overlapped(forward).or_else(|| self.0.entry(forward.at).or_default().insert(first, forward))
    }

    pub(super) fn overlapped(&self, forward: &ForwardCreate) -> Option<&'a ForwardCreate> {
        let at_address = self.0.get(&forward.at)?;
        let Some(ports) = forward.ports else { return at_address.values().next().copied() };
        let (_, before) = at_address.range(..=Some((ports.protocol, ports.outer.last))).next_back()?;
        before.ports.is_none_or(|other| other.overlaps(ports)).then_some(before)
    }
}

/// Whether a forward lets a client reach a port of the guest that `wanted` do not, at the same addresses.
fn admits_more(forward: &Forward, wanted: &[&ForwardCreate]) -> bool {
    // Without networks, a forward leaves the hosts' global addresses closed.
    let is_public =
        forward.at.is_none() && forward.addresses.iter().any(|open| open.address.is_ipv4() && is_global(open.address));
    let mut offered = Vec::new();
    for one in wanted
        .iter()
        .filter(|one| one.at == forward.at && !(is_public && one.from.iter().all(|from| from.addr().is_ipv6())))
    {
        offered.extend(clients(one.at, &one.from).map(|network| (Service::behind(one.ports), network)));
    }
    clients(forward.at, &forward.from).any(|from| !Service::behind(forward.ports).is_covered(from, &offered))
}
