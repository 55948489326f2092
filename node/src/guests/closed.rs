//! Follows what this host's packet filter closes to guests: all nodes, and the servers of pools and targets. A guest arrives there
//! under the address of its own node, and whatever trusts "the nodes" by their addresses would trust all guests.
//!
//! In: the state, gossip, and this host's own servers. Out: the value for the packet filter, a gossip value for `net check`, and
//! exceptions for guests that are connected to a new server. Only those need a quorum. `control::firewall::Memory` decides.

use super::addresses::fitting;
use crate::{cluster::proposer::NodeProposer, config::Config, host::random};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use waifud_common::side_file::write_json;
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_control::{
    firewall::{Memory, Places},
    ports::Observed,
};
use waifud_gossip::{addresses::ObservedAddresses, membership::Gossip};
use waifud_model::{
    command::Command,
    firewall::{Borders, Closed, RuleCommand, StorageAccess},
    ids::NodeId,
    ipv6::Prefix,
    level, network,
    side_files::CLOSED,
    vm::Vm,
};
use waifud_net::exposed::connections;
use waifud_tasks::{Next, Periodic, RoundError};
use waifud_vms::reconcile::Proposer as _;

/// The gossip key for this host's [`Borders`], as JSON.
pub(crate) const BORDERS: &str = "node/borders";
/// The bytes of that value that are left for the addresses of other nodes.
const OTHER_NODES_MAX: usize = 2000;
/// Minimum time between two rounds, and the longest wait after one that has failed.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Follower {
    me: NodeId,
    consensus: Handle,
    gossip: Gossip,
    observed: watch::Receiver<Arc<Observed>>,
    found: watch::Receiver<Option<Places>>,
    /// The directory of the file with the memory, and what that file has.
    stored: (PathBuf, Memory),
    memory: Memory,
    /// What was read from the state, and at which index.
    recorded: (Recorded, Option<u64>),
    borders: Borders,
    closed: watch::Sender<Closed>,
}

#[derive(Debug, Default)]
struct Recorded {
    level: u32,
    nodes: Vec<(NodeId, SocketAddr)>,
    gateways: Vec<IpAddr>,
    ipv6: Option<Prefix>,
    access: Vec<StorageAccess>,
    /// The VMs that have an exception, on any node: they may move here.
    vms: Vec<Vm>,
}

impl Recorded {
    fn read(view: &View<'_>) -> Result<Self, ReadError> {
        let (nodes, access) = (view.nodes_brief()?, view.settings()?.storage_access);
        let vms = if access.is_empty() { Vec::new() } else { view.vms_brief()? };
        Ok(Self {
            level: view.level()?,
            nodes: nodes.iter().map(|node| (node.id, node.advertise)).collect(),
            gateways: nodes.iter().map(|node| network::gateway(node.subnet).into()).collect(),
            ipv6: view.ipv6()?,
            vms: vms.into_iter().map(|brief| brief.vm).filter(|vm| access.iter().any(|one| one.is_for(vm))).collect(),
            access,
        })
    }
}

impl Follower {
    /// Returns when the value is known, so that the packet filter is never written without it.
    pub(crate) async fn new(
        me: NodeId,
        config: &Config,
        dir: PathBuf,
        (consensus, gossip): (Handle, Gossip),
        observed: watch::Receiver<Arc<Observed>>,
        found: watch::Receiver<Option<Places>>,
    ) -> Self {
        let memory: Memory = CLOSED.read_json_or_warn(&dir.join(CLOSED.name())).unwrap_or_default();
        let borders = Borders {
            closed: config.network.closed.clone(),
            open_ipv6: config.network.open_ipv6.clone(),
            no_masquerade: config.network.no_masquerade.clone(),
            tailscale: config.network.tailscale,
            ..Borders::default()
        };
        let mut follower = Self {
            me,
            consensus,
            gossip,
            observed,
            found,
            stored: (dir, memory.clone()),
            memory,
            recorded: Default::default(),
            borders,
            closed: watch::Sender::default(),
        };
        if let Err(error) = follower.decide().await {
            tracing::warn!(%error, "could not read the addresses that are closed to guests");
        }
        follower
    }

    pub(crate) fn closed(&self) -> watch::Receiver<Closed> {
        self.closed.subscribe()
    }

