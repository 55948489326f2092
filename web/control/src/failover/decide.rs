//! Decides whether this node takes a VM over now, in shared pools or with its replica, or why the VM stays down. Pure.
//!
//! Some facts are slow to get, so [`decide`] asks for one at a time, and is called again with the answer. A failover to a replica
//! depends on the VM's [lease](waifud_model::lease), and not on gossip.
//!
//! This only decides when. A wrong decision restarts a guest without need, but cannot let two guests write: that depends on the
//! fence or the lease alone.

use super::{
    Judged,
    replica::{stays, why_unprotected},
};
use crate::{
    error::ControlError,
    placement::candidates::unhealthy_pool,
    ports::{FenceStatus, GivenLease, Judgement, Observed, PoolReadings},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use waifud_api::problem::ProblemCode;
use waifud_model::{
    ids::{NodeId, VmId},
    lease::LeaseCommand,
    name::{NodeName, PoolName},
    placement::{NO_LIBVIRT, NodeRejection, PlacementError},
    replica::Point,
    storage::PoolHealth,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};

/// After this time without its pool and without a leader, a node cuts its own guests off the network. The fence stops only their
/// writes, and an idle guest would go on answering at the address of the new one.
pub const CUT_OFF_AFTER: Duration = Duration::from_secs(20);
/// After this time of silence, the others take its VMs. Ceph forgets a client after the same time, so earlier would be useless.
pub const LOST_AFTER: Duration = Duration::from_secs(30);
// The margin is for the round in which the old node notices.
const _: () = assert!(CUT_OFF_AFTER.as_secs() + 5 <= LOST_AFTER.as_secs());

/// What this node has heard of the others at one moment.
#[derive(Clone)]
pub(super) struct Silences {
    pub(super) me: NodeId,
    pub(super) observed: Arc<Observed>,
    /// Earlier silence does not count, because this node was off or may have been cut off itself.
    pub(super) watched_since: Timestamp,
    pub(super) now: Timestamp,
    /// The nodes that were shut down with this one, and may still be booting.
    pub(super) awaited: BTreeSet<NodeId>,
    /// The pools that nodes have lost for long enough, and that work here.
    pub(super) lost_pools: BTreeSet<(NodeId, PoolName)>,
    /// The VMs whose replicas are here and may be taken over, each with whether its lease has run out.
    pub(super) leases: BTreeMap<VmId, bool>,
}

impl Silences {
    /// How long a node has been silent, if it counts as lost.
    pub(super) fn of_lost(&self, node: NodeId) -> Option<Duration> {
        if node == self.me || self.observed.alive(node).is_some() || self.awaited.contains(&node) {
            return None;
        }
        let since = self.observed.seen(node).map_or(self.watched_since, |seen| seen.since.max(self.watched_since));
        Some(self.now.since(since)).filter(|silent| *silent >= LOST_AFTER)
    }

    /// A stopped VM stays, so that a node can be off for a while.
    pub(super) fn is_due(&self, vm: &Vm) -> bool {
        let is_lost = match self.leases.get(&vm.id).filter(|_| vm.held_lease().is_some()) {
            Some(is_over) => *is_over && self.now.since(self.watched_since) >= LOST_AFTER,
            None => self.of_lost(vm.node).is_some(),
        };
        !vm.spec.failover.is_manual()
            && !self.awaited.contains(&vm.node)
            && vm.phase == Phase::Live
            && vm.desired != Desired::Stopped
            && (vm.moves.replica.is_none() || vm.has_replica_on(self.me))
            && (is_lost || vm.spec.disks().any(|(pool, _)| self.lost_pools.contains(&(vm.node, pool.clone()))))
    }

    pub(super) fn may_have_due(&self, node: NodeId) -> bool {
        self.of_lost(node).is_some() || self.lost_pools.iter().any(|(of, _)| *of == node)
    }

    pub(super) fn due_inputs(&self) -> DueInputs {
        DueInputs {
            not_lost: self.observed.nodes.keys().copied().filter(|node| self.of_lost(*node).is_none()).collect(),
            has_watched: self.now.since(self.watched_since) >= LOST_AFTER,
            awaited: self.awaited.clone(),
            lost_pools: self.lost_pools.clone(),
            leases: self.leases.clone(),
        }
    }
}

/// The inputs of [`Silences::is_due`], without the times. While they and the replicated state stay equal, the same VMs are due.
#[derive(PartialEq)]
pub(super) struct DueInputs {
    /// The observed nodes that do not count as lost.
    not_lost: Vec<NodeId>,
    /// Whether this node has watched for [`LOST_AFTER`]. From then on, a node that it has never observed counts as lost.
    has_watched: bool,
    awaited: BTreeSet<NodeId>,
    lost_pools: BTreeSet<(NodeId, PoolName)>,
    leases: BTreeMap<VmId, bool>,
}

pub(super) struct Situation<'a> {
    pub(super) silences: &'a Silences,
    /// This node's name.
    pub(super) name: &'a NodeName,
    pub(super) now: Timestamp,
    /// Whether the VM has no replica, and all its disks in shared pools.
    pub(super) is_all_shared: bool,
}

