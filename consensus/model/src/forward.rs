//! Forwards: ports of all hosts, or of a floating address of the LAN, that lead to VMs.
//!
//! A forward names no node and no VM's address, so it follows its VMs. Which of them get connections, and which node holds
//! a floating address, is observed and never stored.

mod ports;

pub use ports::{Grant, PortRange, Ports, PortsError, Protocol};

use crate::{
    digest::Blake3,
    ids::{ForwardId, VmId},
    ipv6,
    labels::Labels,
    scope::Scope,
    vm::{Mac, Phase, Vm},
};
use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
};

/// Addresses that are not routed in the internet (RFC 6890), beside the private ones and those for documentation.
const SPECIAL: [Ipv4Net; 2] = [crate::network::TAILNET, Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15)];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    pub target: ForwardTarget,
    /// Its floating address; none means the addresses of all hosts. It may be a [suffix](ipv6::suffix).
    #[serde(default, with = "crate::untagged")]
    pub at: Option<IpAddr>,
    /// None gives the whole floating address to a VM.
    pub ports: Option<Ports>,
    /// The networks that may use it; see [`clients`].
    #[serde(with = "crate::untagged")]
    pub from: BTreeSet<IpNet>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardTarget {
    Vm(VmId),
    /// The VMs that have all of these labels.
    Labels(Labels),
    /// The API and the panel of the node that holds the address.
    Cluster,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardCommand {
    Add {
        forward: Forward,
        /// Whether it may take the place of one with the same [opening](Forward::opening).
        replace: bool,
    },
    Delete(ForwardId),
}

/// What a host reports of its own networks. It is observed, and never stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostNetworks {
    /// Its addresses, each with the prefix of its network. Those of loopback, guests and containers are left out, and so are
    /// those of IPv6 while that is switched off.
    pub addresses: Vec<IpNet>,
    /// The MAC addresses of these interfaces.
    pub macs: Vec<Mac>,
    /// The port of its API, if that listens on all addresses.
    pub api_port: Option<u16>,
}

impl HostNetworks {
    pub fn can_hold(&self, at: IpAddr) -> bool {
        self.completed(at).is_some_and(|floating| self.addresses.iter().any(|own| is_neighbour(*own, floating)))
    }

    /// The address that a forward's `at` stands for on this host. A suffix takes the first global prefix, or else the first one.
    pub fn completed(&self, at: IpAddr) -> Option<IpAddr> {
        let (IpAddr::V6(suffix), true) = (at, ipv6::is_suffix(at)) else { return Some(at) };
        let lans = self.addresses.iter().filter_map(|own| match own {
            IpNet::V6(own) if own.prefix_len() <= 64 => Some(ipnet::Ipv6Net::new_assert(own.addr(), 64).network()),
            _ => None,
        });
        lans.map(|prefix| IpAddr::V6(prefix | suffix)).min_by_key(|ip| !is_global(*ip))
    }
}

/// Whether `other` is an address for another machine in the network of `own`.
pub fn is_neighbour(own: IpNet, other: IpAddr) -> bool {
    own.contains(&other) && ![own.addr(), own.network(), own.broadcast()].contains(&other)
}

impl Forward {
    /// A port of all hosts that leads to one VM.
    pub const fn to_vm(vm: VmId, ports: Ports) -> Self {
        Self { target: ForwardTarget::Vm(vm), at: None, ports: Some(ports), from: BTreeSet::new() }
    }

    /// A digest of all its parts, so that a request cannot hit a later forward of the same port.
    pub fn id(&self) -> ForwardId {
        let Blake3(digest) = Blake3::of(format!("{} {self}", self.target).as_bytes());
        ForwardId::from_random(u64::from_be_bytes(std::array::from_fn(|at| digest[at])))
    }

    /// Where clients connect: `8080/tcp`, `192.168.1.50:443/tcp` or `[::50]`. It is unique in the cluster.
    pub fn opening(&self) -> String {
        opening(self.at, self.own_ports())
    }

    /// The ports that it takes; none if it takes its whole address.
    pub fn own_ports(&self) -> Option<Ports> {
        self.ports.filter(|_| self.target != ForwardTarget::Cluster)
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.at == other.at && self.own_ports().zip(other.own_ports()).is_none_or(|(one, other)| one.overlaps(other))
    }

    /// Whether it leads to this VM.
    pub fn reaches(&self, vm: &Vm) -> bool {
        let is_target = match &self.target {
            ForwardTarget::Vm(id) => *id == vm.id,
            ForwardTarget::Labels(labels) => !vm.spec.passive && vm.spec.labels.contains_all(labels),
            ForwardTarget::Cluster => false,
        };
        is_target && vm.phase == Phase::Live && vm.spec.hardware.cluster_card
    }

    /// Whether it opens this address of a host. One that the internet can reach needs a list of networks.
    pub fn opens(&self, of_host: IpAddr) -> bool {
        let is_implied = || !is_global(of_host) && self.clients().any(|network| is_alike(network, of_host));
        self.at.is_none() && (self.names_clients_of(of_host) || is_implied())
    }

    /// Whether it lists networks of the family of this address.
    pub fn names_clients_of(&self, address: IpAddr) -> bool {
        self.from.iter().any(|network| is_alike(*network, address))
    }

    pub fn clients(&self) -> impl Iterator<Item = IpNet> {
        clients(self.at, &self.from)
    }

    pub fn admits(&self, client: IpAddr) -> bool {
        self.clients().any(|network| network.contains(&client))
    }

    /// Whether its floating address may be this one, in whatever prefix the LAN has.
    pub fn may_be_at(&self, address: IpAddr) -> bool {
        self.at.is_some() && (self.at == Some(address) || self.at == ipv6::suffix(address))
    }

