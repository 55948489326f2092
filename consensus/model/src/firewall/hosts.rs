//! What is closed to guests because they would pass for their host there: the nodes, and the servers of the cluster's storage.
//!
//! Addresses and servers are observed, and travel by gossip. Only the exceptions are in the state, since feature level 5.

use super::{Knock, spelled};
use crate::{forward::Protocol, ids::VmId, ipv6::Prefix, labels::Labels, vm::Vm};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    str::FromStr,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerKind {
    Nfs,
    Ceph,
}

/// An address at which a pool or a backup target is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Server(pub ServerKind, pub Ipv4Addr);

/// What an exception opens: the address of an NFS server, or `ceph`. A client of Ceph needs all its servers, also later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Storage {
    Nfs(Ipv4Addr),
    Ceph,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageClient {
    /// The VMs that have all of these labels.
    Labels(Labels),
    /// A VM that had a connection when the ports were closed.
    Vm(VmId),
}

/// An exception: these VMs may use the ports of this storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageAccess {
    pub storage: Storage,
    pub client: StorageClient,
}

/// What a host's packet filter closes to all its guests, and the exceptions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Closed {
    /// The addresses of all nodes, with their gateways.
    pub nodes: BTreeSet<IpAddr>,
    pub servers: BTreeSet<Server>,
    /// The guests that may use a server's ports, even if it is a node.
    pub opened: BTreeSet<(Ipv4Addr, Server)>,
    /// Without it, all of IPv6 is closed.
    pub ipv6: Option<Prefix>,
}

/// What a host reports of the way between its guests and the outside.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Borders {
    /// Its settings of these names.
    pub closed: Vec<IpNet>,
    pub open_ipv6: Vec<Ipv6Net>,
    pub no_masquerade: Vec<Ipv4Net>,
    pub tailscale: bool,
    /// The servers of its own pools, and those of the targets as it mounts them.
    pub own_servers: BTreeSet<Server>,
    /// The servers whose ports it has closed.
    pub closed_servers: BTreeSet<Server>,
    /// The addresses that it closes although no node reports them now, as those of a node that is off or behind NAT.
    pub other_nodes: BTreeSet<IpAddr>,
}

impl ServerKind {
    /// For NFS also those of rpcbind and mountd. Ceph's daemons take the first free ports from 6800, and newer versions could
    /// go on to 7568; but waifud's own ports are in that part.
    pub const fn ports(self) -> [RangeInclusive<u16>; 3] {
        match self {
            Self::Nfs => [111..=111, 2049..=2049, 20048..=20048],
            Self::Ceph => [3300..=3300, 6789..=6789, 6800..=7300],
        }
    }

    /// The ports that are closed at all IPv6 addresses, because nothing tells which of those a server has. Ceph's range is used
    /// by other programs too, so it stays open unless the address [is near](crate::ipv6::near).
    pub fn ports_in_ipv6(is_near: bool) -> impl Iterator<Item = RangeInclusive<u16>> {
        [Self::Nfs, Self::Ceph].into_iter().flat_map(Self::ports).filter(move |ports| is_near || ports.len() == 1)
    }
}

impl Server {
    /// Whether this connection is for it.
    pub fn serves(self, to: Ipv4Addr, knock: Knock) -> bool {
        let Knock::Port(port, Protocol::Tcp | Protocol::Udp) = knock else { return false };
        self.1 == to && self.0.ports().iter().any(|ports| ports.contains(&port))
    }

    pub const fn storage(self) -> Storage {
        match self.0 {
            ServerKind::Nfs => Storage::Nfs(self.1),
            ServerKind::Ceph => Storage::Ceph,
        }
    }
}

impl StorageAccess {
    pub fn is_for(&self, vm: &Vm) -> bool {
        match &self.client {
            StorageClient::Labels(labels) => !vm.spec.passive && vm.spec.labels.contains_all(labels),
            StorageClient::Vm(id) => *id == vm.id,
        }
    }

    pub fn opens(&self, server: Server, vm: &Vm) -> bool {
        self.storage == server.storage() && self.is_for(vm)
    }
}

impl FromStr for Storage {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            _ if text.eq_ignore_ascii_case("ceph") => Ok(Self::Ceph),
            Ok(address) => Ok(Self::Nfs(address)),
            Err(_) => Err("write the IPv4 address of an NFS server, or ceph"),
        }
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nfs(address) => address.fmt(f),
            Self::Ceph => f.write_str("ceph"),
        }
    }
}

impl fmt::Display for ServerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Nfs => "nfs",
            Self::Ceph => "ceph",
        })
    }
}

impl fmt::Display for StorageAccess {
    /// `192.168.1.5 for app=media`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.client {
            StorageClient::Labels(labels) => write!(f, "{} for {}", self.storage, spelled(labels)),
            StorageClient::Vm(id) => write!(f, "{} for the VM {id}", self.storage),
        }
    }
}

crate::stored_as_text!(Storage);
