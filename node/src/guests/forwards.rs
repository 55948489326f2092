//! Serves the forwards on this host.
//!
//! In: the recorded forwards, and gossip. Out: this host's packet filter and floating addresses, and a gossip value with its
//! networks. `control::forwards` decides where connections go and who holds an address. Nothing here needs a quorum or libvirt.

mod answers;
mod doctor;
mod probes;

pub(crate) use answers::ANSWERS;
pub(crate) use doctor::obstacle;

use super::addresses::fitting;
use crate::{config::Config, host::systemd};
use probes::Probes;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use waifud_consensus::Handle;
use waifud_control::{
    forwards::{Check, Forwarded, Forwards, Holder},
    ports::{Observed, Probe},
};
use waifud_gossip::membership::{Gossip, VALUE_MAX};
use waifud_model::{
    forward::{Forward, ForwardTarget},
    ids::NodeId,
    ipv6::{self, Prefix},
    vm::Vm,
};
use waifud_net::forwards::{Entry, Filter, Floating, Interfaces, Socket, Table, Wanted, let_ports_reflect};
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip key for this host's [`HostNetworks`](waifud_model::forward::HostNetworks), as JSON.
pub(crate) const NETWORKS: &str = "node/networks";
/// The gossip key for the [floating addresses](waifud_control::ports::NodeSeen::floating) that it holds, as JSON.
pub(crate) const FLOATING: &str = "node/floating";

/// How often to look at the host while there are forwards, and while there are none.
const BUSY: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_secs(30);
/// Changes that are closer together are applied as one.
const PACE: Duration = Duration::from_millis(100);
/// After its start, a node waits at most this long to hear the others. Otherwise it would take all addresses.
const HEARING: Duration = Duration::from_secs(5);
/// How long a floating address outlasts a crash of the daemon. That of VMs bridges a restart; the cluster's is useless without the daemon.
const LIFETIME: Duration = Duration::from_secs(30);
const CLUSTER_LIFETIME: Duration = Duration::from_secs(6);
/// The other VMs of a shared address may be out of reach without the daemon, and their hosts wait until this one lets go.
const SHARED_LIFETIME: Duration = Duration::from_secs(12);
/// Until the daemon returns. An address without any lifetime would pass for one of the host's own.
const LASTING: Duration = Duration::from_hours(10 * 365 * 24);

/// Tells the other nodes of this host's networks.
#[derive(Debug, Clone)]
pub(crate) struct Networks {
    consensus: Handle,
    gossip: Gossip,
    bridge: String,
    api_port: Option<u16>,
}

impl Networks {
    pub(crate) fn new(config: &Config, consensus: Handle, gossip: Gossip) -> Self {
        let listen = config.api.listen;
        Self {
            consensus,
            gossip,
            bridge: config.network.bridge.clone(),
            api_port: listen.ip().is_unspecified().then(|| listen.port()),
        }
    }

    /// Also reports the floating addresses that the last daemon has left, so that they stay here.
    pub(crate) async fn publish_first(&self) -> Result<(), RoundError> {
        let host = self.read().await?;
        self.publish_held(host.held().chain(host.held().filter_map(ipv6::suffix)), |_| false)?;
        self.publish(&host)
    }

    async fn read(&self) -> Result<Interfaces, RoundError> {
        let ipv6 = self.consensus.read(|view| view.ipv6()).await?;
        Ok(Interfaces::read(&self.bridge, ipv6.is_some()).await?)
    }

    /// Addresses that do not fit into the value do not stay with their holder.
    fn publish_held(
        &self,
        held: impl Iterator<Item = IpAddr>,
        is_shared: impl Fn(&IpAddr) -> bool,
    ) -> Result<(), RoundError> {
        let held: BTreeMap<_, _> = fitting(held, VALUE_MAX, 9).map(|at| (at, is_shared(&at))).collect();
        Ok(self.gossip.publish(FLOATING, serde_json::to_string(&held)?)?)
    }

    fn publish(&self, host: &Interfaces) -> Result<(), RoundError> {
        Ok(self.gossip.publish(NETWORKS, serde_json::to_string(&host.networks(self.api_port))?)?)
    }
}

/// What the loops and the doctor's check share.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) me: NodeId,
    pub(crate) gateway: Ipv4Addr,
    pub(crate) cluster: ipnet::Ipv4Net,
    pub(crate) consensus: Handle,
    pub(crate) observed: watch::Receiver<Arc<Observed>>,
    pub(crate) networks: Networks,
}

impl Service {
    pub(crate) fn probe(&self) -> Arc<dyn Probe> {
        Arc::new(self.clone())
    }