/// The answers to the earlier [`Action`]s for one VM. Each is none until [`decide`] has asked for it.
#[derive(Default)]
pub(super) struct Probed {
    pub(super) chosen: Option<Chosen>,
    pub(super) pools: Option<FenceStatus>,
    pub(super) replica: Option<ReplicaStatus>,
    pub(super) host: Option<HostStatus>,
    pub(super) libvirt: Option<Judged>,
}

/// The result of placement for a VM in shared pools.
pub(super) struct Chosen {
    pub(super) node: Result<NodeId, PlacementError>,
    /// Whether this node was the leader then.
    pub(super) is_leader: bool,
}

/// What this node has of a VM with a replica.
pub(super) struct ReplicaStatus {
    pub(super) point: Option<Point>,
    pub(super) lease: Option<GivenLease>,
    /// Whether both were read after the lease was seized, so that they can no longer change.
    pub(super) is_seized: bool,
}

/// What this node observes of itself.
pub(super) struct HostStatus {
    pub(super) is_libvirt_down: bool,
    pub(super) pools: PoolReadings,
}

#[derive(Debug)]
pub(super) enum Action {
    /// The VM stays, or another node takes it.
    Nothing,
    /// Runs placement, which may ask the libvirt of other nodes.
    ChooseNode,
    /// This starts several programs for Ceph, and may take the old guest's locks on NFS, so all other checks come first.
    AskPools,
    FailOverShared(FenceStatus),
    /// With `seize`, the lease is no longer renewed or given back.
    ReadReplica {
        seize: bool,
    },
    ReadHost,
    AskLibvirt,
    FailOverToReplica(LeaseCommand),
}

/// An error says why a VM that is due stays down.
pub(super) fn decide(vm: &Vm, situation: &Situation<'_>, probed: &Probed) -> Result<Action, ControlError> {
    if !situation.silences.is_due(vm) {
        Ok(Action::Nothing)
    } else if vm.moves.replica.is_some() {
        with_replica(vm, situation, probed)
    } else if situation.is_all_shared {
        in_shared(vm, situation.silences.me, probed)
    } else {
        Ok(Action::Nothing)
    }
}

