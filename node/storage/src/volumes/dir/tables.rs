//! Reads the tables of a qcow2 file, and checks that it was not cut off. QEMU reads zeros beyond the end of such a file, so a disk
//! of which only the beginning was copied would start from its template's state, and be written over.
//!
//! Only the tables are checked, which QEMU syncs before it refers to them. Data of the guest may lie beyond the end after a power
//! cut, if the guest had not flushed it: such a disk is well. Layout: `docs/interop/qcow2.rst` in QEMU's sources.

use crate::{
    images::qcow2::{L1_BYTES_MAX, OFFSET_MASK},
    volumes::{VolumeError, error::at, work::Result},
};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// As much of the header as says where the tables are.
const HEADER: usize = 72;

#[derive(Debug)]
pub(super) struct Tables {
    path: PathBuf,
    file: File,
    /// The size of a cluster.
    pub(super) cluster: u64,
    /// Where each L2 table is; zero if there is none.
    pub(super) l1: Vec<u64>,
}

impl Tables {
    /// Refuses a disk whose tables lie beyond its end. Its header was read already.
    pub(super) fn open(path: &Path) -> Result<Self> {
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
        let l1_length = l1_length.min(L1_BYTES_MAX) as usize;
        let l1: Vec<_> =
            entries(&read(&file, l1_at, l1_length).map_err(failed)?).map(|one| one & OFFSET_MASK).collect();
        l1.iter().try_for_each(|at| within("an L2 table", *at, cluster))?;
        Ok(Self { path: path.to_owned(), file, cluster, l1 })
    }

    /// The entries of an L2 table, one for each cluster of the disk.
    pub(super) fn l2(&self, number: usize) -> Result<Vec<u64>> {
        let length = self.cluster as usize;
        match self.l1.get(number) {
            None | Some(0) => Ok(vec![0; length / 8]),
            Some(offset) => Ok(entries(&read(&self.file, *offset, length).map_err(at("read", &self.path))?).collect()),
        }
    }
}

fn entries(table: &[u8]) -> impl Iterator<Item = u64> {
    table.as_chunks().0.iter().copied().map(u64::from_be_bytes)
}

fn read(file: &File, at: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, at)?;
    Ok(bytes)
}
