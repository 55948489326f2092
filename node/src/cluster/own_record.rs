//! Keeps this node's own record up to date, and renews its certificate in time or when the cluster replaces its CA.
//!
//! In: this machine's capacity, the address where other nodes reach it, and its replicated record. Out: an
//! [`UpdateNode`](Command::UpdateNode) where they differ, and a new certificate for the same key, so other nodes need no notice.

use super::{
    advertised::Configured,
    keys::{APPLIED, HALTED, LIBVIRT_DOWN},
    nearby,
    proposer::NodeProposer,
};
use crate::{
    facts::Facts,
    host::{clock, random},
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use waifud_consensus::{Handle, ReadError};
use waifud_gossip::{
    addresses::{self, AddressStatus},
    identity::{Ca, CertificateError, DirError, Identity, IdentityDir, IdentityError},
    membership::Gossip,
};
use waifud_hypervisor::{Health, devices};
use waifud_model::{
    cluster_settings::SettingsChange,
    command::Command,
    host::HostCommand,
    ids::NodeId,
    node::{Capacity, Node},
    reject::Reject,
};
use waifud_tasks::{Next, Periodic, RoundError};
use waifud_vms::reconcile::{ProposeFailure, Proposer as _};

/// Delay after a failed attempt.
const AGAIN: Duration = Duration::from_secs(5);
/// How often at most to compare the record with the address that other nodes observe.
const LOOK_AT_RECORD: Duration = Duration::from_secs(5);
const LOOK_AT_ABILITIES: Duration = Duration::from_secs(30);
/// Delay after a refusal, and its maximum. Every attempt adds an entry to every node's log, and only another change makes the next succeed.
const REFUSED: Duration = Duration::from_secs(30);
const REFUSED_MAX: Duration = Duration::from_secs(10 * 60);
/// After this many refusals the next attempt is [`parked`].
const PARK_AFTER: u32 = 3;
/// Minimum time between progress reports. They are only shown to people, and gossip has little capacity.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The longest reason that is sent to other nodes, in characters: gossip has little capacity.
const REASON_MAX: usize = 200;
/// How often to check the certificate. If a clock was ahead and is corrected, peers refuse this node until it has a new certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two checks of the cluster's CA: there may be thousands of commits, but it changes rarely.
const CA_PACE: Duration = Duration::from_secs(1);

/// Keeps the capacity and address of `me` in the replicated record: the capacity in `facts`, and the address where other nodes reach
/// this one. A configured `advertise` takes precedence over what they observe. Never returns.
pub(crate) async fn maintain(
    me: NodeId,
    consensus: Handle,
    gossip: Gossip,
    facts: watch::Receiver<Facts>,
    configured: Configured,
    periodic: Periodic,
) {
    let (members, observations) = (gossip.members(), gossip.observations());
    let work = periodic.work("node record", REFUSED_MAX).retry_after(REFUSED).at_most_every(LOOK_AT_RECORD);
    let work = work
        .woken_by(consensus.setup())
        .woken_by(members.clone())
        .woken_by(observations.clone())
        .woken_by(facts.clone());
    let mut refused = 0;
    let round = async move || {
        let facts = facts.borrow().clone();
        let is_parked = refused % PARK_AFTER == PARK_AFTER - 1;
        let advertise = configured.address().await;
        let address_status = || addresses::address_status(me, &members.borrow(), &observations.borrow());
        let lacks = |known: &Node| {
            let wanted = match advertise {
                Some(advertise) => advertise,
                None if configured.is_given() => known.advertise,
                None => follow(known.advertise, address_status(), nearby::own_address),
            };
            let advertise = if is_parked { parked(wanted) } else { wanted };
            let platform = facts.platform.clone();
            let differs = known.capacity != facts.capacity
                || known.advertise != advertise
                || (platform.is_some() && known.platform != platform);
            differs.then(|| Command::UpdateNode { node: me, advertise, capacity: facts.capacity.clone(), platform })
        };
        let done = complete_record(me, &consensus, "facts", lacks).await;
        // After parking, the node still has to get its real address, which another node may never give up.
        refused = if done.is_ok() && !is_parked { 0 } else { refused + 1 };
        if done.map_err(|reject| format!("the cluster refused this node's capacity or address: {reject}"))? {
            tracing::info!(capacity = ?facts.capacity, "this node's record is up to date");
        }
        // Nothing announces a new address of a configured name, or of this machine.
        let must_ask = is_parked || configured.is_given() || address_status() == AddressStatus::Lost;
        Ok(if must_ask { Next::After(LOOK_AT_RECORD) } else { Next::WhenWoken })
    };
    work.run(round).await;
}

/// Keeps the programs, firmware and VLANs of `me` in its record. Nothing announces that they have changed. The first host
/// also gives the cluster its time zone. Never returns.
pub(crate) async fn report_abilities(me: NodeId, consensus: Handle, facts: watch::Receiver<Facts>, periodic: Periodic) {
    let work =
        periodic.work("node abilities", LOOK_AT_ABILITIES).woken_by(consensus.setup()).at_most_every(LOOK_AT_RECORD);
    work.run(move || update_abilities(me, consensus.clone(), facts.borrow().capacity.clone())).await;
}

async fn update_abilities(me: NodeId, consensus: Handle, capacity: Capacity) -> Result<Next, RoundError> {
    let found = tokio::task::spawn_blocking(move || devices::abilities(&capacity)).await?;
    let lacks =
        |known: &Node| (known.host.abilities != found).then(|| Command::Host(HostCommand::Report(me, found.clone())));
    complete_record(me, &consensus, "abilities", lacks).await?;
    let is_first = move |view: &waifud_consensus::state::View<'_>| {
        let first = view.hosts()?.into_iter().min_by_key(|host| host.joined_at).map(|host| host.id);
        Ok(view.settings()?.time_zone.is_none() && first == Some(me))
    };
    if consensus.read(is_first).await? {
        let change = SettingsChange { time_zone: Some(clock::own_zone()), ..SettingsChange::default() };
        let command = Command::Host(HostCommand::Configure(None, change));
        NodeProposer::new(me, consensus)
            .propose(&format!("zone {}", hex::encode(random::bytes::<16>())), command)
            .await?;
    }
    Ok(Next::Interval)
}

