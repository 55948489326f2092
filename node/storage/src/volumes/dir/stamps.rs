//! Notices when another program, such as `guestfish`, has written to a file of a snapshot.
//!
//! Backups and rounds send only the files above a snapshot that the other side has. So each change of a tree notes the length
//! and the time of the files below. A false alarm, as after a pool was copied, costs one reading of everything.

use super::{DirPool, tree::Tree, vm_files::VmFiles};
use crate::volumes::work::{Result, on_thread};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, io, os::unix::fs::MetadataExt as _, path::Path};
use waifud_model::ids::{SnapshotId, VmId};

/// The time of the inode is of no use, because libvirt changes a file's owner at each start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    length: u64,
    written_ns: i64,
}

impl Stamp {
    pub(super) fn of(file: &Path) -> io::Result<Self> {
        let meta = file.metadata()?;
        Ok(Self {
            length: meta.len(),
            written_ns: meta.mtime().wrapping_mul(1_000_000_000).wrapping_add(meta.mtime_nsec()),
        })
    }
}

impl VmFiles {
    /// Adds the snapshots with a file that no longer has its stamp to [`Tree::altered`].
    pub(super) fn compare_stamps(&self, mut tree: Tree) -> Tree {
        let changed = tree.stamps.iter().filter(|(file, stamp)| Stamp::of(&self.path(file)).ok() != Some(**stamp));
        let changed: BTreeSet<_> = changed.map(|(file, _)| file.as_str()).collect();
        let is_changed = |top: &String| tree.chain(top).any(|file| changed.contains(file));
        let altered = tree.snapshots.iter().filter(|(_, parts)| parts.values().any(is_changed));
        let altered: Vec<_> = altered.map(|(snapshot, _)| snapshot.id).collect();
        tree.altered.extend(altered);
        tree
    }

    pub(super) fn renew_stamps(&self, tree: &mut Tree) {
        let stamped = |file: &str| Some((file.to_owned(), Stamp::of(&self.path(file)).ok()?));
        tree.stamps = tree.at_rest().into_iter().filter_map(stamped).collect();
        tree.altered.retain(|id| tree.snapshots.iter().any(|(snapshot, _)| snapshot.id == *id));
    }
}

impl DirPool {
    /// See [`Tree::altered`].
    pub(in crate::volumes) async fn altered(&self, vm: VmId) -> Result<BTreeSet<SnapshotId>> {
        on_thread(&self.files(vm), |files| Ok(files.compare_stamps(files.tree()?).altered)).await
    }
}
