//! What a replica holds on its node, and how the two nodes change places.

use crate::{
    fixture::*,
    migrations::{advance, begin, by, record, with_vm},
};
use expect_test::expect_file;
use waifud_model::{
    change::VmChange,
    command::Command,
    forward::{Forward, ForwardCommand},
    ids::{SnapshotId, TaskId},
    lease::LeaseCommand,
    level,
    migration::{MigrationCommand, MigrationPhase, Mode},
    placement::QEMU_MEMORY,
    replica::{Point, Replica},
    size::ByteSize,
    storage::{DiskSet, Erasure, StorageCommand},
    time::Timestamp,
    vm::Vm,
};

pub(crate) fn replicate(node: Option<u8>) -> Command {
    let on =
        |n| Replica { id: TaskId::from_random(7), node: node_id(n), name: new_node(n).name, every: 60, comparisons: 0 };
    Command::Migration(MigrationCommand::Replicate { vm: vm_id(0), replica: node.map(on), expect: None })
}

fn fail_over(vm: &Vm) -> Command {
    let point = Box::new(Point { snapshot: SnapshotId::from_random(1), at: Timestamp(5), disks: DiskSet::of(vm) });
    Command::Migration(MigrationCommand::FailOver { vm: vm.id, point, expect: vm.generation, any_platform: false })
}

pub(crate) fn one_of_each() -> Vec<Command> {
    vec![replicate(Some(1)), fail_over(&record(&with_vm()))]
}

fn memory(bench: &Bench) -> [ByteSize; 3] {
    [0, 1, 2].map(|node| bench.view().reserved(node_id(node)).unwrap().memory)
}

fn resize(memory: ByteSize) -> Command {
    Command::ChangeVm {
        vm: vm_id(0),
        change: Box::new(VmChange { memory: Some(memory), ..VmChange::default() }),
        expect: None,
    }
}

#[test]
fn replica_holds_the_memory_of_its_vm_until_it_ends() {
    let (mut bench, none) = (with_vm(), ByteSize::ZERO);
    bench.refused(replicate(Some(0)));
    bench.done(replicate(Some(1)));
    bench.done(resize(ByteSize::gib(2)));
    let held = record(&bench).spec.memory_promised() + QEMU_MEMORY;
    assert_eq!(memory(&bench), [held, held, none]);
    assert_eq!(bench.view().reserved(node_id(1)).unwrap().vms, 0);
    assert!(!bench.view().has_replica_ended(vm_id(0), TaskId::from_random(7)).unwrap());
    bench.done(replicate(None));
    assert_eq!(memory(&bench), [held, none, none]);
    assert!(bench.view().has_replica_ended(vm_id(0), TaskId::from_random(7)).unwrap());
}

#[test]
fn failover_happens_once_and_ends_a_move() {
    let mut bench = with_vm();
    bench.refused(fail_over(&record(&bench)));
    bench.done(replicate(Some(1)));
    let (before, held) = (record(&bench), memory(&bench));
    bench.done(begin(2, Mode::Restart));
    assert!(bench.refused(Command::RemoveNode { node: node_id(0), force: true }).contains("failover --from-node"));
    bench.done(fail_over(&before));
    bench.refused(fail_over(&before));
    assert!(!by(&mut bench, 0, advance(MigrationPhase::Copying, MigrationPhase::Stopping)));
    let after = record(&bench);
    assert_eq!((after.node, after.moves.epoch, after.disk_life), (node_id(1), 1, before.disk_life + 1));
    assert!(after.has_replica_on(node_id(0)) && after.has_guest_of(&before) && after.instance == before.instance);
    assert_eq!(memory(&bench), held);
    bench.done(Command::RemoveNode { node: node_id(0), force: false });
    assert_eq!(record(&bench).moves.replica, None);
}

#[test]
fn manual_failover_records_its_loss_from_level_5() {
    for level in [level::BASE, level::FIFTH] {
        let mut bench = Bench::before_upgrade(3, level);
        bench.done(create(0, 0));
        bench.done(replicate(Some(1)));
        bench.done(fail_over(&record(&bench)));
        let last = record(&bench).moves.failovers.pop().unwrap();
        assert_eq!((last.by.is_manual(), last.lost.is_some()), (true, level == level::FIFTH));
    }
}

#[test]
fn move_to_the_replica_turns_it_round() {
    let mut bench = with_vm();
    bench.done(replicate(Some(1)));
    let held = memory(&bench);
    bench.done(begin(1, Mode::Live));
    assert!(by(&mut bench, 0, advance(MigrationPhase::Copying, MigrationPhase::Switched)));
    assert!(record(&bench).has_replica_on(node_id(0)));
    assert_eq!(memory(&bench), held);
}

