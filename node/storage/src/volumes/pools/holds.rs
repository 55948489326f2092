//! Keeps room and images for the VMs that are moving to this node, and makes room for them.
//!
//! A hold binds copies, imports and other moves. Guests write regardless, so a move also ends when its pool is at the reserve.

use super::{Departure, PoolStatus, Pools};
use crate::volumes::{VolumeError, work::Result};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use waifud_model::{ids::VmId, name::PoolName, size::ByteSize};

/// ZFS and XFS free space some time after a deletion.
const FREED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// It is in force until it is dropped.
#[derive(Debug)]
pub struct Hold {
    vm: VmId,
    needed: BTreeMap<PoolName, ByteSize>,
    /// The names of images. The files that stand on them may arrive hours later.
    images: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    all: Mutex<Vec<Weak<Hold>>>,
    /// So that two moves do not get the same room.
    granting: tokio::sync::Mutex<()>,
}

impl Pools {
    fn holds(&self) -> Vec<Arc<Hold>> {
        let mut all = self.holds.all.lock();
        all.retain(|hold| hold.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn held_images(&self) -> BTreeSet<PathBuf> {
        let holds = self.holds();
        holds.iter().flat_map(|hold| &hold.images).map(|name| self.default.images().join(name)).collect()
    }

    /// The status of a pool once the moves to it have ended, except that of this VM.
    pub(super) async fn after_moves(&self, pool: &PoolName, except: Option<VmId>) -> Result<PoolStatus> {
        let mut status = self.status(pool).await?;
        for hold in self.holds().iter().filter(|hold| Some(hold.vm) != except) {
            if let Some(needed) = hold.needed.get(pool) {
                status.room.free = status.room.free.saturating_sub(self.still_needed(hold.vm, pool, *needed).await?);
            }
        }
        Ok(status)
    }

    async fn still_needed(&self, vm: VmId, pool: &PoolName, needed: ByteSize) -> Result<ByteSize> {
        let arrived = self.inventory().await?.into_iter().filter(|item| item.vm == vm && item.pool == *pool);
        Ok(needed.saturating_sub(arrived.map(|item| item.size).sum()))
    }

    /// Which of the `expendable` copies must go, so that a pool can take so much of a VM. The VM's own come first, then the
    /// oldest. Fails if all of them are not enough.
    pub async fn room_for(
        &self,
        vm: VmId,
        pool: &PoolName,
        needed: ByteSize,
        expendable: &[Departure],
    ) -> Result<Vec<Departure>> {
        let mut status = self.after_moves(pool, Some(vm)).await?;
        status.check_unshared()?;
        let needed = self.still_needed(vm, pool, needed).await?;
        let Err(refusal) = status.check_room(needed) else { return Ok(Vec::new()) };
        let mut expendable = expendable.to_vec();
        expendable.sort_by_key(|copy| (copy.vm != vm, copy.run_time, copy.id));
        let mut going = Vec::new();
        for copy in expendable {
            let disks = self.departed_disks(&copy).await?;
            let size = disks.iter().filter(|disk| disk.pool == *pool).map(|disk| disk.size).sum();
            status.room.free = status.room.free + size;
            going.extend((size > ByteSize::ZERO).then_some(copy));
            if status.check_room(needed).is_ok() {
                return Ok(going);
            }
        }
        Err(refusal)
    }

    /// Erases what [`Self::room_for`] names, unless one of the pools would still lack room.
    pub async fn hold(
        &self,
        vm: VmId,
        needed: BTreeMap<PoolName, ByteSize>,
        images: BTreeSet<String>,
        expendable: &[Departure],
    ) -> Result<Arc<Hold>> {
        let _turn = self.holds.granting.lock().await;
        let mut going = Vec::new();
        for (pool, bytes) in &needed {
            going.extend(self.room_for(vm, pool, *bytes, expendable).await?);
        }
        for copy in &going {
            self.purge_departed(copy).await?;
            tracing::info!(copy = copy.file(), "erased the copy that a move had left behind, to make room for a move");
        }
        let until = Instant::now() + FREED_WITHIN;
        for (pool, bytes) in needed.iter().filter(|_| !going.is_empty()) {
            while self.room_for(vm, pool, *bytes, &[]).await.is_err() && Instant::now() < until {
                sleep(LOOK_EVERY).await;
            }
        }
        let hold = Arc::new(Hold { vm, needed, images });
        self.holds.all.lock().push(Arc::downgrade(&hold));
        Ok(hold)
    }

    /// Waits until one of these pools has less than its reserve.
    pub async fn reserve_reached(&self, pools: &BTreeSet<PoolName>) -> VolumeError {
        loop {
            sleep(LOOK_EVERY).await;
            for pool in pools {
                if let Ok(Err(error)) = self.status(pool).await.map(|status| status.check_room(ByteSize::ZERO)) {
                    return error;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::fake_files::FakeFiles;

    #[tokio::test]
    async fn held_room_is_refused_to_other_vms_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let pools = FakeFiles::default().pools(&dir.path().join("volumes"), Some(ByteSize::ZERO)).unwrap();
        let pool = PoolName::default();
        let most = ByteSize::bytes(pools.status(&pool).await.unwrap().room.free.as_bytes() / 3 * 2);
        let [moving, other] = [1, 2].map(|n| VmId::from_random([n; 16]));
        let hold = pools.hold(moving, [(pool.clone(), most)].into(), BTreeSet::new(), &[]).await.unwrap();
        let refusal = pools.room_for(other, &pool, most, &[]).await;
        assert!(matches!(refusal, Err(VolumeError::Reserve { .. })), "{refusal:?}");
        pools.room_for(moving, &pool, most, &[]).await.unwrap();
        drop(hold);
        pools.room_for(other, &pool, most, &[]).await.unwrap();
    }
}
