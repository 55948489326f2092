//! Decides whether a VM is due to fail over by itself, and to which node one on Ceph goes. Pure.
//!
//! This only decides when. A wrong decision restarts a guest without need, but cannot let two guests write: that depends on the
//! fence or the lease alone.

use crate::{
    error::ControlError,
    ports::{CephStatus, Observed},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use waifud_api::problem::ProblemCode;
use waifud_model::{
    ids::{NodeId, VmId},
    name::PoolName,
    placement::{self, Candidate, Request},
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};

/// After this time without Ceph and without a leader, a node cuts its own guests off the network. The fence stops only their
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

    /// All that decides which VMs are due: the observed nodes that are not lost, whether those that were never observed are, and more.
    pub(super) fn verdicts(&self) -> impl PartialEq + use<> {
        let present = self.observed.nodes.keys().copied().filter(|node| self.of_lost(*node).is_none());
        let has_watched = self.now.since(self.watched_since) >= LOST_AFTER;
        (Vec::from_iter(present), has_watched, self.awaited.clone(), self.lost_pools.clone(), self.leases.clone())
    }
}

pub(super) struct Situation<'a> {
    pub(super) silences: &'a Silences,
    pub(super) is_leader: bool,
    pub(super) request: Request,
    pub(super) candidates: Vec<Candidate>,
    /// None until it was asked, which starts several programs.
    pub(super) ceph: Option<CephStatus>,
}

pub(super) enum Action<'a> {
    /// The VM stays, or another node takes it.
    Nothing,
    AskCeph,
    FailOverHere(&'a CephStatus),
}

/// An error says why a VM that is due stays down.
pub(super) fn decide<'a>(vm: &Vm, situation: &'a Situation<'_>) -> Result<Action<'a>, ControlError> {
    let Situation { silences, is_leader, request, candidates, ceph } = situation;
    if !silences.is_due(vm) {
        return Ok(Action::Nothing);
    }
    match placement::place(request, candidates) {
        Ok(chosen) if chosen.node == silences.me => {}
        // Every node finds this, and one report is enough.
        Err(refusal) if *is_leader => return Err(ControlError::Refused(refusal)),
        _ => return Ok(Action::Nothing),
    }
    let Some(ceph) = ceph else { return Ok(Action::AskCeph) };
    check_whole(vm, ceph)?;
    // Only the daemon may have died, or the network between the nodes.
    if !ceph.watchers.is_empty() {
        return Err(still_runs(vm, ceph));
    }
    if ceph.epoch > vm.moves.epoch {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: "Ceph knows of a failover that the cluster's state lacks, so its record may be outdated".to_owned(),
            remedy: format!("to start it with that record: waifuctl failover {}", vm.name),
        });
    }
    Ok(Action::FailOverHere(ceph))
}

/// Fails unless Ceph has all disks of the VM.
pub fn check_whole(Vm { name, .. }: &Vm, ceph: &CephStatus) -> Result<(), ControlError> {
    if !ceph.is_whole {
        return Err(ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: format!(
                "the node of {name} has not created all its disks on Ceph, or not finished moving one there"
            ),
            remedy: format!("let that node finish it. Only if the node is lost: waifuctl backup restore {name}"),
        });
    }
    Ok(())
}

pub fn still_runs(Vm { name, .. }: &Vm, CephStatus { watchers, .. }: &CephStatus) -> ControlError {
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
mod tests {
    use super::*;
    use waifud_model::{
        command::CreateVm,
        digest::Blake3,
        failover::FailoverPolicy,
        node::{Arch, Capacity},
        size::ByteSize,
        vm::{ImageRef, VmSpec},
    };

    /// What the only other node does with a VM whose own has been silent for so long.
    fn decision(silent: Duration, ceph: Option<CephStatus>) -> String {
        let me = NodeId::from_random(1);
        let image = ImageRef { template: "tiny".parse().unwrap(), version: Blake3::of(b"tiny") };
        let spec = VmSpec::new(1, ByteSize::gib(1), ByteSize::gib(1), image);
        let create = CreateVm {
            id: VmId::from_random([1; 16]),
            name: "db".parse().unwrap(),
            node: NodeId::from_random(2),
            spec: VmSpec { failover: FailoverPolicy::Automatic, ..spec },
            desired: Desired::Running,
            past: None,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: None,
            address: None,
        };
        let vm = create.record([10, 77, 1, 2].into(), Timestamp(0));
        let plenty = ByteSize::gib(64);
        let candidate = Candidate {
            id: me,
            name: "n1".parse().unwrap(),
            alive: true,
            has_libvirt: true,
            lacks_kvm: false,
            refusal: None,
            cordoned: false,
            running_only: false,
            capacity: Capacity {
                cpus: 8,
                threads: 8,
                memory: plenty,
                disk: plenty,
                arch: Arch::X86_64,
                kvm: true,
                bridges: Vec::new(),
            },
            platform: Default::default(),
            reserved: Default::default(),
            uncounted: Default::default(),
            labels: Default::default(),
            has_template: false,
            group_count: 0,
            misfit: None,
        };
        let now = Timestamp(silent.as_secs() * 1000);
        let silences = &Silences {
            awaited: BTreeSet::new(),
            me,
            observed: Arc::default(),
            watched_since: Timestamp(0),
            now,
            lost_pools: BTreeSet::new(),
            leases: BTreeMap::new(),
        };
        let request = Request::of(&vm.spec);
        match decide(&vm, &Situation { silences, is_leader: false, request, candidates: vec![candidate], ceph }) {
            Ok(Action::Nothing) => "nothing".to_owned(),
            Ok(Action::AskCeph) => "ask".to_owned(),
            Ok(Action::FailOverHere(_)) => "fail over".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn vm_fails_over_only_if_ceph_agrees() {
        let idle = || CephStatus { epoch: 0, watchers: Vec::new(), is_whole: true };
        assert_eq!(decision(CUT_OFF_AFTER, Some(idle())), "nothing");
        for (ceph, expected) in [
            (None, "ask"),
            (Some(idle()), "fail over"),
            (Some(CephStatus { is_whole: false, ..idle() }), "the node of db has not created all its disks"),
            (
                Some(CephStatus { watchers: vec!["192.0.2.2:0/1".to_owned()], ..idle() }),
                "the guest of db still reaches",
            ),
            (Some(CephStatus { epoch: 1, ..idle() }), "Ceph knows of a failover"),
        ] {
            let decided = decision(LOST_AFTER, ceph);
            assert!(decided.starts_with(expected), "{decided}");
        }
    }
}