/// The address that the record should have if it now has `known`.
fn follow(known: SocketAddr, address_status: AddressStatus, own: impl FnOnce() -> Option<IpAddr>) -> SocketAddr {
    match address_status {
        AddressStatus::Stays => known,
        AddressStatus::Moved(addr) => addr,
        AddressStatus::Lost => own().map_or(known, |ip| SocketAddr::new(ip, known.port())),
    }
}

/// An address that no other node uses. When two nodes swapped addresses, each record holds the address of the other, and one has to
/// give it up first.
pub(crate) fn parked(wanted: SocketAddr) -> SocketAddr {
    /// The port of the discard service (RFC 863).
    const DISCARD: u16 = 9;
    SocketAddr::new(wanted.ip(), DISCARD)
}

/// Proposes what `lacks` finds missing in the record of `me`, until nothing is missing. Returns true if anything was proposed. A
/// refusal ends the attempts: each adds an entry to every node's log, and the same command is refused again until a person acts.
pub(crate) async fn complete_record(
    me: NodeId,
    consensus: &Handle,
    what: &'static str,
    lacks: impl Fn(&Node) -> Option<Command>,
) -> Result<bool, Reject> {
    let proposer = NodeProposer::new(me, consensus.clone());
    loop {
        match consensus.read(move |view| view.node(me)).await {
            Ok(Some(known)) => {
                let Some(command) = lacks(&known) else { return Ok(false) };
                let key = format!("{what} {}", hex::encode(random::bytes::<16>()));
                match proposer.propose(&key, command).await {
                    Ok(()) => return Ok(true),
                    Err(ProposeFailure::Refused(reject)) => return Err(reject),
                    Err(error) => tracing::info!(what, %error, "could not update this node's record; trying again"),
                }
            }
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "this node's own record cannot be read"),
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Informs the other nodes if this one stops taking part in the consensus, for example after a failed disk write. Ends with `stop`.
pub(crate) async fn publish_halt(consensus: Handle, gossip: Gossip, stop: CancellationToken) {
    let mut status = consensus.status();
    let halted = async { status.wait_for(|status| status.halted.is_some()).await.ok()?.halted.clone() };
    if let Some(Some(why)) = stop.run_until_cancelled(halted).await {
        let why: String = why.chars().take(REASON_MAX).collect();
        if let Err(error) = gossip.publish(HALTED, why) {
            tracing::warn!(%error, "other nodes could not be informed that this one has stopped taking part");
        }
    }
}

/// Tells the other nodes while libvirt is down, so that they place new VMs elsewhere. Never returns.
pub(crate) async fn report_libvirt(health: watch::Receiver<Health>, gossip: Gossip, periodic: Periodic) {
    let work = periodic.work("libvirt report", AGAIN).woken_by(health.clone());
    let round = async move || {
        match *health.borrow() {
            Health::Down(_) | Health::Hung { .. } => gossip.publish(LIBVIRT_DOWN, "true")?,
            Health::Up | Health::Unknown => gossip.withdraw(LIBVIRT_DOWN),
        }
        Ok(Next::WhenWoken)
    };
    work.run(round).await;
}

/// Publishes how far this node has applied the log, at most once in [`PROGRESS_INTERVAL`]. Never returns.
pub(crate) async fn publish_progress(consensus: Handle, gossip: Gossip, periodic: Periodic) {
    let work = periodic.work("progress report", PROGRESS_INTERVAL).woken_by(consensus.applied());
    let round = async move || {
        let index = consensus.applied().borrow().index;
        gossip.peers().note_applied(index);
        gossip.publish_slowly(APPLIED, index.to_string())?;
        Ok(Next::WhenWoken)
    };
    work.at_most_every(PROGRESS_INTERVAL).run(round).await;
}

/// Renews the certificate at two thirds of its life, and when the cluster has a new CA. Never returns.
pub(crate) async fn renew_certificate(
    consensus: Handle,
    dir: IdentityDir,
    identity: watch::Sender<Arc<Identity>>,
    periodic: Periodic,
) {
    let work = periodic.work("certificate renewal", CHECK_INTERVAL).woken_by(consensus.setup());
    let round = async move || {
        let current = identity.borrow().clone();
        if let Some(fresh) = renew(&consensus, &dir, &current, SystemTime::now()).await? {
            tracing::info!("this node's certificate was renewed");
            identity.send_replace(Arc::new(fresh));
        }
        Ok(Next::Interval)
    };
    work.at_most_every(CA_PACE).run(round).await;
}

/// Why a certificate could not be renewed. The node tries again; the current certificate is valid for another third of its life.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error("the cluster's CA could not be read from the state")]
    State(#[from] ReadError),
    #[error("the cluster's CA could not be parsed")]
    Ca(#[from] CertificateError),
    #[error("the CA could not sign the certificate")]
    Sign(#[from] IdentityError),
    #[error("the new certificate could not be stored")]
    Keep(#[from] DirError),
}

/// Returns None if the certificate stays, or while the replica contains no cluster.
async fn renew(
    consensus: &Handle,
    dir: &IdentityDir,
    current: &Identity,
    now: SystemTime,
) -> Result<Option<Identity>, RenewError> {
    let Some(cluster) = consensus.read(|view| view.cluster()).await? else { return Ok(None) };
    if cluster.ca_cert == current.ca_certificate() && !current.needs_renewal(now) {
        return Ok(None);
    }
    let ca = Ca::from_der(&cluster.ca_cert, &cluster.ca_key)?;
    let fresh = current.renew(&ca, now)?;
    dir.save(&fresh)?;
    Ok(Some(fresh))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_gets_the_address_other_nodes_observe() {
        let (old, new): (SocketAddr, SocketAddr) = (([10, 0, 0, 1], 7443).into(), ([10, 0, 0, 9], 7443).into());
        let own = || Some([10, 0, 0, 5].into());
        assert_eq!(follow(old, AddressStatus::Stays, own), old);
        assert_eq!(follow(old, AddressStatus::Moved(new), own), new);
        assert_eq!(follow(old, AddressStatus::Lost, own), ([10, 0, 0, 5], 7443).into());
        assert_eq!(follow(old, AddressStatus::Lost, || None), old);
    }
}