/// Seizing the lease cuts off a guest that still runs, so every check comes before it. The checks then run again, because the
/// lease and the point may have changed meanwhile.
fn with_replica(vm: &Vm, situation: &Situation<'_>, probed: &Probed) -> Result<Action, ControlError> {
    if let Some(why) = why_unprotected(vm) {
        return Err(stays(vm, why));
    }
    let replica = vm.replica_to_lease(situation.now).map_err(|why| stays(vm, why))?;

    let Some(status) = &probed.replica else { return Ok(Action::ReadReplica { seize: false }) };
    let lease = status.lease.filter(|lease| Some(lease.number) == vm.held_lease());
    let lease = lease.ok_or_else(|| stays(vm, "its node has given its lease back".to_owned()))?;
    let point = status.point.as_ref().ok_or_else(|| stays(vm, "its replica has no complete copy".to_owned()))?;
    // An earlier run of the daemon has renewed it only within the limit.
    let lost = lease.until.map_or(vm.max_loss(replica), |until| until.since(point.at));
    if let Some(why) = vm.flaw_of(replica, point, lost) {
        return Err(stays(vm, why));
    }

    let name = situation.name;
    let refuse = |why: String| ControlError::Conflict {
        code: ProblemCode::NoNodeFits,
        detail: format!("{name} {why}"),
        remedy: format!("mend that on {name}; it then starts by itself"),
    };
    let Some(host) = &probed.host else { return Ok(Action::ReadHost) };
    if host.is_libvirt_down {
        return Err(refuse(NO_LIBVIRT.to_owned()));
    }
    let mut unusable = host.pools.clone();
    unusable.retain(|_, pool| pool.health >= PoolHealth::Full);
    if let Some(why) = unhealthy_pool(&unusable, vm.spec.disks().map(|(pool, _)| pool)) {
        return Err(refuse(why));
    }
    let Some(libvirt) = &probed.libvirt else { return Ok(Action::AskLibvirt) };
    if let Some(Judgement::Refused(why)) = &libvirt.judgement {
        return Err(refuse(NodeRejection::CannotStart(why.clone()).to_string()));
    }

    if !status.is_seized {
        return Ok(Action::ReadReplica { seize: true });
    }
    Ok(Action::FailOverToReplica(LeaseCommand::FailOver {
        vm: vm.id,
        number: lease.number,
        point: Box::new(point.clone()),
        lost: lost.as_millis().div_ceil(1000) as u32,
        expect: vm.generation,
        any_platform: libvirt.any_platform,
    }))
}

fn in_shared(vm: &Vm, me: NodeId, probed: &Probed) -> Result<Action, ControlError> {
    let Some(chosen) = &probed.chosen else { return Ok(Action::ChooseNode) };
    match &chosen.node {
        Ok(node) if *node == me => {}
        // Every node finds this, and one report is enough.
        Err(refusal) if chosen.is_leader => return Err(ControlError::Refused(refusal.clone())),
        _ => return Ok(Action::Nothing),
    }
    let Some(found) = &probed.pools else { return Ok(Action::AskPools) };
    check_whole(vm, found)?;
    // Only the daemon may have died, or the network between the nodes.
    if found.is_in_use() {
        return Err(still_runs(vm, found));
    }
    if found.epoch > vm.moves.epoch {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: "its pool knows of a failover that the cluster's state lacks, so its record may be outdated"
                .to_owned(),
            remedy: format!("to start it with that record: waifuctl failover {}", vm.name),
        });
    }
    Ok(Action::FailOverShared(found.clone()))
}

/// Fails unless the shared pools have all disks of the VM.
pub fn check_whole(Vm { name, .. }: &Vm, found: &FenceStatus) -> Result<(), ControlError> {
    if !found.is_whole {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: format!(
                "the node of {name} has not created all its disks in the shared pool, or not finished moving one there"
            ),
            remedy: format!("let that node finish it. Only if the node is lost: waifuctl backup restore {name}"),
        });
    }
    Ok(())
}

pub fn still_runs(Vm { name, .. }: &Vm, FenceStatus { watchers, .. }: &FenceStatus) -> ControlError {
    if watchers.is_empty() {
        return ControlError::Conflict {
            code: ProblemCode::InUse,
            detail: format!("the guest of {name} may still run: the NFS server has not given up its locks"),
            remedy: format!(
                "if its machine has gone off, wait for the server's lease, which is 90 s on Linux. To start it as soon as the locks \
                 are free: waifuctl failover {name} --force"
            ),
        };
    }
    let host = watchers.first().and_then(|address| address.rsplit_once(':')).map_or("its node", |(host, _)| host);
    ControlError::Conflict {
        code: ProblemCode::InUse,
        detail: format!("the guest of {name} still reaches Ceph from {host}, or did within the last half minute"),
        remedy: format!(
            "if its machine has just gone off, wait. To cut the guest off: waifuctl failover {name} --force"
        ),
    }
}

#[cfg(test)]
mod tests;
