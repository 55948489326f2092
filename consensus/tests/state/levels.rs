//! The feature level that a command needs.

use crate::fixture::*;
use waifud_model::{
    backup::{BackupCommand, RestoreVm},
    command::{Command, CreateVm},
    digest::Sha256,
    level::{FIRST, SECOND, THIRD},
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
    assert_eq!(levels(&create), [FIRST, SECOND, SECOND]);
    create.spec.hardware.neutral_uuid = true;
    assert_eq!(levels(&create), [SECOND; 3]);
    let parts: [fn(&mut CreateVm); 4] = [
        |create| create.address = Some([10, 77, 0, 9].into()),
        |create| create.beside_at_most = Some(1),
        |create| create.spec.hardware.tpm = true,
        |create| create.spec.hardware.inherited.user = Some("debian".parse().unwrap()),
    ];
    for add_part in parts {
        let mut newer = create.clone();
        add_part(&mut newer);
        assert_eq!(levels(&newer), [THIRD; 3], "{newer:?}");
    }
}
