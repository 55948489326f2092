//! All disks on a node, whether a VM uses them or not: for people who miss space or a disk. Only reads.

use super::{VolumeError, names::Which, records::Records};
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};
use waifud_model::{ids::VmId, size::ByteSize, time::Timestamp};

/// The unit of `st_blocks`, whatever the file system's is (`inode(7)`).
const BLOCK: u64 = 512;

/// The file of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskFile {
    /// Whose disk it is or was.
    pub vm: VmId,
    /// Where it is.
    pub path: PathBuf,
    /// The space it takes.
    pub size: ByteSize,
    /// When it was written to last.
    pub changed_at: Timestamp,
    /// True if its VM does not use it any more, but nobody asked for its deletion.
    pub is_kept: bool,
}

/// What a file takes. Not its length: disks have holes.
pub(super) fn space(meta: &fs::Metadata) -> ByteSize {
    ByteSize::bytes(meta.blocks().saturating_mul(BLOCK))
}

/// Every disk in `dir`, in the order of their names. A node that has just joined has no such directory yet.
///
/// # Errors
/// If the directory or a file in it cannot be looked at.
pub fn inventory(dir: &Path) -> Result<Vec<DiskFile>, VolumeError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| VolumeError::Io { doing: "look at", path, source }
    };
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed(dir))?,
    };
    let records = Records::beside(dir);
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed(dir))?;
        let Some((vm, which)) = entry.file_name().to_str().and_then(Which::of_file) else { continue };
        match entry.metadata() {
            Ok(meta) => found.push(DiskFile {
                vm,
                path: entry.path(),
                size: space(&meta),
                changed_at: Timestamp(u64::try_from(meta.mtime()).unwrap_or(0).saturating_mul(1000)),
                is_kept: records.is_kept(vm, &which),
            }),
            // It was deleted since.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(&entry.path())(error)),
        }
    }
    found.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(found)
}