fn relocate(node: u8, id: u64) -> Command {
    let replica = Replica {
        id: TaskId::from_random(id),
        node: node_id(node),
        name: new_node(node).name,
        every: 10,
        comparisons: 0,
    };
    Command::Migration(MigrationCommand::RelocateReplica { vm: vm_id(0), replica, expect: None })
}

fn switch(id: u64) -> Command {
    Command::Migration(MigrationCommand::SwitchReplica(vm_id(0), TaskId::from_random(id)))
}

fn has_ended(bench: &Bench, id: u64) -> bool {
    bench.view().has_replica_ended(vm_id(0), TaskId::from_random(id)).unwrap()
}

/// The replica 7 on node 1, which moves to node 2 as replica 8.
fn relocating() -> Bench {
    let mut bench = with_vm();
    bench.done(replicate(Some(1)));
    bench.done(relocate(2, 8));
    bench
}

#[test]
fn replica_ends_only_when_the_next_one_is_complete() {
    let mut bench = relocating();
    let (before, [held, ..]) = (record(&bench), memory(&bench));
    assert!(before.has_replica_on(node_id(1)) && !has_ended(&bench, 7));
    assert_eq!(memory(&bench), [held; 3]);
    bench.refused(begin(2, Mode::Live));
    // Another interval is for both.
    bench.done(replicate(Some(1)));
    assert!(!by(&mut bench, 2, switch(8)) && !by(&mut bench, 0, switch(9)));
    assert!(by(&mut bench, 0, switch(8)));
    assert_eq!(record(&bench).moves.replica.map(|replica| (replica.node, replica.every)), Some((node_id(2), 60)));
    assert!(has_ended(&bench, 7) && !has_ended(&bench, 8));
    assert_eq!(memory(&bench), [held, ByteSize::ZERO, held]);
    bench.refused(fail_over(&before));
}

#[test]
fn next_replica_ends_with_what_makes_it_needless() {
    let remove = |node| Command::RemoveNode { node: node_id(node), force: false };
    for command in [relocate(1, 7), replicate(None), fail_over(&record(&relocating()))] {
        let mut bench = relocating();
        bench.done(command);
        assert!(record(&bench).moves.next_replica.is_none() && has_ended(&bench, 8));
        assert_eq!(memory(&bench)[2], ByteSize::ZERO);
    }
    for (removed, stays, id) in [(1, 2, 8), (2, 1, 7)] {
        let mut bench = relocating();
        bench.done(remove(removed));
        let vm = record(&bench);
        assert!(vm.has_replica_on(node_id(stays)) && vm.moves.next_replica.is_none() && !has_ended(&bench, id));
    }
}

#[test]
fn commands_of_level_5_keep_their_bytes() {
    let erasure =
        Erasure { vm: vm_id(0), name: "db".parse().unwrap(), disk: "data".parse().ok(), pool: Default::default() };
    let mut lines = String::new();
    for command in [relocate(2, 8), switch(8), Command::Storage(StorageCommand::ReportErased(erasure))] {
        assert_eq!(command.level(), level::FIFTH);
        lines += &format!("{} {}\n", command.verb(), rmp_serde::to_vec_named(&command).unwrap().escape_ascii());
    }
    expect_file!["golden/replicas.txt"].assert_eq(&lines);
}

#[test]
fn events_of_leases_and_forwards_do_not_hide_a_removed_disk() {
    let mut bench = with_vm();
    let set_disk = |size| {
        let change = VmChange { disks: [("data".parse().unwrap(), size)].into(), ..VmChange::default() };
        Command::ChangeVm { vm: vm_id(0), change: Box::new(change), expect: None }
    };
    bench.done(set_disk(Some(ByteSize::gib(1))));
    let disk = record(&bench).spec.hardware.disks.remove(0);
    let end = LeaseCommand::End { vm: vm_id(0), number: 0, why: "it has no replica".to_owned() };
    assert!(by(&mut bench, 0, Command::Migration(MigrationCommand::Lease(end))));
    let forward = Forward::to_vm(vm_id(0), "8080:80".parse().unwrap());
    bench.done(Command::Forward(ForwardCommand::Add { forward, replace: false }));
    bench.done(set_disk(None));
    assert!(bench.view().was_disk_removed(vm_id(0), &disk.name, disk.born).unwrap());
}
