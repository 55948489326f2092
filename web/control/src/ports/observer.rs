//! The port to gossip: what this node has heard of all nodes.

use super::{GuestCounters, PoolReadings};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
    sync::Arc,
};
use tokio::sync::watch;
use waifud_api::{
    app::AppHealth,
    cluster::StateDigest,
    drive::Drive,
    updates::Updates,
    usage::{NodeUsage, UsageHistory, UsageSpan},
};
use waifud_model::{
    digest::Blake3,
    firewall::Borders,
    forward::HostNetworks,
    ids::{NodeId, VmId},
    observed::{VmObservation, VmUsage},
    size::ByteSize,
    time::Timestamp,
    vm::Mac,
};

/// What this node knows about all nodes, including itself.
pub trait Observer: Send + Sync + fmt::Debug {
    /// The newest observations, with a notification whenever they change. This must be cheap, because every list calls
    /// it.
    fn observed(&self) -> watch::Receiver<Arc<Observed>>;

    /// What the node last reported of its pools.
    fn pools(&self, _node: NodeId) -> PoolReadings {
        PoolReadings::new()
    }

    /// What the node last reported of its own load.
    fn node_usage(&self, _node: NodeId) -> Option<NodeUsage> {
        None
    }

    /// What a guest of this node has used lately, or without a VM the node itself.
    fn usage_history(&self, _vm: Option<VmId>, _span: UsageSpan) -> UsageHistory {
        UsageHistory::default()
    }

    /// The last measurement of a guest that runs on this node.
    fn counters(&self, _vm: VmId) -> Option<GuestCounters> {
        None
    }

    /// The name and port at which browsers should open the node's panel, if it has reported them.
    fn panel_authority(&self, _node: NodeId) -> Option<String> {
        None
    }

    /// Whether the node reports that it cannot reach its libvirt.
    fn is_libvirt_down(&self, _node: NodeId) -> bool {
        false
    }

    /// How many bytes of images the node can still store. `None` if it has not reported this.
    fn image_room(&self, _node: NodeId) -> Option<ByteSize> {
        None
    }

    /// The failovers that the node tries in vain, and those that it has made and not yet reported.
    fn failovers(&self, _node: NodeId) -> BTreeMap<VmId, Outlook> {
        BTreeMap::new()
    }

    /// Replaces those of this node.
    fn publish_failovers(&self, _all: BTreeMap<VmId, Outlook>) {}

    /// Replaces or withdraws the health of one of this node's apps.
    fn publish_app(&self, _vm: VmId, _health: Option<&AppHealth>) {}
}

/// What a node knows of the guest of a VM that fails over to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outlook {
    /// Nothing has failed.
    Arrived,
    Down {
        why: String,
        remedy: Option<String>,
    },
    /// The old guest still runs, as this shows.
    StillRuns(String),
}

/// The observations of all nodes at one moment, including the answering one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    /// The observations by node. A node that was never heard is absent. Successive values share what has not changed.
    pub nodes: BTreeMap<NodeId, Arc<NodeSeen>>,
    /// True if every node that answers reports that this one was removed from the cluster. The replica may not know
    /// it.
    pub removed: bool,
    /// True if the others refuse this machine because it is a copy of a running node.
    pub copied: bool,
    /// The addresses of nodes that are no members any more, but still try to connect.
    pub former_members: Vec<std::net::SocketAddr>,
}

/// What is known of one node by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeSeen {
    pub alive: bool,
    /// If it is alive, since when. If it is silent, when it was last heard. A time that the node itself publishes is
    /// preferred, so that all nodes show the same.
    pub since: Timestamp,
    /// Why it has stopped taking part in the consensus, if it reported this. Its VMs keep running.
    pub halted: Option<String>,
    /// The last error of the connection to it, while there is no connection.
    pub connection_error: Option<String>,
    /// The version it runs, if it reported one.
    pub version: Option<String>,
    /// The newest feature level that its version supports.
    pub level: KnownLevel,
    /// The log index it has applied, if it reported one.
    pub applied: Option<u64>,
    /// The history of its copy of the state: zero before any takeover. `None` if it has no copy yet.
    pub history: Option<u64>,
    /// The history in which the answering node is no member, if this node refuses it for that reason.
    pub refuses_in: Option<u64>,
    /// The names of the VMs that were changed through it since the histories diverged, as text.
    pub changed: Option<String>,
    /// The digest of its copy of the state, from when the state last did not change.
    pub copy: Option<StateDigest>,
    /// Its VMs, as it last reported them.
    pub vms: BTreeMap<VmId, VmObservation>,
    /// The last measured resource usage of its running VMs. A change of usage alone is not published immediately.
    pub usage: BTreeMap<VmId, VmUsage>,
    /// The moment that each replica on it has.
    pub replicas: BTreeMap<VmId, Timestamp>,
    /// The VMs whose guests are cut off the network, because their leases have run out.
    pub silenced: BTreeSet<VmId>,
    /// The addresses that its guests use on bridges.
    pub lan: BTreeMap<VmId, Vec<IpAddr>>,
    /// The IPv6 addresses that its guests have taken; see [`Self::ipv6_of`].
    pub ipv6: BTreeMap<VmId, Vec<Ipv6Addr>>,
    /// The health of its running apps.
    pub apps: BTreeMap<VmId, AppHealth>,
    /// The TCP ports that answer in its guests, of those that share a forward.
    pub answers: BTreeMap<VmId, Vec<u16>>,
    /// The further addresses that its guests share with other VMs, and answer for.
    pub further: BTreeMap<VmId, Vec<Ipv4Addr>>,
    /// Its own networks; none if it is a witness or has not reported them.
    pub networks: Option<HostNetworks>,
    /// The floating addresses that it holds, each with whether it [is shared](crate::forwards::Holder::is_shared). None if it
    /// runs 0.4.0.
    pub floating: Option<BTreeMap<IpAddr, bool>>,
    /// All its addresses, except its gateway and floating ones; none if it runs 0.4.0.
    pub addresses: Option<BTreeSet<IpAddr>>,
    /// None if it is a witness or runs 0.4.0.
    pub borders: Option<Borders>,
    pub images: BTreeSet<Blake3>,
    pub drives: Vec<Drive>,
    pub updates: Option<Updates>,
}