    pub(crate) async fn run(self, periodic: Periodic, stop: CancellationToken) {
        let (checks, wanted) = watch::channel(BTreeSet::new());
        let answers = answers::publish(wanted, self.networks.gossip.clone(), periodic.clone());
        let work = periodic.work("forwards", BUSY).retry_after(PACE).at_most_every(PACE);
        let work = work.woken_by(self.consensus.applied()).woken_by(self.observed.clone());
        let keeper = Keeper { service: self, checks, started: Instant::now(), known: Known::default() };
        let keeper = Arc::new(Mutex::new(keeper));
        let working = keeper.clone();
        let rounds = work.run(async move || working.lock().await.round().await);
        stop.run_until_cancelled(futures::future::join(answers, rounds)).await;
        if let Err(error) = keeper.lock().await.leave().await {
            tracing::warn!(error, "could not keep the floating addresses for the time without waifud");
        }
    }
}

struct Keeper {
    service: Service,
    checks: watch::Sender<BTreeSet<Check>>,
    started: Instant,
    known: Known,
}

/// What earlier rounds have read and done.
#[derive(Default)]
struct Known {
    /// The forwards, and the index of the state that they were read from.
    forwards: (Forwards, Option<u64>),
    /// The prefix of the guests, as of that index.
    ipv6: Option<Prefix>,
    /// When the host was last looked at.
    looked: Option<Instant>,
    /// Its listening sockets, and when they were listed.
    sockets: (BTreeSet<Socket>, Option<Instant>),
    alive: BTreeSet<NodeId>,
    probes: Probes,
    filter: Filter,
    floating: Floating,
}

impl Known {
    fn note_alive(&mut self, observed: &Observed) {
        let alive: BTreeSet<_> = observed.nodes.iter().filter(|(_, seen)| seen.alive).map(|(id, _)| *id).collect();
        if std::mem::replace(&mut self.alive, alive) != self.alive {
            self.floating.insist();
        }
    }
}

impl Keeper {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let Self { service, known, .. } = self;
        let was_idle = known.forwards.0.all.is_empty();
        let index = Some(service.consensus.applied().borrow().index);
        if known.forwards.1 != index {
            let (forwards, ipv6) = service.consensus.read(|view| Ok((Forwards::read(view)?, view.ipv6()?))).await?;
            known.forwards = (forwards, index);
            if std::mem::replace(&mut known.ipv6, ipv6) != ipv6 {
                known.looked = None;
            }
        }
        let observed = service.observed.borrow().clone();
        let (none, recorded) = (Forwards::default(), &known.forwards.0);
        let forwards = if observed.removed || observed.copied { &none } else { recorded };
        let left = known.looked.map_or(Duration::ZERO, |at| IDLE.saturating_sub(at.elapsed()));
        if was_idle && recorded.all.is_empty() && !left.is_zero() {
            return Ok(Next::After(left));
        }
        known.looked = None;
        let host = Interfaces::read(&service.networks.bridge, known.ipv6.is_some()).await?;
        service.networks.publish(&host)?;
        let is_heard = |id: NodeId| observed.alive(id).is_some_and(|seen| seen.networks.is_some());
        if self.started.elapsed() < HEARING && !forwards.hosts.iter().all(|(id, _)| is_heard(*id)) {
            return Ok(Next::After(PACE));
        }
        let checks = forwards.checks(service.me);
        self.checks.send_if_modified(|old| std::mem::replace(old, checks.clone()) != checks);
        let uses_ports = forwards.all.iter().any(|one| one.forward.at.is_none());
        if uses_ports && known.sockets.1.is_none_or(|at| at.elapsed() > BUSY) {
            known.sockets = (listening(&host).await?, Some(Instant::now()));
        }
        let holders = forwards.holders(&observed);
        let mut wanted = service.addresses(forwards, &holders);
        let refused = known.probes.refused(&wanted, &holders, &observed, &host).await;
        wanted.retain(|at, _| !refused.contains(at));
        let mut table = service.table(forwards, &observed, &holders, &host, known);
        let refused = BTreeSet::from_iter(refused.into_iter().map(|at| host.completed(at)));
        for entry in table.entries.iter_mut().filter(|entry| refused.contains(&entry.forward.at)) {
            // Guests must not send from the address of another machine.
            entry.interface = None;
        }
        let filtered = known.filter.ensure(&table, &host).await;
        // Without the rules, the host's own services would be open at a floating address.
        if filtered.is_err() {
            wanted.clear();
        }
        let next = if recorded.all.is_empty() { Next::After(IDLE) } else { Next::Interval };
        known.note_alive(&observed);
        known.floating.hold(&host, &wanted).await?;
        service
            .networks
            .publish_held(wanted.keys().copied(), |at| holders.get(at).is_some_and(|holder| holder.is_shared))?;
        filtered?;
        if !table.entries.is_empty() {
            let_ports_reflect(&table.bridge)?;
        }
        known.looked = Some(Instant::now());
        Ok(next)
    }

    /// Lets the kernel keep the addresses whose VMs run here, because it can serve those without the daemon.
    async fn leave(&mut self) -> Result<(), RoundError> {
        let Self { service, known, .. } = self;
        let forwards = &known.forwards.0;
        let observed = service.observed.borrow().clone();
        let host = Interfaces::read(&service.networks.bridge, known.ipv6.is_some()).await?;
        // A daemon that has not yet heard the others leaves everything as it was.
        if known.alive.is_empty() || host.held().next().is_none() {
            return Ok(());
        }
        let holders = forwards.holders(&observed);
        let mut wanted = service.addresses(forwards, &holders);
        wanted.retain(|at, _| host.holds(*at));
        let is_shared = |at: &IpAddr| holders.get(at).is_some_and(|holder| holder.is_shared);
        // The guests here are about to stop, and the other VMs should not wait for that.
        if wanted.keys().any(is_shared) && systemd::is_shutting_down().await {
            wanted.retain(|at, _| !is_shared(at));
        }
        let mut table = service.table(forwards, &observed, &holders, &host, known);
        let mut wanted: Wanted =
            wanted.into_iter().filter_map(|(at, time)| Some((host.completed(at)?, time))).collect();
        for entry in &mut table.entries {
            let mut here = entry.receivers.clone();
            here.retain(|guest| !entry.elsewhere.contains(guest));
            if let Some(lifetime) = entry.forward.at.and_then(|at| wanted.get_mut(&at))
                && !here.is_empty()
            {
                *lifetime = LASTING;
                // The mesh may end with the daemon.
                entry.receivers = here;
            }
        }
        known.filter.ensure(&table, &host).await?;
        Ok(known.floating.leave(&host, &wanted).await?)
    }
}

