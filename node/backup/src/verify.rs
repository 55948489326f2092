//! Reads all data of a backup, and keeps later backups from relying on what it finds damaged.
//!
//! A damaged pack is first marked in a new file of the index, which also works on an append-only target. Under an
//! exclusive lock, its intact blobs are then copied and the pack is taken out of the index, as `restic repair packs`
//! does. The pack itself stays until a prune finds that no backup lacks anything.

use std::collections::BTreeSet;

use crate::{
    BackupError, Control, Repository, Result,
    parallel::in_order,
    restic::{
        Id,
        index::{BlobKind, Index, IndexFile},
        lock::Lock,
        pack::{Compression, Packer},
        rustic,
    },
    storage::Kind,
};

#[derive(Default)]
struct Findings {
    damaged_packs: BTreeSet<Id>,
    /// The blobs that are intact nowhere.
    lost: Vec<Id>,
}

impl Findings {
    /// Reads a blob. It is tried twice in each place, so that one bad transfer does not condemn a pack.
    fn read(
        &mut self,
        repository: &Repository,
        index: &Index,
        kind: BlobKind,
        id: Id,
        control: &Control,
    ) -> Result<Option<Vec<u8>>> {
        for place in index.places(kind, id) {
            for _ in 0..2 {
                if let Some(content) = place.read(repository, control)? {
                    return Ok(Some(content));
                }
            }
            self.damaged_packs.insert(place.pack);
        }
        self.lost.push(id);
        Ok(None)
    }
}

impl Repository {
    /// Reads and checks all data of one backup, each distinct chunk once. Takes a shared lock if the target can be
    /// written. After damage was found, the next backup stores those chunks again if a disk still has them.
    /// [`BackupError::Damaged`] names the packs.
    pub fn verify(&self, id: &str, control: &Control) -> Result<()> {
        self.check_identity(control)?;
        let lock = Lock::for_reading(self, control)?;
        let tree = self.snapshot(id, control)?.tree();
        let index = Index::load(self, control)?;
        let Findings { damaged_packs, lost } = self.examine(&index, tree, control)?;
        if damaged_packs.is_empty() {
            return lost.first().map_or(Ok(()), |id| Err(index.missing(*id)));
        }
        // All packs look damaged if the repository has gone.
        self.check_identity(control)?;
        let names = damaged_packs.iter().take(10).map(Id::to_string).collect::<Vec<_>>().join(" ");
        let damage = match damaged_packs.len() {
            1 => format!("pack {names} is damaged or missing"),
            count => format!("{count} packs are damaged or missing, among them {names}"),
        };
        let marked = self.mark_damaged(&damaged_packs, &index, control);
        drop((lock, index));
        let repaired = marked.clone().and_then(|()| self.repair(&self.lock_for_deleting(control)?, control));
        let again = "the next backup stores the lost data again, so make one now";
        let by_hand = format!("run `restic repair packs {names}` (restic 0.17 or later) with full access");
        let remedy = match (marked, repaired) {
            (Err(error), _) => {
                format!("new backups still rely on it, because it could not be marked ({error}); {by_hand}")
            }
            (Ok(()), Err(BackupError::Forbidden(_))) => {
                format!("{again}. The target forbids deleting, so also {by_hand}")
            }
            (Ok(()), Err(error)) => {
                tracing::info!(%error, "damaged packs stay in the index until the next prune");
                again.to_owned()
            }
            (Ok(()), Ok(())) => again.to_owned(),
        };
        if lost.is_empty() {
            tracing::warn!(
                location = self.storage().location,
                "{damage}, but the backup has intact copies of its data"
            );
            return Ok(());
        }
        Err(BackupError::Damaged(format!("the backup cannot be restored completely: {damage}; {remedy}")))
    }

    /// If reading a chunk has shown damage, marks its packs, so that the next backup does not rely on them.
    pub(crate) fn note_bad_chunk(&self, error: &BackupError, id: Id, index: &Index, control: &Control) {
        if matches!(error, BackupError::Damaged(_))
            && let Err(error) = self.mark_chunk(id, index, control)
        {
            tracing::warn!(%error, "could not mark a damaged pack, so new backups may rely on it");
        }
    }

    fn mark_chunk(&self, id: Id, index: &Index, control: &Control) -> Result<()> {
        let mut found = Findings::default();
        found.read(self, index, BlobKind::Data, id, control)?;
        self.check_identity(control)?;
        self.mark_damaged(&found.damaged_packs, index, control)
    }

    pub(crate) fn mark_damaged(&self, packs: &BTreeSet<Id>, index: &Index, control: &Control) -> Result<()> {
        let marker =
            IndexFile { packs: Some(Vec::new()), damaged_packs: packs - &index.damaged_packs, ..IndexFile::default() };
        if marker.damaged_packs.is_empty() { Ok(()) } else { self.save(Kind::Index, &marker, control).map(drop) }
    }

    fn examine(&self, index: &Index, tree: Id, control: &Control) -> Result<Findings> {
        let mut all = Findings::default();
        let Some(tree) = all.read(self, index, BlobKind::Tree, tree, control)? else { return Ok(all) };
        let mut chunks: Vec<Id> = rustic::decode_tree(&tree)?.into_iter().flat_map(|file| file.chunks).collect();
        chunks.sort_unstable();
        chunks.dedup();
        chunks.sort_by_cached_key(|id| index.places(BlobKind::Data, *id).first().map(|at| (at.pack, at.blob.offset)));
        // A chunk that is missing from the index is found below.
        let length = |id: &Id| index.length(*id).unwrap_or(0);
        control.begin(chunks.iter().map(length).sum());
        let read = |(): &mut (), id: &Id, control: &Control| {
            let mut found = Findings::default();
            found.read(self, index, BlobKind::Data, *id, control).map(|_| found)
        };
        in_order(&chunks, 4, control, read, |id, found| {
            all.damaged_packs.extend(found.damaged_packs);
            all.lost.extend(found.lost);
            control.advance(length(id));
            Ok(())
        })?;
        Ok(all)
    }

    /// Copies the intact blobs out of the marked packs, and takes those packs out of the index.
    pub(crate) fn repair(&self, exclusive: &Lock, control: &Control) -> Result<()> {
        let index = Index::load(self, control)?;
        if index.damaged_packs.is_empty() {
            return Ok(());
        }
        let packer = Packer::new(self, &index, exclusive);
        let mut compression = Compression::default();
        for place in index.in_damaged_packs() {
            if let Some(content) = place.read(self, control)? {
                packer.add(place.blob.kind, place.blob.id, &content, &mut compression, control)?;
            }
        }
        packer.finish(control)?;
        exclusive.confirm(control)?;
        let mut markers = Vec::new();
        self.load_each(Kind::Index, &self.ids(Kind::Index, control)?, control, |id, file: Option<IndexFile>| {
            let Some(mut file) = file else { return Ok(()) };
            let packs = file.packs.get_or_insert_default();
            let before = packs.len();
            packs.retain(|pack| !index.damaged_packs.contains(&pack.id));
            if packs.len() < before {
                self.save(Kind::Index, &file, control)?;
                self.storage().remove(Kind::Index, &id.to_string(), control)?;
            } else if before == 0 && !file.damaged_packs.is_empty() {
                markers.push(id);
            }
            Ok(())
        })?;
        // Last, so that an interrupted repair is done again.
        markers.iter().try_for_each(|id| self.storage().remove(Kind::Index, &id.to_string(), control))
    }
}
