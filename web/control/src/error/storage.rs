//! Problems of snapshots, backups, and other jobs of a VM.

use crate::ports::{BackupsError, StorageError};
use waifud_api::problem::{Problem, ProblemCode};
use waifud_model::name::VmName;

pub fn describe(vm: &VmName, error: &StorageError) -> Problem {
    let problem = |code| Problem::new(code, format!("{vm}: {error}"));
    let list = format!("waifuctl snapshot list {vm}");
    match error {
        StorageError::Missing(_) => problem(ProblemCode::NoSuchSnapshot).with_remedy(list),
        StorageError::NameTaken(_) => problem(ProblemCode::NameTaken).with_remedy(list),
        StorageError::TooMany(_) => problem(ProblemCode::TooManySnapshots)
            .with_remedy("keep fewer, or move the disks to a pool on ZFS, XFS or btrfs: waifuctl disk move"),
        StorageError::Full(_) => problem(ProblemCode::PoolFull).with_remedy("waifuctl doctor"),
        StorageError::NotNow(_) => problem(ProblemCode::NotNow).with_remedy(format!("waifuctl show {vm}")),
        StorageError::BadFile(_) => {
            problem(ProblemCode::BadImage).with_remedy("copy or export the VM again; nothing of this import was kept")
        }
        StorageError::Failed(_) => problem(ProblemCode::Internal).with_remedy("waifuctl doctor"),
    }
}

pub fn backups(error: &BackupsError) -> Problem {
    let detail = error.to_string();
    match error {
        BackupsError::Invalid(_) | BackupsError::WrongPassword(_) => Problem::new(ProblemCode::Invalid, detail),
        BackupsError::Missing(_) => Problem::new(ProblemCode::NoSuchBackup, detail),
        BackupsError::NotNow(_) => Problem::new(ProblemCode::NotNow, detail).with_remedy("waifuctl task list"),
        BackupsError::Failed(_) => Problem::new(ProblemCode::BackupFailed, detail),
    }
}
