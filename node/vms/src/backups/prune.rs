//! Compares a target with the list of backups, removes deleted backups from it, and frees their space.

use super::{Backups, Error, Result, blocking, catalog, control::controlled};
use crate::reconcile::ProposeFailure;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};
use tokio::time::Instant;
use waifud_backup::{BackupError, Pruned, Stored};
use waifud_common::causes::chain;
use waifud_model::{
    backup::{Backup, BackupCommand, Damage, Lineage, Target, Verdict},
    command::Actor,
    digest::Sha256,
    ids::NodeId,
    size::ByteSize,
    time::Timestamp,
};
use waifud_tasks::{Kind, Object, Task};

/// The most backups in one command.
const BATCH: usize = 200;
/// How long the daily prune waits for running backups. New ones wait for it meanwhile.
const WAITS_FOR: Duration = Duration::from_mins(10);
const CURRENT_WITHIN: Duration = Duration::from_secs(2);
const LISTED_WITHIN: Duration = Duration::from_secs(30);
const LOCKED_AGAIN: Duration = Duration::from_secs(20);

impl Backups {
    /// Adds the backups that the list lacks, and reports those that the target has lost. A backup that one of the two has as
    /// kept becomes so in both.
    pub async fn sync(&self, target: &Target) -> Result<()> {
        let lineage = self.lineage().await?;
        // The list is read first, so that a backup that is made meanwhile does not seem to be gone.
        let before: BTreeSet<_> = self.listed(target).await?.iter().map(|backup| backup.id).collect();
        let stored = self.stored(target).await?;
        let there: BTreeSet<Sha256> = stored.iter().filter_map(|stored| stored.id.parse().ok()).collect();
        // Another node may have deleted a backup meanwhile, which it has recorded before.
        self.node
            .consensus
            .linearize(CURRENT_WITHIN)
            .await
            .map_err(|error| ProposeFailure::NotNow(error.to_string()))?;
        let mut listed = self.listed(target).await?;
        let has_vanished = |backup: &Backup| backup.proof.damage == Some(Damage::Vanished);
        let mut kept = catalog::marked(&stored);
        kept.extend(listed.iter().filter(|backup| !backup.scheduled && !backup.foreign).map(|backup| backup.id));
        let record = |stored: &Stored| {
            let (cluster, history) = catalog::origin(stored);
            let is_own = lineage.includes(history, Timestamp(stored.time_ms));
            let backup = catalog::record(stored, &target.name, !is_own || cluster != self.node.cluster)?;
            let scheduled = backup.scheduled && !kept.contains(&backup.id);
            Some(Backup { scheduled, copy_of: backup.copy_of.filter(|_| self.is_fifth()), ..backup })
        };
        let mut found: Vec<_> = stored.iter().filter_map(record).collect();
        let foreign: BTreeSet<_> = found.iter().filter(|backup| backup.foreign).map(|backup| backup.id).collect();
        let lacks_mark = |backup: &Backup| foreign.contains(&backup.id) && !backup.foreign && !backup.scheduled;
        let is_over = |backup: &mut Backup| match there.contains(&backup.id) {
            true => (has_vanished(backup) || lacks_mark(backup)) && !backup.deleted,
            false => backup.deleted || backup.foreign,
        };
        // One that has returned, or that the list has as this cluster's own although it is foreign, is listed again.
        let over: Vec<_> = listed.extract_if(.., is_over).map(|backup| backup.id).collect();
        self.drop_records(target, over.clone()).await?;

        found.retain(|backup| !before.contains(&backup.id) || over.contains(&backup.id));
        found.sort_by_key(|backup| backup.order);
        let is_newly_kept = |backup: &mut Backup| {
            backup.scheduled && !backup.deleted && kept.contains(&backup.id) && there.contains(&backup.id)
        };
        let newly_kept: Vec<_> = listed.extract_if(.., is_newly_kept).collect();
        listed.retain(|backup| before.contains(&backup.id) && !there.contains(&backup.id) && !has_vanished(backup));
        // If the list lacked later backups of a guest, it is older than the target, or another cluster writes there. Then a
        // schedule that it does not know has let the earlier ones expire.
        let latest: BTreeMap<_, _> = found.iter().map(|backup| (backup.guest(), backup.order)).collect();
        let has_expired = |backup: &mut Backup| latest.get(&backup.guest()).is_some_and(|order| *order > backup.order);
        self.drop_records(target, listed.extract_if(.., has_expired).map(|backup| backup.id).collect()).await?;
        // Only a person may propose to keep a backup, so these are listed again too.
        self.drop_records(target, newly_kept.iter().map(|backup| backup.id).collect()).await?;
        found.extend(newly_kept.into_iter().map(|backup| Backup { scheduled: false, ..backup }));
        for found in found.chunks(BATCH) {
            self.propose(BackupCommand::Sync { target: target.name.clone(), found: found.to_vec(), gone: Vec::new() })
                .await?;
        }
        let why = format!("{} backups are gone from the target, and waifud did not delete them", listed.len());
        self.mark_all(&listed, Damage::Vanished, "has vanished", &why).await?;
        // A target that is full must still be pruned.
        if self.may_write(target).is_ok()
            && let Err(error) = self.mark_kept(target, None).await
        {
            tracing::warn!(target = %target.name, error = chain(&error), "could not mark the kept backups in their target");
        }
        self.targets.of(&target.name).is_synced.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The histories of this cluster, with the present one recorded.
    pub(super) async fn lineage(&self) -> Result<Lineage> {
        let consensus = &self.node.consensus;
        let history = self.history();
        let mut lineage = consensus.read(|view| view.lineage()).await?;
        if lineage.present() != history {
            self.propose(BackupCommand::BeginHistory(history, self.end_of_earlier(history).await?)).await?;
            consensus.linearize(CURRENT_WITHIN).await.map_err(|error| ProposeFailure::NotNow(error.to_string()))?;
            lineage = consensus.read(|view| view.lineage()).await?;
        }
        Ok(lineage)
    }

    /// A time after all backups of this cluster's other histories that exist now. Their clocks may have been ahead.
    async fn end_of_earlier(&self, present: u64) -> Result<Timestamp> {
        let mut end = Timestamp(0);
        for target in self.node.consensus.read(|view| view.backup_targets()).await? {
            // The comparison with a target that is away reports that.
            let Ok(Ok(all)) = tokio::time::timeout(LISTED_WITHIN, self.stored(&target)).await else { continue };
            let is_earlier = |stored: &&Stored| {
                let (cluster, history) = catalog::origin(stored);
                cluster == self.node.cluster && history != present
            };
            end = all.iter().filter(is_earlier).map(|stored| Timestamp(stored.time_ms + 1)).fold(end, Timestamp::max);
        }
        Ok(end)
    }

    /// Removes deleted backups from a target: all, or those with these ids. Their space stays in use until it is pruned.
    pub async fn forget(&self, target: &Target, ids: Option<Vec<Sha256>>) -> Result<()> {
        self.may_write(target)?;
        let ids = match ids {
            Some(ids) => ids,
            None => self.listed(target).await?.iter().filter(|backup| backup.deleted).map(|backup| backup.id).collect(),
        };
        if ids.is_empty() {
            return Ok(());
        }
        let repository = self.repository(target).await?;
        let mut names: Vec<_> = ids.iter().map(ToString::to_string).collect();
        let is_its_mark = |stored: &Stored| catalog::kept_by(stored).is_some_and(|id| ids.contains(&id));
        names.extend(self.stored(target).await?.into_iter().filter(is_its_mark).map(|mark| mark.id));
        blocking(move || repository.forget(&names)).await?;
        self.drop_records(target, ids).await
    }

    /// Does all of that under a claim. Without `by`, this is the daily prune.
    pub async fn prune(&self, target: &Target, by: Option<Actor>) -> Result<Pruned> {
        self.may_write(target)?;
        let known = self.targets.of(&target.name);
        if target.pruning.claim.is_some_and(|holder| self.is_pruning(holder, target)) {
            return Err(Error::Claimed);
        }
        let _pruning = known.pruning.try_lock().map_err(|_| Error::Claimed)?;
        let is_daily = by.is_none();
        let task = self.node.jobs.tasks.begin(Kind::Prune, Object::Target(target.name.clone()), "free space", by);
        let pruned = self.claim_and_prune(&task, target, is_daily).await;
        if matches!(pruned, Err(Error::Claimed)) {
            // All nodes try the daily prune, so this is no failure.
            task.log(Error::Claimed.to_string());
            task.cancel();
        }
        task.finish(pruned)
    }

    async fn claim_and_prune(&self, task: &Task, target: &Target, is_daily: bool) -> Result<Pruned> {
        // A node that cannot reach the target leaves it to the others.
        task.cancellable(self.repository(target)).await??;
        // Opening it takes seconds, in which another node may have done the daily prune.
        if is_daily && self.target(&target.name).await?.pruning.ended_at != target.pruning.ended_at {
            return Err(Error::Claimed);
        }
        match self.propose(BackupCommand::Claim { target: target.name.clone(), replaces: target.pruning.claim }).await {
            Err(Error::Propose(ProposeFailure::Refused(_))) => return Err(Error::Claimed),
            claimed => claimed?,
        }
        let patience = if is_daily { WAITS_FOR } else { Duration::ZERO };
        let pruned = self.free_space(task, target, Instant::now() + patience).await;
        let problem = pruned.as_ref().err().map(|error| chain(error));
        let released = self.propose(BackupCommand::Release { target: target.name.clone(), problem }).await;
        pruned.and_then(|pruned| released.map(|()| pruned))
    }

    /// Whether the holder of a claim still works.
    pub(super) fn is_pruning(&self, holder: NodeId, target: &Target) -> bool {
        if holder == self.node.id {
            self.targets.of(&target.name).pruning.try_lock().is_err()
        } else {
            self.is_alive(holder)
        }
    }

    async fn free_space(&self, task: &Task, target: &Target, until: Instant) -> Result<Pruned> {
        task.cancellable(self.sync(target)).await??;
        task.cancellable(self.forget(target, None)).await??;
        loop {
            let repository = self.repository(target).await?;
            match controlled(task, None, move |control| repository.prune(control)).await {
                Err(Error::Repository(BackupError::Locked(_))) if Instant::now() < until => {
                    task.log("waiting for other users of the target");
                    task.cancellable(tokio::time::sleep(LOCKED_AGAIN)).await?;
                }
                Err(Error::Repository(BackupError::Incomplete { ids, names })) => {
                    if let Err(error) = self.mark_incomplete(target, &ids).await {
                        task.log(format!("could not mark the backups that lack data: {}", chain(&error)));
                    }
                    return Err(BackupError::Incomplete { ids, names }.into());
                }
                pruned => {
                    let pruned = pruned?;
                    tracing::info!(target = %target.name, freed = pruned.freed, "pruned a backup target");
                    task.log(format!("freed {}", ByteSize::bytes(pruned.freed)));
                    return Ok(pruned);
                }
            }
        }
    }

    /// Keeps restores from choosing the backups whose data the target has lost.
    async fn mark_incomplete(&self, target: &Target, ids: &[String]) -> Result<()> {
        let ids: BTreeSet<Sha256> = ids.iter().filter_map(|id| id.parse().ok()).collect();
        let mut listed = self.listed(target).await?;
        listed.retain(|backup| backup.is_usable() && ids.contains(&backup.id));
        let why = format!("the target has lost data of {} backups", listed.len());
        let damage = Damage::Broken("the target has lost some of its data".to_owned());
        self.mark_all(&listed, damage, "is damaged", &why).await
    }

    /// Records the same damage for several backups of one target, and sends one message.
    async fn mark_all(&self, backups: &[Backup], damage: Damage, what: &'static str, why: &str) -> Result<()> {
        for backup in backups {
            self.propose(BackupCommand::Verify(backup.id, Verdict::Damaged(damage.clone()))).await?;
        }
        if let Some(last) = backups.last() {
            self.notify(what, last.of.as_ref().map(|of| &of.name), &last.target, why).await;
        }
        Ok(())
    }

    pub(super) async fn listed(&self, target: &Target) -> Result<Vec<Backup>> {
        let mut all = self.node.consensus.read(|view| view.backups()).await?;
        all.retain(|backup| backup.target == target.name);
        Ok(all)
    }

    async fn drop_records(&self, target: &Target, gone: Vec<Sha256>) -> Result<()> {
        for gone in gone.chunks(BATCH) {
            self.propose(BackupCommand::Sync { target: target.name.clone(), found: Vec::new(), gone: gone.to_vec() })
                .await?;
        }
        Ok(())
    }
}
