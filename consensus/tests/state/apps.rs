//! What a node may do by itself for apps.

use crate::{
    fixture::*,
    migrations::{record, with_vm},
};
use expect_test::expect_file;
use waifud_model::{
    app::{Update, UpdatePhase},
    command::{Actor, Command},
    ids::SnapshotId,
    level,
    storage::{DiskSet, StorageCommand},
    time::Timestamp,
};

fn note(phase: UpdatePhase) -> Command {
    let snapshot = Some(SnapshotId::from_random(1));
    let update = Update { at: Timestamp(5), snapshot, rolls_back: true, within: 300, phase, why: "why".to_owned() };
    Command::Storage(StorageCommand::NoteUpdate(vm_id(0), Box::new(update)))
}

#[test]
fn update_keeps_its_bytes() {
    use UpdatePhase::{Done, Failed, RolledBack, Trying, Undone};
    let mut lines = String::new();
    for command in [Trying, Done, Failed, RolledBack, Undone].map(note) {
        assert_eq!(command.level(), level::FIFTH);
        lines += &format!("{} {}\n", command.verb(), rmp_serde::to_vec_named(&command).unwrap().escape_ascii());
    }
    expect_file!["golden/apps.txt"].assert_eq(&lines);
}

#[test]
fn only_the_owner_of_an_open_update_replaces_disks() {
    let mut bench = with_vm();
    let vm = record(&bench);
    let (owner, other) = (Actor::Node(vm.node), Actor::Node(node_id(2)));
    let (snapshot, disks) = (SnapshotId::from_random(1), Box::new(DiskSet::of(&vm)));
    let restore = StorageCommand::Restore { vm: vm.id, snapshot, name: "a".parse().unwrap(), disks, expect: None };
    let reinit = Command::ReinitVm { vm: vm.id, image: vm.spec.image.clone(), expect: None };
    let commands = [reinit, Command::Storage(restore)];
    let accepted = |bench: &mut Bench, actor: &Actor| commands.clone().map(|one| bench.by(actor.clone(), one).is_ok());
    assert_eq!(accepted(&mut bench, &owner), [false; 2]);
    assert!(bench.by(other.clone(), note(UpdatePhase::Trying)).is_err());
    assert!(bench.by(local(), note(UpdatePhase::Trying)).is_err());
    bench.by(owner.clone(), note(UpdatePhase::Trying)).unwrap();
    assert_eq!(record(&bench).generation, vm.generation);
    assert_eq!(accepted(&mut bench, &other), [false; 2]);
    assert_eq!(accepted(&mut bench, &owner), [true; 2]);
    bench.by(owner.clone(), note(UpdatePhase::Done)).unwrap();
    assert_eq!(accepted(&mut bench, &owner), [false; 2]);
    assert!(bench.by(owner, Command::DeleteVm { vm: vm.id, expect: None, now: true }).is_err(), "it is no job");
}