impl Service {
    fn table(
        &self,
        forwards: &Forwards,
        observed: &Observed,
        holders: &BTreeMap<IpAddr, Holder>,
        host: &Interfaces,
        known: &Known,
    ) -> Table {
        let has_ipv6 = |vm: &Vm| observed.seen(vm.node).is_some_and(|owner| owner.ipv6.contains_key(&vm.id));
        let entry = |one: &Forwarded| {
            let members: Vec<_> = one.vms.iter().map(|vm| vm.ip).collect();
            let leader = one.forward.at.and_then(|at| Some(holders.get(&at)?.follows.as_ref()?.ip));
            // A host that gives an address up must not disturb the connections that go with it.
            let stays = one.forward.at.is_none_or(|at| holders.get(&at).is_some_and(|holder| holder.node == self.me));
            Entry {
                elsewhere: one.vms.iter().filter(|vm| stays && vm.node != self.me).map(|vm| vm.ip).collect(),
                forward: Forward { at: one.forward.at.and_then(|at| host.completed(at)), ..one.forward.clone() },
                with_ipv6: one.vms.iter().filter(|vm| has_ipv6(vm)).map(|vm| vm.ip).collect(),
                passes_rules: one.passes_rules,
                receivers: one.receivers(observed).iter().map(|vm| vm.ip).collect(),
                leader: leader.filter(|leader| members.contains(leader)),
                interface: one.forward.at.and_then(|at| host.towards(at)).map(str::to_owned),
                is_held: stays && one.forward.at.is_some(),
                members,
            }
        };
        // The host keeps its services at an address that is its own by mistake.
        let is_served =
            |one: &&Forwarded| one.forward.at.is_none_or(|at| host.completed(at).is_some() && host.owns(at).is_none());
        let others = forwards.networks(observed).flat_map(|(.., networks)| networks.addresses.clone());
        let vms = forwards.all.iter().flat_map(|one| &one.vms);
        Table {
            bridge: self.networks.bridge.clone(),
            gateway: self.gateway,
            cluster: self.cluster,
            hosts: others.chain(host.networks(None).addresses).map(|own| own.addr()).collect(),
            kept: kept(forwards, &known.sockets.0),
            ipv6: known.ipv6,
            in_lan: vms.filter(|vm| !vm.spec.hardware.bridges.is_empty()).map(|vm| vm.ip).collect(),
            entries: forwards.all.iter().filter(is_served).map(entry).collect(),
        }
    }

    fn addresses(&self, forwards: &Forwards, holders: &BTreeMap<IpAddr, Holder>) -> Wanted {
        let held = |Forwarded { forward, .. }: &Forwarded| {
            let at = forward.at?;
            let holder = holders.get(&at).filter(|holder| holder.node == self.me)?;
            // A guest sends from its whole address, and would be cut off without it. After an automatic failover, it must be.
            let is_needed =
                forward.ports.is_none() && holder.follows.as_ref().is_some_and(|vm| vm.spec.failover.is_manual());
            let lifetime = match forward.target {
                ForwardTarget::Cluster => CLUSTER_LIFETIME,
                _ if is_needed => LASTING,
                _ if holder.is_shared => SHARED_LIFETIME,
                _ => LIFETIME,
            };
            Some((at, lifetime))
        };
        forwards.all.iter().filter_map(held).collect()
    }
}

async fn listening(host: &Interfaces) -> Result<BTreeSet<Socket>, RoundError> {
    let host = host.clone();
    Ok(tokio::task::spawn_blocking(move || host.listening()).await??)
}

/// The sockets of this host whose ports are forwarded. The host keeps them.
fn kept(forwards: &Forwards, sockets: &BTreeSet<Socket>) -> BTreeSet<Socket> {
    sockets.iter().filter(|socket| forwards.all.iter().any(|one| socket.is_taken_by(&one.forward))).copied().collect()
}
