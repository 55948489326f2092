//! What a replica holds on its node, and how the two nodes change places.

use crate::{
    fixture::*,
    migrations::{advance, begin, by, record, with_vm},
};
use waifud_model::{
    change::VmChange,
    command::Command,
    ids::{SnapshotId, TaskId},
    migration::{MigrationCommand, MigrationPhase, Mode},
    placement::QEMU_MEMORY,
    replica::{Point, Replica},
    size::ByteSize,
    storage::DiskSet,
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
fn move_to_the_replica_turns_it_round() {
    let mut bench = with_vm();
    bench.done(replicate(Some(1)));
    let held = memory(&bench);
    bench.done(begin(1, Mode::Live));
    assert!(by(&mut bench, 0, advance(MigrationPhase::Copying, MigrationPhase::Switched)));
    assert!(record(&bench).has_replica_on(node_id(0)));
    assert_eq!(memory(&bench), held);
}
