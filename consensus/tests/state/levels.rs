//! The feature level that a command needs, and the one at which a cluster begins.

use crate::fixture::*;
use waifud_consensus::state::Halt;
use waifud_model::{
    backup::{BackupCommand, RestoreVm},
    command::{Command, CreateVm},
    digest::Sha256,
    level::{BASE, FIFTH, NEWEST},
    storage::StorageCommand,
};

/// The levels of the commands that create, import and restore this VM.
fn levels(create: &CreateVm) -> [u32; 3] {
    let restore = RestoreVm { backup: Sha256([0; 32]), create: create.clone(), replaces: None };
    [
        Command::CreateVm(Box::new(create.clone())),
        Command::Storage(StorageCommand::Import(Box::new(create.clone()))),
        Command::Backup(BackupCommand::Restore(Box::new(restore))),
    ]
    .map(|command| command.level())
}

#[test]
fn command_needs_the_highest_level_of_its_parts() {
    let mut create = vm(0, 0);
    create.spec.hardware.tpm = true;
    assert_eq!(levels(&create), [BASE; 3]);
    let parts: [fn(&mut CreateVm); 2] =
        [|create| create.spec.passive = true, |create| create.spec.hardware.any_mac = true];
    for add_part in parts {
        let mut newer = create.clone();
        add_part(&mut newer);
        assert_eq!(levels(&newer), [FIFTH; 3], "{newer:?}");
    }
}

#[test]
fn cluster_begins_only_at_a_known_level() {
    let found = |level| Bench::empty().apply(&envelope(local(), "init", START, init(level)));
    assert!(found(BASE).unwrap().is_ok());
    assert!(matches!(found(NEWEST + 1), Err(Halt::TooOld { known: NEWEST, .. })));
    let of_older_log = found(0).unwrap_err().to_string();
    assert!(of_older_log.contains("waifud rejoin"), "{of_older_log}");
}
