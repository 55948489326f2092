//! The rules and the VMs' labels as addresses. `net check` evaluates this value, and each host's packet filter is its text.
//!
//! A packet must pass every [`Barrier`] between its ends, each through one of its openings:
//!
//! | barrier | between | its openings are the rules that |
//! |---|---|---|
//! | `isolate KEY` | VMs with different values | name a value of the key as their source |
//! | `outside` | a VM and what that setting closes | have labels as their source; and `also_reaches` |
//! | closed | anyone and a VM that a rule allows something to | all rules |
//!
//! VMs are listed by their IPv4 addresses, which stand for both families.

use super::{Allow, Knock, Outside, Rule, Service, Source, spelled};
use crate::{
    ipv6::{self, Prefix},
    labels::Labels,
    vm::{Mac, Vm},
};
use ipnet::{IpNet, Ipv4Net};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr},
};

type Addresses = BTreeSet<Ipv4Addr>;

/// What is not the internet, beside the range of carriers and Tailscale: private networks, and those that no router forwards (RFC 6890).
const NEAR: [([u8; 4], u8); 8] = [
    ([0, 0, 0, 0], 8),
    ([10, 0, 0, 0], 8),
    ([127, 0, 0, 0], 8),
    ([169, 254, 0, 0], 16),
    ([172, 16, 0, 0], 12),
    ([192, 168, 0, 0], 16),
    ([198, 18, 0, 0], 15),
    ([224, 0, 0, 0], 3),
];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Policy {
    /// The VMs that have a barrier.
    pub guests: BTreeMap<Ipv4Addr, Guest>,
    /// The VMs of each list of labels in the rules, by its text. That of a source begins with `from`, and it has no passive VMs.
    pub selections: BTreeMap<String, Addresses>,
    pub barriers: Vec<Barrier>,
    /// None while IPv6 is switched off.
    pub ipv6: Option<Prefix>,
}

/// An address, and the one of IPv4 that a VM would have with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct End(IpAddr, Option<Ipv4Addr>);

impl End {
    fn is_in(self, network: &IpNet) -> bool {
        network.contains(&self.0) || self.1.is_some_and(|ip| network.contains(&IpAddr::V4(ip)))
    }

