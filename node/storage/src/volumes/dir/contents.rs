//! Compares the tree of a VM with the files that are there.

use super::DirPool;
use crate::volumes::{CHAIN_MERGE_FROM, Snapshot, VolumeError, Which, error::at, pool::Contents, work::Result};
use std::fs;
use waifud_common::files;
use waifud_model::ids::VmId;

impl DirPool {
    /// Blocks.
    pub(super) fn contents_of(&self, vm: VmId) -> Result<Contents> {
        let tree = self.files(vm).tree()?;
        let mut found =
            Contents { unsettled: tree.merges().any(|merge| tree.files[merge.top].unsettled), ..Contents::default() };
        for (disk, file) in &tree.disks {
            let path = self.dir.join(file);
            // A link in this directory is not ours.
            match files::if_exists(fs::symlink_metadata(&path)).map_err(at("find", &path))? {
                Some(meta) if meta.is_file() => {
                    found.disks.extend(Which::of_file(disk).map(|(_, which)| (which, self.volume(path))))
                }
                Some(_) => return Err(VolumeError::Foreign { path, why: "it is not a file".to_owned() }),
                None => found.missing.extend(Which::of_file(disk).map(|(_, which)| (which, path))),
            }
            let chain = tree.chain(file).count() + 1;
            found.chain = found.chain.max(chain);
            if let Some((_, which)) = Which::of_file(disk).filter(|_| chain > CHAIN_MERGE_FROM) {
                found.crowding.insert(which, tree.lengthening(file));
            }
        }
        for (snapshot, parts) in &tree.snapshots {
            let incomplete = parts.values().flat_map(|file| tree.chain(file)).any(|file| !self.dir.join(file).exists());
            found.snapshots.push(Snapshot { incomplete, ..snapshot.clone() });
        }
        Ok(found)
    }
}
