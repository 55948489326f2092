//! Whether the file of a disk was cut off. QEMU reads zeros beyond the end of a qcow2 file, so a disk of which only the beginning
//! was copied would start from its template's state, and be written over.
//!
//! Only the tables are looked at, which QEMU syncs before it refers to them. Data of the guest may lie beyond the end after a power
//! cut, if the guest had not flushed it: such a disk is well. Layout: `docs/interop/qcow2.rst` in QEMU's sources.

use crate::volumes::VolumeError;
use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

/// Bits of an L1 entry that are an offset in the file.
const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
/// As much of the header as says where the tables are.
const HEADER: usize = 72;
/// The largest L1 table that QEMU opens (`QCOW_MAX_L1_SIZE`).
const L1_BYTES_MAX: usize = 32 << 20;

/// Refuses a disk whose tables lie beyond its end. Its header was read already.
pub(super) fn check(path: &Path) -> Result<(), VolumeError> {
    let failed = |source| VolumeError::Io { doing: "read", path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    let have = file.metadata().map_err(failed)?.len();
    let within = |what, at: u64, length: u64| {
        let end = at.saturating_add(length);
        if end <= have { Ok(()) } else { Err(VolumeError::Truncated { path: path.to_owned(), what, end, have }) }
    };
    within("the header", 0, HEADER as u64)?;
    let header = read(&file, 0, HEADER).map_err(failed)?;
    let number =
        |at: usize, bytes: usize| header[at..at + bytes].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let cluster = 1_u64 << number(20, 4).min(21);
    let (l1_at, l1_length) = (number(40, 8), number(36, 4) * 8);
    within("the reference count table", number(48, 8), number(56, 4) * cluster)?;
    within("the L1 table", l1_at, l1_length)?;
    let l1_length = usize::try_from(l1_length).unwrap_or(usize::MAX).min(L1_BYTES_MAX);
    for entry in read(&file, l1_at, l1_length).map_err(failed)?.chunks_exact(8) {
        let at = entry.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)) & OFFSET_MASK;
        within("an L2 table", at, cluster)?;
    }
    Ok(())
}

fn read(file: &File, at: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}
