//! Keeps the snapshot of a VM's last backup in each target, so that the next one need only read what has changed.
//!
//! A checkpoint holds the old data of all that the guest overwrites. So only VMs with a schedule have one, and it gives way to
//! everything else: losing it costs one backup that reads everything.

use super::{Jobs, Result, queue::Work, retention};
use waifud_backup::COMPARED_WITHIN;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{
    digest::{Blake3, Sha256},
    ids::{SnapshotId, VmId},
    name::TargetName,
    storage::DiskSet,
    vm::Vm,
};
use waifud_storage::volumes::{Snapshot, SnapshotKind};

fn key(target: &TargetName) -> Blake3 {
    Blake3::of(target.as_str().as_bytes())
}

impl Jobs {
    /// The newest checkpoint for a target, with its backup.
    pub(crate) async fn checkpoint(&self, vm: VmId, target: &TargetName) -> Result<Option<(Snapshot, Sha256)>> {
        let for_target = |snapshot: Snapshot| match snapshot.kind {
            SnapshotKind::Checkpoint { target: of, backup } if of == key(target) => Some((snapshot, backup)),
            _ => None,
        };
        Ok(self.pools.snapshots(vm).await?.into_iter().rev().filter(|one| !one.incomplete).find_map(for_target))
    }

    /// Makes the snapshot of a complete backup the checkpoint of its target. The caller still has it [lent](Self::lend).
    pub(crate) async fn set_checkpoint(
        &self,
        vm: VmId,
        id: SnapshotId,
        target: &TargetName,
        backup: Sha256,
    ) -> Result<()> {
        let target = key(target);
        if !self.targets_with_checkpoints(&self.record(vm).await?).await?.contains(&target) {
            return Ok(());
        }
        let _disks = self.queue(vm).start(Work::Change).await;
        let snapshot = self.pools.snapshot(vm, id).await?;
        // A user may have kept it meanwhile.
        if snapshot.kind == SnapshotKind::Temporary {
            // Users have seen its old name, and may want it.
            let name = format!("checkpoint-{id}").parse().unwrap_or(snapshot.name);
            self.pools
                .describe(vm, &Snapshot { name, kind: SnapshotKind::Checkpoint { target, backup }, ..snapshot })
                .await?;
        }
        Ok(())
    }

    /// The checkpoints that are of no use any more, or for which a pool lacks the room.
    pub(crate) async fn expired_checkpoints(&self, vm: VmId, all: &[Snapshot]) -> Result<Vec<SnapshotId>> {
        if !all.iter().any(Snapshot::is_checkpoint) {
            return Ok(Vec::new());
        }
        let record = self.record(vm).await?;
        let targets = self.targets_with_checkpoints(&record).await?;
        let useful = retention::useful_checkpoints(all, &DiskSet::of(&record), &targets, SystemClock.now());
        let mut expired = Vec::new();
        for checkpoint in all.iter().filter(|snapshot| snapshot.is_checkpoint()) {
            if !useful.contains(&checkpoint.id) || !self.pools.has_room_to_delete(vm, checkpoint).await? {
                expired.push(checkpoint.id);
            }
        }
        Ok(expired)
    }

    async fn targets_with_checkpoints(&self, vm: &Vm) -> Result<Vec<Blake3>> {
        let rules = self.consensus.read(|view| view.all_schedules()).await?.of_backups(Some(vm));
        Ok(rules.iter().filter(|(_, rule)| rule.every.length() < COMPARED_WITHIN).map(|(name, _)| key(name)).collect())
    }
}
