//! Copies backups into a second target. A copy is a backup of that target, which needs nothing of the first one.

use super::{Backups, Error, Repository, Result, blocking, catalog, control::controlled};
use waifud_backup::{BackupError, NewBackup, NewFile, Stored};
use waifud_consensus::backup::reseal;
use waifud_model::{
    backup::{Backup, Target, short_id},
    command::Actor,
};
use waifud_tasks::{Kind, Object, Task};

impl Backups {
    /// Returns the copy, which the target may have had already, and whether the cluster has recorded it. Without `by`, a
    /// schedule asks for it; only such copies expire.
    pub async fn copy(&self, backup: &Backup, to: &Target, by: Option<Actor>) -> Result<(Backup, bool)> {
        self.may_write(to)?;
        let scheduled = by.is_none();
        let task =
            self.node.jobs.tasks.begin(Kind::Backup, Object::Backup(backup.id), format!("copy to {}", to.name), by);
        task.finish(self.copy_once(&task, backup, to, scheduled).await)
    }

    async fn copy_once(&self, task: &Task, backup: &Backup, to: &Target, scheduled: bool) -> Result<(Backup, bool)> {
        let target = self.targets.of(&to.name);
        let _turn = task.cancellable(target.turn.lock()).await?;
        let original = backup.original();
        let mut twins = self.known(backup.guest()).await?;
        twins.retain(|other| other.target == to.name && other.original() == original);
        if let Some(twin) = twins.iter().find(|twin| twin.is_usable()) {
            return Ok((twin.clone(), self.record_all().await));
        }
        // A node may have died between writing a copy and recording it.
        let is_unlisted = |copy: &Backup| copy.original() == original && twins.iter().all(|twin| twin.id != copy.id);
        let there = task.cancellable(self.stored(to)).await??;
        let copy =
            match there.iter().filter_map(|stored| catalog::record(stored, &to.name, backup.foreign)).find(is_unlisted)
            {
                Some(copy) => copy,
                None => {
                    let stored = self.send(task, backup, to, scheduled).await?;
                    catalog::record(&stored, &to.name, backup.foreign).ok_or(Error::Manifest(None))?
                }
            };
        tracing::info!(of = %backup.id, target = %to.name, id = %copy.id, added = %copy.added, "copied a backup");
        task.log(format!("made backup {}, and sent {}", short_id(copy.id), copy.added));
        // After a restore, the list knows better than the tags whose backup it is.
        let copy = Backup { of: backup.of.clone(), ..copy };
        self.unrecorded.lock().push(copy.clone());
        Ok((copy, self.record_all().await))
    }

    async fn send(&self, task: &Task, backup: &Backup, to: &Target, scheduled: bool) -> Result<Stored> {
        let from = self.target(&backup.target).await?;
        let source = task.cancellable(self.when_free(&from)).await??;
        let destination = task.cancellable(self.when_free(to)).await??;
        let id = backup.id.to_string();
        let stored = task.cancellable(self.stored(&from)).await??.into_iter().find(|stored| stored.id == id);
        let sent = async {
            let stored = stored.ok_or_else(|| BackupError::NoBackup(id.clone()))?;
            let tags = catalog::copy_tags(&stored, backup.original(), scheduled);
            if backup.of.is_some() {
                return controlled(task, to.rate, move |control| destination.copy(&*source, &id, tags, control)).await;
            }
            let files = vec![resealed(source, &stored, &from, to).await?];
            let new = NewBackup { host: stored.host, time_ms: stored.time_ms, tags, files, parent: None };
            controlled(task, None, move |control| destination.store(new, control)).await
        };
        self.noting_damage(backup, sent.await).await
    }
}

/// The cluster's state is encrypted with the password of its target, so that the sheet of that target alone restores it.
async fn resealed(source: Repository, stored: &Stored, from: &Target, to: &Target) -> Result<NewFile> {
    let (id, mut sealed) = (stored.id.clone(), vec![0; stored.size as usize]);
    let (old, new) = (from.access.password.clone(), to.access.password.clone());
    let read = move || {
        let mut write = |offset: u64, data: &[u8]| {
            let part = sealed.get_mut(offset as usize..offset as usize + data.len());
            part.map(|part| part.copy_from_slice(data)).ok_or(std::io::ErrorKind::InvalidData.into())
        };
        source.restore(&id, catalog::STATE, &mut write, &Default::default())?;
        Ok(reseal(&sealed, &old, &new))
    };
    Ok(NewFile::of_bytes(catalog::STATE, blocking(read).await??))
}
