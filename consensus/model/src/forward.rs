//! Forwards: ports of all hosts, or of a floating address of the LAN, that lead to VMs.
//!
//! A forward names no node and no VM's address, so it follows its VMs. Which of them get connections, and which node holds
//! a floating address, is observed and never stored.

mod ports;

pub use ports::{Grant, PortRange, Ports, PortsError, Protocol};

use crate::{
    digest::Blake3,
    ids::{ForwardId, VmId},
    labels::Labels,
    scope::Scope,
    vm::{Mac, Phase, Vm},
};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::Ipv4Addr};

/// Addresses that are not routed in the internet (RFC 6890), beside the private ones and those for documentation.
const SPECIAL: [Ipv4Net; 2] = [crate::network::TAILNET, Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15)];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    pub target: ForwardTarget,
    /// Its floating address; none means the addresses of all hosts.
    pub at: Option<Ipv4Addr>,
    /// None gives the whole floating address to a VM.
    pub ports: Option<Ports>,
    /// The networks that may use it; empty means all.
    pub from: BTreeSet<Ipv4Net>,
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
    /// Its addresses, each with the prefix of its network. Those of loopback, guests and containers are left out.
    pub addresses: Vec<Ipv4Net>,
    /// The MAC addresses of these interfaces.
    pub macs: Vec<Mac>,
    /// The port of its API, if that listens on all addresses.
    pub api_port: Option<u16>,
}

impl HostNetworks {
    pub fn can_hold(&self, floating: Ipv4Addr) -> bool {
        self.addresses.iter().any(|own| is_neighbour(*own, floating))
    }
}

/// Whether `other` is an address for another machine in the network of `own`.
pub fn is_neighbour(own: Ipv4Net, other: Ipv4Addr) -> bool {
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

    /// Where clients connect: `8080/tcp`, `192.168.1.50:443/tcp` or `192.168.1.50`. It is unique in the cluster.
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
    pub fn opens(&self, of_host: Ipv4Addr) -> bool {
        self.at.is_none() && !(self.from.is_empty() && is_global(of_host))
    }

    pub fn admits(&self, client: Ipv4Addr) -> bool {
        self.from.is_empty() || self.from.iter().any(|network| network.contains(&client))
    }
}

/// Reads a network that may connect. A single address stands for itself.
pub fn network(text: &str) -> Result<Ipv4Net, &'static str> {
    let network = text.trim().parse().or_else(|_| text.trim().parse::<Ipv4Addr>().map(Ipv4Net::from));
    network.map(|network| network.trunc()).map_err(|_| "write an IPv4 network or address, such as 192.168.1.0/24")
}

/// See [`Forward::opening`].
pub fn opening(at: Option<Ipv4Addr>, ports: Option<Ports>) -> String {
    let ports = ports.map(|ports| format!("{}/{}", ports.outer, ports.protocol));
    at.map(|at| at.to_string()).into_iter().chain(ports).collect::<Vec<_>>().join(":")
}

/// Whether the internet can route to this address.
pub fn is_global(ip: Ipv4Addr) -> bool {
    !(ip.is_private() || ip.is_documentation() || SPECIAL.iter().any(|network| network.contains(&ip)))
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
}
