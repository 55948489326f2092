//! Keeps what only this node has of a VM that another node has taken over: the writes since the last round, and later snapshots.

use super::points;
use crate::jobs::{JobError, Jobs, Result, snapshots::Wanted};
use waifud_model::{ids::SnapshotId, vm::Vm};
use waifud_storage::volumes::{Snapshot, SnapshotKind, VolumeError, Volumes as _, Which};

impl Jobs {
    /// None if files are lost or damaged, so that the new owner could never get what is left.
    pub(crate) async fn save_lost_writes_if_whole(&self, vm: &Vm) -> Result<Option<Vec<Which>>> {
        let is_broken = |snapshot: &Snapshot| snapshot.kind == SnapshotKind::LostWrites && snapshot.incomplete;
        match self.save_lost_writes(vm).await {
            Ok(saved) if !self.pools.snapshots(vm.id).await?.iter().any(is_broken) => Ok(Some(saved)),
            Ok(_) | Err(JobError::Volume(VolumeError::Tree(_))) => {
                Ok(self.pools.check_available().await.map(|()| None)?)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the disks that are in a snapshot now. The guest is off, and the caller has locked the disks.
    async fn save_lost_writes(&self, vm: &Vm) -> Result<Vec<Which>> {
        let all = self.pools.complete_snapshots(vm.id).await?;
        points::mark_unsent(&self.pools, vm.id, &all).await?;
        let here = self.pools.disks(vm.id).await?;
        let Some(mut disks) =
            vm.history.replaced.iter().rfind(|disks| here.roots.contains_key(&disks.disk_life)).cloned()
        else {
            return Ok(Vec::new());
        };
        // This id shows that the step was done, if it is repeated.
        let id = SnapshotId::from_random(!u64::from(disks.disk_life));
        if let Some(done) = all.iter().find(|snapshot| snapshot.id == id) {
            return Ok(Which::of(&done.disks));
        }
        self.pools.delete_snapshot(vm.id, id).await?;
        disks.data.retain(|disk| here.data.contains_key(&disk.into()));
        match self.capture(vm.id, Wanted { id, name: None, kind: SnapshotKind::LostWrites }.after(&all, disks)?).await {
            // A damaged disk is a reason for a failover. It stays as an unclaimed one.
            Err(JobError::Volume(
                error @ (VolumeError::Truncated { .. } | VolumeError::Foreign { .. } | VolumeError::LongChain(_)),
            )) => {
                tracing::warn!(vm = %vm.id, %error, "the disks from before a failover are kept as unclaimed ones");
                Ok(Vec::new())
            }
            taken => Ok(Which::of(&taken?.disks)),
        }
    }
}