    pub fn uses_ipv6(&self) -> bool {
        self.at.into_iter().chain(self.from.iter().map(IpNet::addr)).any(|address| address.is_ipv6())
    }
}

/// The networks that a forward admits. Without a list, those are all of its floating address's family, or all of IPv4. At the
/// hosts' addresses, `::/0` is added to that, unless the list has networks of IPv4.
pub fn clients(at: Option<IpAddr>, from: &BTreeSet<IpNet>) -> impl Iterator<Item = IpNet> {
    let adds_ipv6 = at.is_none() && from.first() == Some(&ipv6::ANYWHERE);
    let all = if at.is_some_and(|at| at.is_ipv6()) { ipv6::ANYWHERE } else { IpNet::default() };
    from.iter().copied().chain((from.is_empty() || adds_ipv6).then_some(all))
}

fn is_alike(network: IpNet, address: IpAddr) -> bool {
    network.addr().is_ipv4() == address.is_ipv4()
}

/// Reads a network that may connect. A single address stands for itself.
pub fn network(text: &str) -> Result<IpNet, &'static str> {
    let network = text.trim().parse().or_else(|_| text.trim().parse::<IpAddr>().map(IpNet::from));
    network
        .map(|network| network.trunc())
        .map_err(|_| "write a network or an address, such as 192.168.1.0/24 or 2001:db8::/48")
}

/// See [`Forward::opening`].
pub fn opening(at: Option<IpAddr>, ports: Option<Ports>) -> String {
    let ports = ports.map(|ports| format!("{}/{}", ports.outer, ports.protocol));
    at.map(before_port).into_iter().chain(ports).collect::<Vec<_>>().join(":")
}

/// An address as it is written before a port.
pub fn before_port(ip: IpAddr) -> String {
    if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() }
}

/// Whether the internet can route to this address. A suffix may become such an address at any time.
pub fn is_global(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            !(ip.is_private() || ip.is_documentation() || SPECIAL.iter().any(|network| network.contains(&ip)))
        }
        IpAddr::V6(_) => ipv6::is_suffix(ip) || !ipv6::NOT_GLOBAL.iter().any(|network| network.contains(&ip)),
    }
}

impl fmt::Display for Forward {
    /// `8080:80/tcp at 192.168.1.50 from 192.168.1.0/24`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.ports.map_or_else(|| "all ports".to_owned(), String::from))?;
        self.at.iter().try_for_each(|at| write!(f, " at {at}"))?;
        self.from
            .iter()
            .enumerate()
            .try_for_each(|(n, from)| write!(f, "{}{from}", if n == 0 { " from " } else { "," }))
    }
}

impl fmt::Display for ForwardTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vm(id) => id.fmt(f),
            Self::Labels(labels) => Scope::new(labels.clone()).fmt(f),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forward(at: Option<[u8; 4]>, ports: &str) -> Forward {
        let target = ForwardTarget::Vm(VmId::from_random([1; 16]));
        Forward { target, at: at.map(Into::into), ports: ports.parse().ok(), from: BTreeSet::new() }
    }

    #[test]
    fn forwards_overlap_only_at_one_address() {
        let at = Some([192, 168, 1, 50]);
        assert!(forward(None, "80-90").overlaps(&forward(None, "90:22")));
        assert!(!forward(None, "53").overlaps(&forward(None, "53/udp")));
        assert!(!forward(None, "80").overlaps(&forward(at, "80")));
        assert!(forward(at, "").overlaps(&forward(at, "53/udp")));
        assert!(Forward { target: ForwardTarget::Cluster, ..forward(at, "7443") }.overlaps(&forward(at, "80")));
    }

    #[test]
    fn global_address_is_opened_only_with_networks() {
        let mut forward = forward(None, "80");
        assert!(forward.opens([192, 168, 1, 2].into()) && forward.opens([100, 64, 0, 1].into()));
        assert!(!forward.opens([9, 9, 9, 9].into()));
        forward.from.insert("0.0.0.0/0".parse().unwrap());
        assert!(forward.opens([9, 9, 9, 9].into()));
    }

    #[test]
    fn ipv6_is_opened_only_by_its_own_networks() {
        let of_host = ["192.168.1.2", "9.9.9.9", "fd00::2", "2001:db8::2"].map(|ip| ip.parse().unwrap());
        for (from, opened) in [
            ("", [true, false, false, false]),
            ("0.0.0.0/0", [true, true, false, false]),
            ("::/0", [true, false, true, true]),
            ("2001:db8::/32", [false, false, true, true]),
            ("0.0.0.0/0 ::/0", [true; 4]),
        ] {
            let from = from.split_whitespace().map(|network| network.parse().unwrap()).collect();
            let forward = Forward { from, ..forward(None, "80") };
            assert_eq!(of_host.map(|ip| forward.opens(ip)), opened, "{forward}");
        }
        let both =
            Forward { from: ["::/0", "10.0.0.0/8"].map(|net| net.parse().unwrap()).into(), ..forward(None, "80") };
        assert!(!both.admits(of_host[0]) && both.admits(of_host[3]));
    }

    #[test]
    fn suffix_takes_the_first_global_prefix_of_a_lan() {
        let addresses = ["192.168.1.2/24", "fd00::2/64", "2001:db8:9::2/128", "2001:db8:1::2/64", "2001:db8:2::2/64"];
        let mut host =
            HostNetworks { addresses: addresses.map(|own| own.parse().unwrap()).into(), ..Default::default() };
        let at = "::50".parse().unwrap();
        assert_eq!(host.completed(at), "2001:db8:1::50".parse().ok());
        assert!(host.can_hold(at) && !host.can_hold("::2".parse().unwrap()));
        host.addresses.truncate(3);
        assert_eq!(host.completed(at), "fd00::50".parse().ok());
    }
}