impl NodeSeen {
    pub fn ipv6_of(&self, vm: VmId) -> Option<Ipv6Addr> {
        self.ipv6.get(&vm)?.first().copied()
    }

    /// Whether it reports that it holds this floating address.
    pub fn holds(&self, at: IpAddr) -> bool {
        self.floating.as_ref().is_some_and(|held| held.contains_key(&at))
    }

    /// Its history, if it answers or refuses this node. A silent node may have rejoined since it was heard.
    pub fn current_history(&self) -> Option<u64> {
        self.refuses_in.or(self.history.filter(|_| self.alive))
    }
}

/// The newest feature level that a node's version supports, and since when the node has run such a version. Written as
/// `5 1766448000000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KnownLevel {
    /// Zero until the node has reported it.
    pub level: u32,
    /// Since when the node has supported it.
    pub since: Timestamp,
}

impl fmt::Display for KnownLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.level, self.since.0)
    }
}

impl FromStr for KnownLevel {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (level, since) = text.split_once(' ').unwrap_or((text, "0"));
        Ok(Self { level: level.parse()?, since: Timestamp(since.parse()?) })
    }
}

impl Observed {
    /// The version to which a node must be upgraded before it can take part again. It is the version of `me`, if the
    /// cluster's feature level is higher than the node supports.
    pub fn needed_version(&self, me: NodeId, node: NodeId, level: u32) -> Option<&str> {
        let seen = self.seen(node).filter(|seen| seen.version.is_some() && seen.level.level < level)?;
        seen.alive.then_some(self.seen(me)?.version.as_deref()).flatten()
    }

    /// The observations of a node, whether it is alive or silent.
    pub fn seen(&self, node: NodeId) -> Option<&NodeSeen> {
        self.nodes.get(&node).map(Arc::as_ref)
    }

    pub fn alive(&self, node: NodeId) -> Option<&NodeSeen> {
        self.seen(node).filter(|seen| seen.alive)
    }

    /// The history of the last takeover that this node knows of.
    pub fn newest_history(&self) -> Option<u64> {
        let all = self.nodes.values().filter_map(|seen| seen.current_history());
        all.max_by_key(|history| waifud_consensus::recover::takeovers(*history))
    }

    pub fn macs_of_hosts(&self) -> Vec<Mac> {
        self.nodes.values().flat_map(|seen| &seen.networks).flat_map(|networks| networks.macs.clone()).collect()
    }

    /// The MAC addresses that may answer for a floating address without a conflict: those of its holders, and of hosts of
    /// 0.4.0, which do not report that. The hosts in `except` do not count.
    pub fn macs_of_holders(&self, at: IpAddr, except: &BTreeSet<NodeId>) -> Vec<Mac> {
        let hosts = self.nodes.iter().filter(|(id, _)| !except.contains(id)).map(|(_, seen)| seen);
        let holders = hosts.filter(|seen| seen.floating.is_none() || seen.holds(at));
        holders.flat_map(|seen| &seen.networks).flat_map(|networks| networks.macs.clone()).collect()
    }

    /// True if a live node has the image with this digest.
    pub fn has_image(&self, image: Blake3) -> bool {
        self.nodes.values().any(|seen| seen.alive && seen.images.contains(&image))
    }

    /// True if the node is alive and takes part in the consensus.
    pub fn takes_part(&self, node: NodeId) -> bool {
        self.alive(node).is_some_and(|seen| seen.halted.is_none())
    }

    /// Whether the other voters could still decide on a failover if a node were lost. `me` is this node.
    pub fn has_quorum_without(&self, lost: NodeId, voters: &BTreeSet<NodeId>, me: NodeId) -> bool {
        let left = voters.iter().filter(|node| **node != lost && (**node == me || self.takes_part(**node)));
        left.count() * 2 > voters.len()
    }
}
