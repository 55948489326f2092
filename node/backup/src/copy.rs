//! Copies a backup into another repository. A chunk has the same id in both, so only those that it lacks are read and sent.

use crate::{
    Control, NewBackup, Repository, Result, Stored,
    parallel::in_order,
    restic::{
        Id,
        index::{BlobKind, Index},
        lock::Lock,
        pack::Compression,
        rustic,
    },
};

impl Repository {
    /// Makes a backup with the files, the host and the time of one in `source`, and with these tags. Every chunk is checked
    /// against its hash; [`Damaged`](crate::BackupError::Damaged) is about the source. Otherwise it is like [`Self::store`].
    pub fn copy(&self, source: &Self, id: &str, tags: Vec<String>, control: &Control) -> Result<Stored> {
        source.check_identity(control)?;
        // A control follows the expiry of one lock, which must be that of the repository that is written.
        let _reading = Lock::for_reading(source, &Control::default())?;
        let original = source.snapshot(id, control)?;
        let there = Index::load(source, control)?;
        let files = rustic::decode_tree(&there.read(source, BlobKind::Tree, original.tree(), control)?)?;
        let new =
            NewBackup { host: original.host(), time_ms: original.time_ms(), tags, files: Vec::new(), parent: None };
        self.write_backup(new, control, |_, here, packer| {
            let mut lacking: Vec<Id> = files.iter().flat_map(|file| &file.chunks).copied().collect();
            lacking.sort_unstable();
            lacking.dedup();
            lacking.retain(|id| !here.has(BlobKind::Data, *id));
            lacking
                .sort_by_cached_key(|id| there.places(BlobKind::Data, *id).first().map(|at| (at.pack, at.blob.offset)));
            control.begin(lacking.iter().map(|id| there.length(*id)).sum::<Result<u64>>()?);
            let send = |compression: &mut Compression, id: &Id, control: &Control| {
                let content = source.read_chunk(*id, &there, control)?;
                control.advance(content.len() as u64);
                packer.add(BlobKind::Data, *id, &content, compression, control)
            };
            in_order(&lacking, 8, control, send, |_, ()| Ok(()))?;
            Ok(files)
        })
    }

    /// Reads a chunk, and marks its pack if that is damaged.
    fn read_chunk(&self, id: Id, index: &Index, control: &Control) -> Result<Vec<u8>> {
        index
            .read(self, BlobKind::Data, id, control)
            .inspect_err(|error| self.note_bad_chunk(error, id, index, control))
    }
}
