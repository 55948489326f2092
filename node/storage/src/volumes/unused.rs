//! What people do with a disk that no VM uses: look at it, give it to a VM, delete it.

use super::{DataVolume, VolumeError, names::Which, records::Records};
use crate::images::qemu_img::{Files, QemuImg, ToolError};
use serde::Deserialize;
use std::{fs, path::Path};
use waifud_common::files;
use waifud_model::{ids::VmId, size::ByteSize};

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
}

/// The size that a guest sees, of a disk that no guest has open.
///
/// # Errors
/// If a guest has, or if it is no disk.
pub async fn size(path: &Path) -> Result<ByteSize, VolumeError> {
    let text = path.to_str().unwrap_or_default();
    let files = Files { read: Some(path), write: None };
    let output = QemuImg::default().run("info", &["--output=json", "-f", "qcow2", text], files).await?;
    let foreign = |why: String| VolumeError::Foreign { path: path.to_owned(), why };
    if !output.status.success() {
        let is_open = output.said.contains("lock");
        return Err(foreign(if is_open { "a guest uses it: virsh list".to_owned() } else { output.said }));
    }
    let info: Info = serde_json::from_slice(&output.stdout).map_err(|source| ToolError::Answer {
        program: "qemu-img",
        command: "info".to_owned(),
        source,
    })?;
    Ok(ByteSize::bytes(info.virtual_size))
}

/// Calls the disk `file` in `dir` as a data disk of `vm` is called. Gives its new name.
///
/// # Errors
/// If it still has the old one, as where there is a disk of the new name.
pub fn rename(dir: &Path, file: &str, vm: VmId, disk: &DataVolume) -> Result<String, VolumeError> {
    let name = Which::Data(disk.clone()).file(vm);
    move_file(dir, file, &name)?;
    Ok(name)
}

/// Calls it as before.
///
/// # Errors
/// As [`rename`].
pub fn move_file(dir: &Path, from: &str, to: &str) -> Result<(), VolumeError> {
    let (old, new) = (dir.join(from), dir.join(to));
    let failed = |source| VolumeError::Io { doing: "rename", path: old.clone(), source };
    // Never over another disk.
    fs::hard_link(&old, &new).map_err(failed)?;
    fs::remove_file(&old).map_err(failed)?;
    forget(dir, from)?;
    files::sync(dir).map_err(failed)
}

/// Deletes the disk `file` in `dir`; nothing happens if there is none.
///
/// # Errors
/// If it may still be there.
pub fn delete(dir: &Path, file: &str) -> Result<(), VolumeError> {
    let path = dir.join(file);
    files::remove(&path).map_err(|source| VolumeError::Io { doing: "remove", path, source })?;
    forget(dir, file)
}

fn forget(dir: &Path, file: &str) -> Result<(), VolumeError> {
    Which::of_file(file).map_or(Ok(()), |(vm, which)| Records::beside(dir).forget(vm, &which))
}
