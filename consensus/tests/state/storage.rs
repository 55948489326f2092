//! Pools, restores and schedules, and random commands for them.

use crate::fixture::*;
use expect_test::expect;
use proptest::{prelude::*, sample::select};
use std::net::Ipv4Addr;
use waifud_model::{
    command::{Actor, Command, SetCloudInit},
    hardware::DataDisk,
    ids::{Generation, SnapshotId},
    name::SnapshotName,
    size::ByteSize,
    storage::{DiskSet, PoolKind, PoolRecord, Schedule, ScheduleTarget, StorageCommand, StorageEvent},
};

fn name() -> SnapshotName {
    "good".parse().unwrap()
}

fn set_pools(gib: u64) -> StorageCommand {
    let pool = PoolRecord {
        kind: PoolKind::Zfs,
        id: "1".to_owned(),
        capacity: ByteSize::gib(gib),
        chains_snapshots: false,
        is_unproven: false,
    };
    StorageCommand::SetPools { node: node_id(0), pools: [("fast".parse().unwrap(), pool)].into() }
}

/// Restores a snapshot of a new VM. With `varied`, it has a data disk, and a template version that is gone.
fn restore(n: u8, varied: bool) -> StorageCommand {
    let mut disks = Box::new(DiskSet::of(&vm(n, 0).record(Ipv4Addr::UNSPECIFIED, START)));
    if varied {
        disks.image.version = version(99);
        disks.data =
            vec![DataDisk { name: "a".parse().unwrap(), slot: 0, size: ByteSize::gib(1), born: Generation(1) }];
    }
    StorageCommand::Restore { vm: vm_id(n), snapshot: SnapshotId::from_random(1), name: name(), disks, expect: None }
}

/// One command of each kind, for VM `n`, varied by `flag`.
pub(crate) fn one_of_each(n: u8, flag: bool) -> Vec<Command> {
    let target = if flag { ScheduleTarget::Vm(vm_id(n)) } else { ScheduleTarget::Labels(labels(&[("env", "prod")])) };
    let record = |event| StorageCommand::Record { vm: vm_id(n), event };
    let commands = [
        StorageCommand::SetSchedule(Schedule {
            target: target.clone(),
            every: "1h".parse().unwrap(),
            keep: "2h,7d".parse().unwrap(),
            at: None,
        }),
        StorageCommand::DeleteSchedule(target),
        set_pools(n.into()),
        restore(n, flag),
        record(StorageEvent::SnapshotCreated(name())),
        record(StorageEvent::SnapshotDeleted(name())),
        record(StorageEvent::Notice("paused".to_owned())),
    ];
    commands.map(Command::Storage).into()
}

pub(crate) fn commands() -> impl Strategy<Value = Command> {
    (0..4_u8, any::<bool>()).prop_flat_map(|(n, flag)| select(one_of_each(n, flag)))
}

#[test]
fn rerun_after_a_restore_takes_an_unused_instance() {
    let mut bench = Bench::cluster(1);
    let rerun = SetCloudInit { vm: vm_id(0), cloud_init: Default::default(), rerun: true, expect: None };
    let rerun = Command::SetCloudInit(Box::new(rerun));
    let instances = [create(0, 0), rerun.clone(), Command::Storage(restore(0, false)), rerun].map(|command| {
        bench.done(command);
        bench.view().vm(vm_id(0)).unwrap().unwrap().instance
    });
    assert_eq!(instances, [1, 2, 1, 3]);
}

#[test]
fn disks_must_fit_their_pool() {
    let mut bench = Bench::cluster(1);
    let create = |n, bytes| {
        let mut create = vm(n, 0);
        create.spec.hardware.pool = "fast".parse().unwrap();
        create.spec.disk = ByteSize::gib(5000) + ByteSize::bytes(bytes);
        Command::CreateVm(Box::new(create))
    };
    expect!["pool: node0 has no pool fast, only default"].assert_eq(&bench.refused(create(0, 0)));
    bench.by(Actor::Node(node_id(0)), Command::Storage(set_pools(8000))).unwrap();
    expect!["pool: node0 needs a multiple of 16 KiB for a disk in pool fast, not 5368709120512 bytes"]
        .assert_eq(&bench.refused(create(0, 512)));
    bench.done(create(0, 0));
    assert_eq!(bench.view().reserved(node_id(0)).unwrap().disk, ByteSize::ZERO, "the default pool is not used");
    expect![
        "pool: node0 has 2.9 TiB of pool fast unallocated, 4.9 TiB are needed (see waifuctl node set --overcommit-disk)"
    ]
    .assert_eq(&bench.refused(create(1, 0)));
}
