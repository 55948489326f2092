//! Problems of snapshots, backups, and other jobs of a VM.

use crate::ports::{BackupsError, StorageError};
use waifud_api::problem::{Problem, ProblemCode};
use waifud_model::name::VmName;

pub fn describe(vm: &VmName, error: &StorageError) -> Problem {
    let problem = |code| Problem::new(code, format!("{vm}: {error}"));
    let other = |status, title| without_code(status, title, format!("{vm}: {error}"));
    let list = format!("waifuctl snapshot list {vm}");
    match error {
        StorageError::Missing(_) => other(404, "There is no such snapshot").with_remedy(list),
        StorageError::NameTaken(_) => problem(ProblemCode::NameTaken).with_remedy(list),
        StorageError::TooMany(_) => other(409, "There would be too many snapshots")
            .with_remedy("keep fewer, or move the disks to a pool on ZFS, XFS or btrfs: waifuctl disk move"),
        StorageError::Full(_) => other(409, "A pool has no room").with_remedy("waifuctl doctor"),
        StorageError::NotNow(_) => other(409, "This is not possible now").with_remedy(format!("waifuctl show {vm}")),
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
        BackupsError::Missing(_) => without_code(404, "There is no such backup, target or file", detail),
        BackupsError::NotNow(_) => {
            without_code(409, "This is not possible now", detail).with_remedy("waifuctl task list")
        }
        BackupsError::Failed(_) => without_code(502, "The work on a backup failed", detail),
    }
}

/// No code fits. Clients take the exit status of this one from the HTTP status.
fn without_code(status: u16, title: &str, detail: String) -> Problem {
    Problem { status, title: title.to_owned(), ..Problem::new(ProblemCode::Other, detail) }
}
