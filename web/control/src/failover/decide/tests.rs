//! The decisions of a node about the VM of a node that it has never observed.

use super::*;
use waifud_model::{
    command::CreateVm,
    digest::Blake3,
    failover::FailoverPolicy,
    ids::{SnapshotId, TaskId},
    lease::{Lease, Standing},
    replica::Replica,
    size::ByteSize,
    storage::{DiskSet, PoolReading},
    vm::{ImageRef, VmSpec},
};

const LEASE: u64 = 7;
/// The default of `max_loss` for a replica with a round every ten seconds.
const LIMIT_MS: u64 = 100_000;

fn me() -> NodeId {
    NodeId::from_random(1)
}

fn other() -> NodeId {
    NodeId::from_random(3)
}

fn vm_on_ceph() -> Vm {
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
    create.record([10, 77, 1, 2].into(), Timestamp(0))
}

fn vm_with_replica_on(node: NodeId) -> Vm {
    let mut vm = vm_on_ceph();
    let id = TaskId::from_random(1);
    vm.moves.replica = Some(Replica { id, node, name: "n1".parse().unwrap(), every: 10, comparisons: 0 });
    vm.moves.lease = Some(Lease { number: LEASE, standing: Standing::Held, since: Timestamp(0) });
    vm
}

fn watched_for(time: Duration) -> Silences {
    Silences {
        me: me(),
        observed: Arc::default(),
        watched_since: Timestamp(0),
        now: Timestamp(time.as_secs() * 1000),
        awaited: BTreeSet::new(),
        lost_pools: BTreeSet::new(),
        leases: BTreeMap::new(),
    }
}

/// All checks pass, and a failover loses the writes of `lost_ms`.
fn ready(vm: &Vm, lost_ms: u64, is_seized: bool) -> Probed {
    let point = Point { snapshot: SnapshotId::from_random(1), at: Timestamp(0), disks: DiskSet::of(vm) };
    let lease = GivenLease { number: LEASE, is_over: true, until: Some(Timestamp(lost_ms)) };
    Probed {
        replica: Some(ReplicaStatus { point: Some(point), lease: Some(lease), is_seized }),
        host: Some(HostStatus { is_libvirt_down: false, pools: PoolReadings::new() }),
        libvirt: Some(Judged { judgement: None, any_platform: false }),
        ..Probed::default()
    }
}

fn decision(vm: &Vm, silences: &Silences, probed: &Probed) -> Result<Action, ControlError> {
    let name: NodeName = "n1".parse().unwrap();
    let situation = Situation { silences, name: &name, now: silences.now, is_all_shared: vm.moves.replica.is_none() };
    decide(vm, &situation, probed)
}

fn when_lost(vm: &Vm, probed: &Probed) -> Result<Action, ControlError> {
    decision(vm, &watched_for(LOST_AFTER), probed)
}

#[track_caller]
fn assert_refused(vm: &Vm, probed: &Probed, expected: &str) {
    let why = when_lost(vm, probed).unwrap_err().to_string();
    assert!(why.starts_with(expected), "{why}");
}

#[test]
fn vm_fails_over_only_if_ceph_agrees() {
    let vm = vm_on_ceph();
    let idle = || FenceStatus { epoch: 0, watchers: Vec::new(), is_locked: false, is_whole: true };
    let with = |pools| Probed { chosen: Some(Chosen { node: Ok(me()), is_leader: false }), pools, ..Probed::default() };
    assert!(matches!(decision(&vm, &watched_for(CUT_OFF_AFTER), &with(Some(idle()))), Ok(Action::Nothing)));
    assert!(matches!(when_lost(&vm, &with(None)), Ok(Action::AskPools)));
    assert!(matches!(when_lost(&vm, &with(Some(idle()))), Ok(Action::FailOverShared(_))));
    for (ceph, expected) in [
        (FenceStatus { is_whole: false, ..idle() }, "the node of db has not created all its disks"),
        (FenceStatus { watchers: vec!["192.0.2.2:0/1".to_owned()], ..idle() }, "the guest of db still reaches"),
        (FenceStatus { epoch: 1, ..idle() }, "its pool knows of a failover"),
    ] {
        assert_refused(&vm, &with(Some(ceph)), expected);
    }
}

#[test]
fn only_the_chosen_node_acts_and_only_the_leader_reports() {
    let vm = vm_on_ceph();
    let with = |node, is_leader| Probed { chosen: Some(Chosen { node, is_leader }), ..Probed::default() };
    assert!(matches!(when_lost(&vm, &Probed::default()), Ok(Action::ChooseNode)));
    assert!(matches!(when_lost(&vm, &with(Ok(other()), true)), Ok(Action::Nothing)));
    assert!(matches!(when_lost(&vm, &with(Err(PlacementError::NoNodes), false)), Ok(Action::Nothing)));
    assert!(matches!(when_lost(&vm, &with(Err(PlacementError::NoNodes), true)), Err(ControlError::Refused(_))));
}

