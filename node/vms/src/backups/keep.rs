//! Notes in a repository which of its scheduled backups a user has kept.
//!
//! A tag would change the backup's id, and an append-only target could not remove the untagged snapshot. So the
//! [mark](catalog::mark) is a snapshot of its own, without files. Version 0.4 lists no snapshot that names no VM.

use super::{Backups, Result, blocking, catalog};
use std::collections::BTreeSet;
use waifud_backup::{Control, Stored};
use waifud_model::{backup::Target, digest::Sha256};

impl Backups {
    /// Writes the marks that a target lacks: for this backup, or for all that the list has as kept.
    pub async fn mark_kept(&self, target: &Target, only: Option<Sha256>) -> Result<()> {
        let mut kept = BTreeSet::from_iter(only);
        if only.is_none() {
            let listed = self.listed(target).await?.into_iter();
            kept.extend(listed.filter(|one| !one.scheduled && !one.foreign && !one.deleted).map(|one| one.id));
        }
        if kept.is_empty() {
            return Ok(());
        }
        let all = self.stored(target).await?;
        let unmarked = &kept - &catalog::marked(&all);
        let lacks_mark = |stored: &&Stored| {
            catalog::is_scheduled(stored) && stored.id.parse().is_ok_and(|id| unmarked.contains(&id))
        };
        for stored in all.iter().filter(lacks_mark) {
            self.may_write(target)?;
            let repository = self.repository(target).await?;
            let mark = catalog::mark(stored);
            blocking(move || repository.store(mark, &Control::default())).await?;
        }
        Ok(())
    }

    /// The snapshots that waifud has made in a target: backups and marks.
    pub(super) async fn stored(&self, target: &Target) -> Result<Vec<Stored>> {
        let repository = self.repository(target).await?;
        blocking(move || repository.list()).await
    }
}
