//! The rules of the firewall with their VMs, and who reaches a VM.

use crate::{app::App, problem::Failure};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::firewall::{AccessGroup, AccessNetwork, NetRule, VmAccess};
use waifud_control::firewall::Firewall;
use waifud_model::{
    firewall::{Allow, Policy, Rule, Service, Source, spelled},
    ids::NodeId,
    labels::Labels,
    scope::Scope,
    vm::{Phase, Vm},
};

/// The firewall, and what a scope sees of it.
pub(crate) struct Seen {
    pub(crate) rules: Vec<Rule>,
    /// Made from the VMs below. No decision between two VMs depends on a third.
    pub(crate) policy: Policy,
    /// The live VMs in the scope, by name.
    pub(crate) vms: Vec<Vm>,
    scope: Scope,
}

impl Seen {
    pub(crate) async fn read(app: &App, scope: &Scope) -> Result<Self, Failure> {
        let is_drill = app.backups.is_drill();
        let (mut firewall, all) =
            app.consensus.read(move |view| Ok((Firewall::read(view, is_drill)?, view.vms_brief()?))).await?;
        let is_seen = |vm: &Vm| vm.phase == Phase::Live && scope.has(&vm.spec.labels);
        firewall.vms = all.into_iter().map(|brief| brief.vm).filter(is_seen).collect();
        let policy = firewall.policy(&firewall.host_networks(&app.observed(), &Default::default()), &[]);
        Ok(Self { rules: firewall.rules, policy, vms: firewall.vms, scope: scope.clone() })
    }

    /// The same with other rules.
    pub(crate) fn with(&self, rules: Vec<Rule>) -> Self {
        let policy = Policy::new(&rules, &self.vms, &[]);
        Self { rules, policy, vms: self.vms.clone(), scope: self.scope.clone() }
    }

    pub(crate) fn rules(&self) -> Vec<NetRule> {
        let is_own = |rule: &Rule| match rule {
            Rule::Allow(Allow { to, from: Source::Labels(from), .. }) => self.scope.has(to) || self.scope.has(from),
            Rule::Allow(Allow { to, .. }) => self.scope.has(to),
            Rule::Isolate(_) => true,
        };
        let all = self.rules.iter().map(|rule| (is_own(rule), self.shown(rule)));
        all.filter(|(is_own, rule)| *is_own || rule.vms > 0 || rule.sources > Some(0)).map(|(_, rule)| rule).collect()
    }

    /// One of its rules.
    pub(crate) fn shown(&self, rule: &Rule) -> NetRule {
        let count = |labels: &Labels| self.policy.selections.get(&spelled(labels)).map_or(0, BTreeSet::len);
        let (vms, sources) = match rule {
            Rule::Isolate(_) => (self.vms.iter().filter(|vm| rule.guards(&vm.spec.labels)).count(), None),
            Rule::Allow(Allow { to, from: Source::Labels(from), .. }) => {
                (count(to), Some(self.policy.sources(from).map_or(0, BTreeSet::len)))
            }
            Rule::Allow(Allow { to, .. }) => (count(to), None),
        };
        NetRule { id: rule.id(), text: rule.to_string(), rule: rule.clone().into(), vms, sources }
    }

    pub(crate) fn access(&self, vm: &Vm) -> VmAccess {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for other in self.vms.iter().filter(|other| other.id != vm.id && other.spec.hardware.cluster_card) {
            groups.entry(self.policy.services(other.ip, vm.ip)).or_default().push(other.name.clone());
        }
        let shut_out = groups.remove(&BTreeSet::new()).map_or(0, |vms| vms.len());
        let own: Vec<_> = self.rules.iter().filter(|rule| rule.names(&vm.spec)).collect();
        let closed = self.policy.is_closed(vm.ip);
        let mut networks = BTreeMap::<_, BTreeSet<_>>::new();
        for rule in own.iter().filter(|rule| rule.guards(&vm.spec.labels)) {
            if let Rule::Allow(Allow { ports, from: Source::Network(network), .. }) = rule {
                networks.entry(*network).or_default().insert(*ports);
            }
        }
        networks.extend((!closed).then(|| (Default::default(), [Service::All].into())));
        VmAccess {
            closed,
            outside: vm.spec.outside,
            rules: own.into_iter().map(|rule| self.shown(rule)).collect(),
            vms: groups.into_iter().map(|(ports, vms)| AccessGroup { ports: Vec::from_iter(ports), vms }).collect(),
            shut_out,
            networks: networks
                .into_iter()
                .map(|(network, ports)| AccessNetwork { network, ports: Vec::from_iter(ports) })
                .collect(),
            in_lan: !vm.spec.hardware.bridges.is_empty(),
        }
    }
}

/// Names the hosts that may lack the present rules: all, or some of these.
pub(crate) async fn behind(app: &App, among: Option<&[NodeId]>) -> Result<Option<String>, Failure> {
    let (mut hosts, observed) = (app.consensus.read(|view| view.hosts()).await?, app.observed());
    hosts.retain(|host| {
        host.id != app.node && !observed.takes_part(host.id) && among.is_none_or(|ids| ids.contains(&host.id))
    });
    let names = Vec::from_iter(hosts.iter().map(|host| host.name.as_str())).join(", ");
    Ok((!hosts.is_empty())
        .then(|| format!("waifud does not answer on {names}; the earlier rules apply there until it is back")))
}