    fn is_of(self, vms: &Addresses) -> bool {
        self.1.is_some_and(|ip| vms.contains(&ip))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guest {
    pub mac: Mac,
    pub outside: Outside,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Barrier {
    pub reason: Reason,
    pub between: Between,
    pub openings: Vec<Opening>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    Isolated(String),
    Outside(Outside),
    /// The cluster is a recovery drill.
    Drill,
    Closed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Between {
    /// Any two VMs with different numbers.
    Groups(BTreeMap<Ipv4Addr, usize>),
    /// From these VMs to these networks.
    From(Addresses, Vec<IpNet>),
    To(Addresses),
}

/// A rule, whose labels are keys of [`Policy::selections`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    pub to: String,
    pub ports: Service,
    pub from: Result<String, IpNet>,
    /// False for the setting `also_reaches` of its sources.
    pub is_rule: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision<'a> {
    /// With the rules that it needs; none if no barrier is in its way.
    Passes(Vec<&'a Opening>),
    Refused(&'a Reason),
}

impl Policy {
    /// Of several VMs with one address, the first counts. `hosts` are the networks of all hosts.
    pub fn new<'a>(rules: &[Rule], vms: impl IntoIterator<Item = &'a Vm>, hosts: &[IpNet]) -> Self {
        let mut known = Addresses::new();
        let vms: Vec<_> = vms.into_iter().filter(|vm| known.insert(vm.ip)).collect();
        let mut by_label = BTreeMap::<_, Vec<_>>::new();
        for vm in &vms {
            vm.spec.labels.iter().for_each(|label| by_label.entry(label).or_default().push(*vm));
        }
        let mut selections = BTreeMap::new();
        let mut select = |labels: &Labels, is_source: bool| {
            let lists = labels.iter().map(|label| by_label.get(&label).map_or(&[][..], Vec::as_slice));
            let having = lists.min_by_key(|list| list.len()).unwrap_or_default().iter();
            let having = having.filter(|vm| vm.spec.labels.contains_all(labels) && !(is_source && vm.spec.passive));
            let key = if is_source { source_key(labels) } else { spelled(labels) };
            selections.entry(key.clone()).or_insert_with(|| having.map(|vm| vm.ip).collect::<Addresses>());
            key
        };
        let (mut allowed, mut keys) = (Vec::new(), Vec::new());
        for rule in rules {
            match rule {
                Rule::Isolate(key) => keys.push(key),
                Rule::Allow(Allow { to, ports, from: source }) => {
                    let from = match source {
                        Source::Labels(labels) => Ok(select(labels, true)),
                        Source::Network(network) => Err(*network),
                    };
                    allowed.push((source, Opening { to: select(to, false), ports: *ports, from, is_rule: true }));
                }
            }
        }
        let mut reaching = BTreeMap::<_, Addresses>::new();
        for vm in vms.iter().filter(|vm| vm.spec.outside == Outside::Internet) {
            if !vm.spec.also_reaches.labels().is_empty() {
                reaching.entry(select(vm.spec.also_reaches.labels(), false)).or_default().insert(vm.ip);
            }
        }
        let mut by_setting = Vec::new();
        for (to, sources) in reaching {
            let from = format!("the VMs that also reach {to}");
            selections.insert(from.clone(), sources);
            by_setting.push(Opening { to, ports: Service::All, from: Ok(from), is_rule: false });
        }
        let openings = |names: &dyn Fn(&Labels) -> bool| {
            let fitting = allowed.iter().filter(|(from, _)| matches!(from, Source::Labels(labels) if names(labels)));
            fitting.map(|(_, opening)| opening.clone()).collect::<Vec<_>>()
        };
        let mut barriers = Vec::new();
        for key in keys {
            let values = by_label.range((key.as_str(), "")..).take_while(|((other, _), _)| other == key);
            let numbered = values.enumerate().flat_map(|(number, (_, vms))| vms.iter().map(move |vm| (vm.ip, number)));
            barriers.push(Barrier {
                reason: Reason::Isolated(key.clone()),
                between: Between::Groups(numbered.collect()),
                openings: openings(&|from| from.get(key).is_some()),
            });
        }
        let near = near().chain(hosts.iter().map(IpNet::trunc)).collect();
        let all = vec![IpNet::default(), ipv6::ANYWHERE];
        for (outside, to) in [(Outside::Internet, IpNet::aggregate(&near)), (Outside::None, all)] {
            let from = vms.iter().filter(|vm| vm.spec.outside == outside).map(|vm| vm.ip);
            let between = Between::From(from.collect(), to);
            let by_setting = by_setting.iter().filter(|_| outside == Outside::Internet).cloned();
            let openings = by_setting.chain(openings(&|_| true)).collect();
            barriers.push(Barrier { reason: Reason::Outside(outside), between, openings });
        }
        let targets: BTreeSet<_> = allowed.iter().map(|(_, opening)| &opening.to).collect();
        let between = Between::To(targets.into_iter().flat_map(|to| &selections[to]).copied().collect());
        let openings = allowed.into_iter().map(|(_, opening)| opening).collect();
        barriers.push(Barrier { reason: Reason::Closed, between, openings });
        barriers.retain(|barrier| !barrier.between.is_empty());
        let guarded = vms.iter().filter(|vm| barriers.iter().any(|barrier| barrier.between.has(vm.ip)));
        let guests = guarded.map(|vm| (vm.ip, Guest { mac: vm.mac, outside: vm.spec.outside })).collect();
        Self { guests, selections, barriers, ipv6: None }
    }

    /// Whether a connection passes, unless a node opens it or a forward names its network: those always do.
    pub fn decide(&self, from: IpAddr, to: IpAddr, knock: Knock) -> Decision<'_> {
        let (from, to) = (self.end(from), self.end(to));
        let mut needed = Vec::new();
        for barrier in self.between(from, to) {
            match self.openings(barrier, from, to).find(|opening| opening.ports.admits(knock)) {
                Some(opening) if needed.contains(&opening) => {}
                Some(opening) => needed.push(opening),
                None => return Decision::Refused(&barrier.reason),
            }
        }
        Decision::Passes(needed)
    }

    /// The ports that pass from one address to another.
    pub fn services(&self, from: Ipv4Addr, to: Ipv4Addr) -> BTreeSet<Service> {
        let (from, to) = (self.end(from.into()), self.end(to.into()));
        self.between(from, to).fold([Service::All].into(), |passed: BTreeSet<_>, barrier| {
            let open: BTreeSet<_> = self.openings(barrier, from, to).map(|opening| opening.ports).collect();
            let both = passed.iter().flat_map(|passed| open.iter().filter_map(|open| common(*passed, *open)));
            let both: BTreeSet<_> = both.collect();
            if both.contains(&Service::All) { [Service::All].into() } else { both }
        })
    }

    /// The VMs that rules with these labels as their source admit.
    pub fn sources(&self, labels: &Labels) -> Option<&Addresses> {
        self.selections.get(&source_key(labels))
    }

    /// Whether a VM accepts only what rules allow.
    pub fn is_closed(&self, vm: Ipv4Addr) -> bool {
        self.barriers.iter().any(|barrier| barrier.reason == Reason::Closed && barrier.between.has(vm))
    }

    /// Whether a network is closed to VMs with `outside: internet` even if no host is in it.
    pub fn is_near(network: IpNet) -> bool {
        near().any(|near| near.contains(&network))
    }

    fn end(&self, address: IpAddr) -> End {
        match address {
            IpAddr::V4(ip) => End(address, Some(ip)),
            IpAddr::V6(ip) => End(address, self.ipv6.and_then(|prefix| prefix.ipv4(ip))),
        }
    }

    fn between(&self, from: End, to: End) -> impl Iterator<Item = &Barrier> {
        self.barriers.iter().filter(move |barrier| from != to && barrier.between.separates(from, to))
    }

    fn openings<'a>(&'a self, barrier: &'a Barrier, from: End, to: End) -> impl Iterator<Item = &'a Opening> {
        let has = |labels: &String, end: End| self.selections.get(labels).is_some_and(|vms| end.is_of(vms));
        barrier.openings.iter().filter(move |opening| {
            has(&opening.to, to) && opening.from.as_ref().map_or_else(|net| from.is_in(net), |vms| has(vms, from))
        })
    }
}

fn source_key(labels: &Labels) -> String {
    format!("from {}", spelled(labels))
}

fn near() -> impl Iterator<Item = IpNet> {
    NEAR.into_iter()
        .map(|(address, prefix)| Ipv4Net::new_assert(address.into(), prefix))
        .chain([crate::network::TAILNET])
        .map(IpNet::V4)
        .chain(ipv6::NOT_GLOBAL)
}

fn common(one: Service, other: Service) -> Option<Service> {
    match (one, other) {
        (Service::All, both) | (both, Service::All) => Some(both),
        (Service::Ports(mut both, protocol), Service::Ports(ports, its)) => {
            (both.first, both.last) = (both.first.max(ports.first), both.last.min(ports.last));
            (protocol == its && both.first <= both.last).then_some(Service::Ports(both, protocol))
        }
    }
}

impl Between {
    fn is_empty(&self) -> bool {
        match self {
            Self::Groups(vms) => vms.is_empty(),
            Self::From(vms, _) | Self::To(vms) => vms.is_empty(),
        }
    }

    fn has(&self, ip: Ipv4Addr) -> bool {
        match self {
            Self::Groups(vms) => vms.contains_key(&ip),
            Self::From(vms, _) | Self::To(vms) => vms.contains(&ip),
        }
    }

    fn separates(&self, from: End, to: End) -> bool {
        match self {
            Self::Groups(vms) => {
                let group = |end: End| vms.get(&end.1?);
                group(from).zip(group(to)).is_some_and(|(one, other)| one != other)
            }
            Self::From(vms, networks) => from.is_of(vms) && networks.iter().any(|network| to.is_in(network)),
            Self::To(vms) => to.is_of(vms),
        }
    }
}

impl fmt::Display for Opening {
    /// The text of its rule.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.from.clone().unwrap_or_else(|network| format!("from {network}"));
        write!(f, "allow {} {} {from}", self.to, self.ports)
    }
}