#[test]
fn lease_is_seized_after_all_checks_and_before_the_command() {
    let vm = vm_with_replica_on(me());
    let mut probed = ready(&vm, 1000, false);
    assert!(matches!(when_lost(&vm, &probed), Ok(Action::ReadReplica { seize: true })));
    probed.libvirt = None;
    assert!(matches!(when_lost(&vm, &probed), Ok(Action::AskLibvirt)));
    probed.host = None;
    assert!(matches!(when_lost(&vm, &probed), Ok(Action::ReadHost)));
    probed.replica = None;
    assert!(matches!(when_lost(&vm, &probed), Ok(Action::ReadReplica { seize: false })));
}

#[test]
fn replica_takes_over_only_within_the_limit_of_loss() {
    let vm = vm_with_replica_on(me());
    let lost = |probed: &Probed| match when_lost(&vm, probed) {
        Ok(Action::FailOverToReplica(LeaseCommand::FailOver { number: LEASE, lost, .. })) => lost,
        decided => panic!("{decided:?}"),
    };
    assert_eq!(lost(&ready(&vm, 1001, true)), 2);
    assert_eq!(lost(&ready(&vm, LIMIT_MS, true)), 100);
    let mut after_restart = ready(&vm, 0, true);
    after_restart.replica.as_mut().unwrap().lease.as_mut().unwrap().until = None;
    assert_eq!(lost(&after_restart), 100);
    for is_seized in [false, true] {
        assert_refused(&vm, &ready(&vm, LIMIT_MS + 1, is_seized), "a failover could lose more than 100 s");
    }
}

#[test]
fn vm_without_a_lease_stays_down() {
    let mut vm = vm_with_replica_on(me());
    let probed = ready(&vm, 1000, true);
    vm.moves.lease.as_mut().unwrap().standing = Standing::Ended("it is moving".to_owned());
    assert_refused(&vm, &probed, "it was not ready to fail over: it is moving");
    vm.moves.lease = None;
    assert_refused(&vm, &probed, "it was not ready to fail over: it has never had a lease");
}

#[test]
fn lease_that_was_given_back_allows_no_failover() {
    let vm = vm_with_replica_on(me());
    for lease in [None, Some(GivenLease { number: LEASE + 1, is_over: true, until: None })] {
        let mut probed = ready(&vm, 1000, true);
        probed.replica.as_mut().unwrap().lease = lease;
        assert_refused(&vm, &probed, "its node has given its lease back");
    }
}

#[test]
fn node_that_could_not_start_the_guest_seizes_no_lease() {
    let vm = vm_with_replica_on(me());
    let mut probed = ready(&vm, 1000, false);
    probed.libvirt =
        Some(Judged { judgement: Some(Judgement::Refused("no such CPU".to_owned())), any_platform: false });
    assert_refused(&vm, &probed, "n1 cannot start the guest: no such CPU");
    let size = ByteSize::ZERO;
    let reading = PoolReading { health: PoolHealth::Unavailable, size, free: size, reserve: size, is_shared: false };
    probed.host.as_mut().unwrap().pools.insert(vm.spec.hardware.pool.clone(), reading);
    assert_refused(&vm, &probed, "n1 cannot use pool");
    probed.host.as_mut().unwrap().is_libvirt_down = true;
    assert_refused(&vm, &probed, "n1 cannot reach its libvirt");
    probed.replica.as_mut().unwrap().point = None;
    assert_refused(&vm, &probed, "its replica has no complete copy");
}

#[test]
fn replica_waits_for_the_lease_and_its_own_watch() {
    let vm = vm_with_replica_on(me());
    let is_taken = |time: Duration, is_over: bool| {
        let silences = Silences { leases: BTreeMap::from([(vm.id, is_over)]), ..watched_for(time) };
        !matches!(decision(&vm, &silences, &ready(&vm, 1000, true)).unwrap(), Action::Nothing)
    };
    assert!(is_taken(LOST_AFTER, true));
    assert!(!is_taken(CUT_OFF_AFTER, true));
    assert!(!is_taken(LOST_AFTER * 10, false));
}

#[test]
fn replica_on_another_node_is_left_to_that_node() {
    let vm = vm_with_replica_on(other());
    assert!(matches!(when_lost(&vm, &ready(&vm, 1000, true)), Ok(Action::Nothing)));
}
