//! The phases of a move, and the emptying of nodes.

use crate::fixture::*;
use waifud_model::{
    command::{Actor, Command},
    ids::TaskId,
    invariant,
    migration::{Evacuation, Migration, MigrationCommand, MigrationPhase, MigrationPhase::*, Mode, Stay},
    size::ByteSize,
    storage::Lead,
    vm::{Desired, Vm},
};

pub(crate) fn begin(to: u8, mode: Mode) -> Command {
    let migration = Migration {
        id: TaskId::from_random(1),
        to: node_id(to),
        to_name: new_node(to).name,
        phase: Copying,
        mode,
        pool: None,
        without_snapshots: false,
        rate: Some(ByteSize::mib(1)),
        by: None,
    };
    Command::Migration(MigrationCommand::Begin { vm: vm_id(0), migration: Box::new(migration), expect: None })
}

pub(crate) fn advance(from: MigrationPhase, to: MigrationPhase) -> Command {
    Command::Migration(MigrationCommand::Advance { vm: vm_id(0), id: TaskId::from_random(1), from, to, why: None })
}

fn cancel() -> Command {
    Command::Migration(MigrationCommand::Cancel(vm_id(0), TaskId::from_random(1)))
}

fn evacuate(node: u8, at_shutdown: bool) -> Command {
    Command::Migration(MigrationCommand::Evacuate(node_id(node), Evacuation { at_shutdown, ..Evacuation::default() }))
}

pub(crate) fn one_of_each() -> Vec<Command> {
    let stay = MigrationCommand::Stay(vm_id(0), Stay { why: "no room".to_owned(), is_final: false });
    let more = [stay, MigrationCommand::Restore(node_id(0))].map(Command::Migration);
    [begin(1, Mode::Live), advance(Copying, Switched), cancel(), evacuate(0, true)].into_iter().chain(more).collect()
}

pub(crate) fn by(bench: &mut Bench, node: u8, command: Command) -> bool {
    bench.by(Actor::Node(node_id(node)), command).is_ok()
}

pub(crate) fn with_vm() -> Bench {
    let mut bench = Bench::cluster(3);
    bench.done(create(0, 0));
    bench
}

pub(crate) fn record(bench: &Bench) -> Vm {
    assert_eq!(invariant::check(&bench.view().whole().unwrap()), []);
    bench.view().vm(vm_id(0)).unwrap().unwrap()
}

#[test]
fn only_the_source_switches_and_only_once() {
    let mut bench = with_vm();
    let before = record(&bench);
    bench.done(begin(1, Mode::Live));
    bench.refused(begin(2, Mode::Live));
    assert!(!by(&mut bench, 1, advance(Copying, Switched)));
    assert!(!by(&mut bench, 0, advance(Stopping, Switched)));
    assert!(by(&mut bench, 0, advance(Copying, Switched)));
    assert!(!by(&mut bench, 0, advance(Copying, Undone)));
    assert_eq!(record(&bench), Vm { node: node_id(1), generation: before.generation.next(), ..before });
    assert_eq!(bench.view().migration_end(vm_id(0), TaskId::from_random(1)).unwrap(), Some(Switched));
}

#[test]
fn only_a_guest_that_has_left_outlasts_a_cancel() {
    for (mode, moves_on) in [(Mode::Live, true), (Mode::Stopped, false), (Mode::Restart, false)] {
        let mut bench = with_vm();
        bench.done(begin(1, mode));
        bench.done(cancel());
        assert_eq!(by(&mut bench, 0, advance(Cancelling, Switched)), moves_on);
        assert_eq!(by(&mut bench, 0, advance(Cancelling, Undone)), !moves_on);
        assert_eq!(record(&bench).moves.current, None);
    }
}

#[test]
fn restart_keeps_the_wish_to_run() {
    let mut bench = with_vm();
    bench.done(begin(1, Mode::Restart));
    assert!(!by(&mut bench, 0, advance(Copying, Switched)));
    assert!(by(&mut bench, 0, advance(Copying, Stopping)));
    assert_eq!(record(&bench).power(), Desired::Stopped);
    assert!(by(&mut bench, 0, advance(Stopping, Undone)));
    assert_eq!(record(&bench).power(), Desired::Running);
}

#[test]
fn node_that_shuts_down_takes_no_vm() {
    let mut bench = with_vm();
    bench.done(evacuate(0, true));
    bench.done(begin(1, Mode::Stopped));
    bench.done(evacuate(1, true));
    assert!(by(&mut bench, 0, advance(Cancelling, Undone)));
    assert!(bench.refused(begin(1, Mode::Live)).contains("cordoned"));
    bench.done(begin(2, Mode::Live));
    assert!(by(&mut bench, 0, advance(Copying, Switched)));
    assert_eq!(record(&bench).moves.home.map(|home| home.node), Some(node_id(0)));
}

#[test]
fn vm_that_is_leaving_a_restored_node_returns() {
    for (end, home) in [(Switched, Some(node_id(0))), (Undone, None)] {
        let mut bench = with_vm();
        bench.done(evacuate(0, false));
        bench.done(begin(1, Mode::Live));
        bench.done(Command::Migration(MigrationCommand::Restore(node_id(0))));
        assert!(by(&mut bench, 0, advance(Copying, end)));
        assert_eq!(record(&bench).moves.home.map(|home| home.node), home);
    }
}

#[test]
fn restored_vm_returns_home_instead_of_the_replaced_one() {
    let mut bench = with_vm();
    bench.done(evacuate(0, false));
    bench.done(begin(1, Mode::Stopped));
    assert!(by(&mut bench, 0, advance(Copying, Switched)));
    bench.done(Command::Backup(crate::backups::restore(&record(&bench), 1, 1, Some(0))));
    let homes = [0, 1].map(|n| bench.view().vm(vm_id(n)).unwrap().unwrap().moves.home.map(|home| home.node));
    assert_eq!(homes, [None, Some(node_id(0))]);
}

#[test]
fn vm_that_moved_after_an_older_state_is_neither_deleted_nor_replaced() {
    let mut bench = with_vm();
    let report = crate::ahead::report(Vm { node: node_id(1), ..record(&bench) }, Lead::Disks);
    assert!(by(&mut bench, 1, report));
    let restore = Command::Backup(crate::backups::restore(&record(&bench), 1, 0, Some(0)));
    for command in [restore, Command::DeleteVm { vm: vm_id(0), expect: None, now: false }] {
        assert!(bench.refused(command).contains("first run: waifuctl adopt"));
    }
}

#[test]
fn removed_target_never_becomes_the_owner() {
    let mut bench = with_vm();
    bench.done(begin(1, Mode::Live));
    bench.done(Command::RemoveNode { node: node_id(1), force: true });
    assert!(!by(&mut bench, 0, advance(Cancelling, Switched)));
    assert!(by(&mut bench, 0, advance(Cancelling, Undone)));
    assert_eq!(record(&bench).node, node_id(0));
}
