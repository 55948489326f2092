//! Frees the space that no snapshot uses, under an exclusive lock. Pruning never deletes a snapshot.

use std::collections::BTreeSet;

use crate::{
    BackupError, Control, Repository, Result, Stored,
    restic::{
        Id,
        index::{BlobKind, Index},
        lock::Lock,
        rustic,
    },
    storage::{Kind, UNFINISHED},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pruned {
    /// By how many bytes the data in the repository shrank.
    pub freed: u64,
    /// Whether the target had no room to rewrite the partly used packs, so that their unused data remains.
    pub is_cramped: bool,
}

impl Repository {
    /// Deletes the data that no snapshot uses, apart from up to 5 % in packs that also hold used data. Backups and
    /// restores get [`BackupError::Locked`] meanwhile. It may be interrupted at any point. Fails if the target is
    /// append-only, if the repository is in use, and while a backup lacks data.
    pub fn prune(&self, control: &Control) -> Result<Pruned> {
        control.begin(0);
        self.check_identity(control)?;
        let lock = self.lock_for_deleting(control)?;
        let before = self.size_of_packs(control)?;
        self.remove_unfinished(control)?;
        self.mark_missing_packs(control)?;
        self.repair(&lock, control)?;
        let pass = |repack| {
            lock.confirm(control)?;
            self.unlocked().prune(self.storage(), lock.holder(), repack, control)
        };
        let mut is_cramped = false;
        // Deleting whole packs comes first, because it makes the room that repacking needs.
        if pass(false).map_err(|error| self.name_damaged_backup(error, control))? {
            match pass(true) {
                Err(error @ BackupError::Full(_)) => {
                    tracing::warn!(%error, "partly used packs could not be rewritten");
                    is_cramped = true;
                    pass(false)?;
                }
                result => drop(result?),
            }
        }
        Ok(Pruned { freed: before.saturating_sub(self.size_of_packs(control)?), is_cramped })
    }

    /// The exclusive lock, if the target allows deleting. Otherwise the lock itself might stay and stop all backups.
    pub(crate) fn lock_for_deleting(&self, control: &Control) -> Result<Lock> {
        // Targets check the permission before they look for the file, and no file has this id.
        let absent = Id([0; 32]).to_string();
        for kind in [Kind::Index, Kind::Pack, Kind::Lock] {
            self.storage().remove(kind, &absent, control)?;
        }
        Lock::exclusive(self, control)
    }

    fn size_of_packs(&self, control: &Control) -> Result<u64> {
        Ok(self.storage().list(Kind::Pack, control)?.iter().map(|(_, size)| size).sum())
    }

    /// Keeps new backups from relying on packs that only the index has.
    fn mark_missing_packs(&self, control: &Control) -> Result<()> {
        let (index, present) = (Index::load(self, control)?, self.ids(Kind::Pack, control)?);
        let missing: BTreeSet<Id> = index.packs().filter(|pack| present.binary_search(pack).is_err()).collect();
        // All packs look missing if the repository has gone.
        self.check_identity(control)?;
        self.mark_damaged(&missing, &index, control)
    }

    /// Removes what killed programs were writing.
    fn remove_unfinished(&self, control: &Control) -> Result<()> {
        for kind in [Kind::Pack, Kind::Index, Kind::Snapshot] {
            for (name, _) in self.storage().list(kind, control)? {
                if name.split_once(UNFINISHED).is_some_and(|(id, _)| Id::parse(id).is_some()) {
                    self.storage().remove(kind, &name, control)?;
                }
            }
        }
        Ok(())
    }

    /// If a backup that lacks data stopped the prune, the user needs its name.
    fn name_damaged_backup(&self, error: BackupError, control: &Control) -> BackupError {
        if !matches!(error, BackupError::Damaged(_)) {
            return error;
        }
        match self.incomplete_backups(control) {
            Ok(damaged) if !damaged.is_empty() => {
                let name = |backup: &Stored| format!("{} of {}", &backup.id[..8], backup.host);
                let names = Vec::from_iter(damaged.iter().map(name)).join(", ");
                BackupError::Incomplete { ids: damaged.into_iter().map(|backup| backup.id).collect(), names }
            }
            Err(damaged @ BackupError::Damaged(_)) => damaged,
            _ => error,
        }
    }

    /// The backups whose tree cannot be read, or whose chunks are not all in the index.
    fn incomplete_backups(&self, control: &Control) -> Result<Vec<Stored>> {
        // Lists and the index skip damaged files, but pruning must not. This error names the file.
        for kind in [Kind::Snapshot, Kind::Index] {
            for id in self.ids(kind, control)? {
                self.load::<serde::de::IgnoredAny>(kind, id, control)?;
            }
        }
        let index = Index::load(self, control)?;
        let mut incomplete = Vec::new();
        for backup in self.list()? {
            let tree = index.read(self, BlobKind::Tree, self.snapshot(&backup.id, control)?.tree(), control);
            match tree.and_then(|tree| rustic::decode_tree(&tree)) {
                Ok(files) if files.iter().flat_map(|file| &file.chunks).all(|id| index.has(BlobKind::Data, *id)) => {}
                Ok(_) | Err(BackupError::Damaged(_)) => incomplete.push(backup),
                Err(error) => return Err(error),
            }
        }
        Ok(incomplete)
    }
}
