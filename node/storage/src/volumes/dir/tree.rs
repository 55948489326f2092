//! The tree of a VM's files in one directory: which file is based on which, and which ones are disks and snapshots. Pure.
//!
//! Disks are identified by the name of their first file. That file may later be a snapshot, so only the tree says which
//! file a guest may write to.

use super::stamps::Stamp;
use crate::volumes::Snapshot;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use waifud_model::ids::SnapshotId;

pub(super) type DiskFiles = BTreeMap<String, String>;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::volumes) struct Tree {
    pub(super) files: BTreeMap<String, Layer>,
    /// The files that guests write to. No file is based on them.
    pub(super) disks: DiskFiles,
    pub(super) snapshots: Vec<(Snapshot, DiskFiles)>,
    /// How the files [at rest](Self::at_rest) looked when the tree was written.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) stamps: BTreeMap<String, Stamp>,
    /// The snapshots that another program may have changed, so that backups and replicas have other content for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) altered: BTreeSet<SnapshotId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Layer {
    /// The file below it; none if that is an image, or nothing.
    pub(super) parent: Option<String>,
    /// A guest may use the parent instead: it has not switched to this file yet, or has merged it.
    pub(super) unsettled: bool,
}

/// The two files of a merge: `top` is merged into its parent `base`.
pub(super) struct MergeNames<S> {
    pub(super) top: S,
    pub(super) base: S,
}

impl Tree {
    /// Adds a disk that consists of its first file.
    pub(super) fn add_plain(&mut self, disk: &str) {
        self.files.insert(disk.to_owned(), Layer::default());
        self.disks.insert(disk.to_owned(), disk.to_owned());
    }

    /// The tree without such disks, which need not be stored.
    pub(super) fn without_plain(mut self) -> Self {
        let is_plain =
            |disk: &String, file: &mut String| disk == file && self.files.get(file) == Some(&Layer::default());
        for (_, file) in self.disks.extract_if(.., is_plain).collect::<Vec<_>>() {
            self.files.remove(&file);
        }
        self
    }

    pub(super) fn parent(&self, file: &str) -> Option<&str> {
        self.files.get(file)?.parent.as_deref()
    }

    /// A file and those below it.
    pub(super) fn chain<'a>(&'a self, file: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(file), |file| self.parent(file)).take(self.files.len())
    }

    pub(super) fn children(&self, file: &str) -> Vec<&str> {
        let children = self.files.iter().filter(|(_, layer)| layer.parent.as_deref() == Some(file));
        children.map(|(name, _)| name.as_str()).collect()
    }

    pub(super) fn file(&self, disk: &str, snapshot: Option<SnapshotId>) -> Option<&str> {
        let files = match snapshot {
            None => &self.disks,
            Some(id) => &self.snapshots.iter().find(|(snapshot, _)| snapshot.id == id)?.1,
        };
        files.get(disk).map(String::as_str)
    }

    /// Whether the VM has a replica. Its snapshots are then files on top of each other even with reflinks, because only so
    /// does each file have just what has changed.
    pub(super) fn has_points(&self) -> bool {
        self.snapshots.iter().any(|(snapshot, _)| snapshot.is_point())
    }

    /// The files of snapshots, except those that a merge writes to: its base, and the headers of the files above its top.
    pub(super) fn at_rest(&self) -> BTreeSet<&str> {
        let tops = self.snapshots.iter().flat_map(|(_, parts)| parts.values());
        let unsettled = self.files.iter().filter(|(_, layer)| layer.unsettled);
        let written: Vec<_> =
            unsettled.flat_map(|(top, _)| self.children(top).into_iter().chain(self.parent(top))).collect();
        tops.flat_map(|top| self.chain(top)).filter(|file| !written.contains(file)).collect()
    }

    /// How many disks and snapshots have this file on top.
    fn names(&self, file: &str) -> usize {
        let all = self.snapshots.iter().map(|(_, files)| files).chain([&self.disks]);
        all.flat_map(DiskFiles::values).filter(|named| *named == file).count()
    }

    fn is_named(&self, file: &str) -> bool {
        self.names(file) > 0
    }

    /// The snapshots whose deletion lets a file of this chain be merged.
    pub(super) fn lengthening(&self, top: &str) -> Vec<SnapshotId> {
        let freed: Vec<_> =
            self.chain(top).filter(|file| self.names(file) == 1 && self.children(file).len() == 1).collect();
        let own = self.snapshots.iter().filter(|(_, files)| files.values().any(|file| freed.contains(&file.as_str())));
        own.map(|(snapshot, _)| snapshot.id).collect()
    }

    /// A file that nothing needs.
    pub(super) fn garbage(&self) -> Option<String> {
        self.files.keys().find(|file| !self.is_named(file) && self.children(file).is_empty()).cloned()
    }

    /// The files that can be merged into their parents, with those parents.
    pub(super) fn merges(&self) -> impl Iterator<Item = MergeNames<&str>> {
        let pairs = self.files.keys().filter_map(|top| Some(MergeNames { top: top.as_str(), base: self.parent(top)? }));
        pairs.filter(|MergeNames { base, .. }| !self.is_named(base) && self.children(base).len() == 1)
    }

    /// Marks the next merge, and returns it. One that has begun comes first, because other files may already refer to its base.
    /// For the same reason, no merge may use the top or the base of one that has failed: those files are `avoided`.
    pub(super) fn begin_merge(&mut self, avoided: impl Fn(&str) -> bool) -> Option<MergeNames<String>> {
        let possible = self.merges().filter(|MergeNames { top, base }| !avoided(top) && !avoided(base));
        let MergeNames { top, base } =
            possible.min_by_key(|MergeNames { top, .. }| (!self.files[*top].unsettled, self.chain(top).count()))?;
        let merge = MergeNames { top: top.to_owned(), base: base.to_owned() };
        self.files.get_mut(&merge.top)?.unsettled = true;
        Some(merge)
    }

    /// Puts `base` in the place of `top`, which becomes garbage.
    pub(super) fn finish_merge(&mut self, top: &str, base: &str) {
        self.files.insert(top.to_owned(), Layer::default());
        let named =
            self.snapshots.iter_mut().map(|(_, files)| files).chain([&mut self.disks]).flat_map(DiskFiles::values_mut);
        let parents = self.files.values_mut().filter_map(|layer| layer.parent.as_mut());
        named.chain(parents).filter(|file| *file == top).for_each(|file| base.clone_into(file));
    }
}