    /// Never returns.
    pub(crate) async fn run(mut self, periodic: Periodic) {
        let work = periodic.work("closed addresses", RETRY_MAX).retry_after(PAUSE).at_most_every(PAUSE);
        let work = work.woken_by(self.consensus.applied()).woken_by(self.observed.clone());
        let work = work.woken_by(self.gossip.peers().observed_addresses()).woken_by(self.found.clone());
        work.run(async move || self.round().await).await;
    }

    async fn round(&mut self) -> Result<Next, RoundError> {
        let missing = self.decide().await?;
        if self.stored.1 != self.memory {
            self.stored.1 = self.memory.clone();
            let (dir, memory) = self.stored.clone();
            let stored = tokio::task::spawn_blocking(move || write_json(&dir, CLOSED.name(), &memory)).await;
            if let Err(error) = stored.map_err(io::Error::other).flatten() {
                tracing::warn!(%error, "could not store the addresses that are closed to guests");
            }
        }
        let published = self.gossip.publish(BORDERS, serde_json::to_string(&self.borders)?);
        if !missing.is_empty() {
            let key = format!("storage access {}", hex::encode(random::bytes::<16>()));
            let command = Command::Rule(RuleCommand::OpenStorage(missing));
            NodeProposer::new(self.me, self.consensus.clone()).propose(&key, command).await?;
        }
        published?;
        Ok(Next::WhenWoken)
    }

    /// Renews the value for the packet filter. Returns the exceptions that new servers wait for.
    async fn decide(&mut self) -> Result<Vec<StorageAccess>, RoundError> {
        let (me, index) = (self.me, Some(self.consensus.applied().borrow().index));
        if self.recorded.1 != index {
            self.recorded = (self.consensus.read(Recorded::read).await?, index);
        }
        let Recorded { level, nodes, gateways, ipv6, access, vms } = &self.recorded.0;
        let observed = self.observed.borrow().clone();
        let members = Vec::from_iter(nodes.iter().map(|(id, _)| *id));
        self.memory.update(me, &members, &observed, self.found.borrow().as_ref());
        // Before that level, a guest that uses NFS or Ceph, also at a host's further address, could get no exception.
        let closes_all = *level >= level::FIFTH;
        let mut missing = Ok(Vec::new());
        if closes_all && self.memory.has_new_servers() {
            let own = self.consensus.read(move |view| view.vms_on(me)).await?;
            let open = tokio::task::spawn_blocking(connections).await?;
            missing = open.map(|open| self.memory.settle(access, &own, &open));
        }
        let mut known = addresses(nodes, &self.gossip.peers().observed_addresses().borrow());
        known.extend(gateways);
        let closed = match closes_all {
            true => Closed { ipv6: *ipv6, ..self.memory.closed(known, access, vms) },
            false => Closed { nodes: known, ..Closed::default() },
        };
        let reported = observed.nodes.values().flat_map(|seen| &seen.addresses).flatten();
        let reported: BTreeSet<_> = reported.chain(gateways).copied().collect();
        self.borders.other_nodes = fitting(&closed.nodes - &reported, OTHER_NODES_MAX, 3).collect();
        self.borders.own_servers = self.memory.own_servers();
        self.borders.closed_servers = closed.servers.clone();
        self.closed.send_if_modified(|old| std::mem::replace(old, closed.clone()) != closed);
        Ok(missing?)
    }
}

/// The recorded addresses, those from which nodes connect, and those at which they were found after a move.
fn addresses(recorded: &[(NodeId, SocketAddr)], observed: &ObservedAddresses) -> BTreeSet<IpAddr> {
    let known = recorded.iter().flat_map(|(node, advertise)| {
        let moved = observed.moved.get(node).and_then(Option::as_ref);
        [Some(advertise), observed.seen.get(node), moved].into_iter().flatten()
    });
    known.map(|address| address.ip().to_canonical()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_and_observed_addresses_are_closed() {
        let at = |node, address: &str| (NodeId::from_random(node), address.parse().unwrap());
        let recorded = [at(1, "192.0.2.1:7443"), at(2, "[2001:db8::2]:7443"), at(3, "192.0.2.3:7443")];
        let (moved, address) = at(3, "203.0.113.3:7443");
        let observed = ObservedAddresses {
            seen: [at(2, "[::ffff:198.51.100.2]:40000")].into(),
            moved: [(moved, Some(address)), (NodeId::from_random(1), None)].into(),
        };
        let expected =
            ["192.0.2.1", "192.0.2.3", "198.51.100.2", "203.0.113.3", "2001:db8::2"].map(|ip| ip.parse().unwrap());
        assert_eq!(addresses(&recorded, &observed), BTreeSet::from(expected));
    }
}
