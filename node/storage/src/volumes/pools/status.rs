//! Decides whether a pool can be used: whether it has its id, whose it is, and how much room is left.

use super::{
    claim::{Claim, Sharing},
    mounting::Mounting,
    prerequisites,
};
use crate::{
    room::Room,
    volumes::{
        CephAccess, VolumeError,
        pool::{Area, Examined, Pool},
        records::Records,
        work::{Result, on_thread, unique},
    },
};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, OnceCell},
    task::JoinHandle,
    time::{Instant, timeout_at},
};
use waifud_common::causes::chain;
use waifud_model::{
    name::PoolName,
    size::ByteSize,
    storage::{PoolHealth, PoolKind, PoolSource},
};

/// A pool that does not answer for this long is unavailable until it does.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);
/// From then on, the doctor names it: other checks already wait for it.
const HANGS_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSettings {
    pub name: PoolName,
    pub kind: PoolKind,
    pub place: String,
    /// The space that must stay free, if it is not the default.
    pub reserve: Option<ByteSize>,
    /// For a pool on Ceph.
    pub ceph: Option<CephAccess>,
    /// For a pool of the cluster.
    pub source: Option<PoolSource>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolStatus {
    pub settings: PoolSettings,
    pub health: PoolHealth,
    /// Why it is unavailable or degraded, with the remedy.
    pub problem: Option<String>,
    /// Its id; empty while it is unavailable.
    pub id: String,
    /// Its space, in bytes that guests can write.
    pub room: Room,
    /// Whether each snapshot makes the chains of files longer.
    pub chains_snapshots: bool,
    /// Whether it is a directory that another node or pool uses too.
    pub is_shared: bool,
    /// Whether it reads but does not write.
    pub is_stuck: bool,
    /// See [`PoolRecord::is_unproven`](waifud_model::storage::PoolRecord::is_unproven).
    pub is_unproven: bool,
}

impl PoolStatus {
    /// The space that must stay free.
    #[must_use]
    pub fn reserve(&self) -> ByteSize {
        self.room.reserve(self.settings.reserve)
    }

    /// Checks that the reserve stays free if `more` is written.
    pub fn check_room(&self, more: ByteSize) -> Result<()> {
        if let Some(why) = self.problem.clone().filter(|_| self.is_stuck) {
            return Err(VolumeError::Unavailable { pool: self.settings.name.clone(), why });
        }
        if self.room.free >= self.reserve() + more {
            return Ok(());
        }
        Err(VolumeError::Reserve { pool: self.settings.name.clone(), free: self.room.free, reserve: self.reserve() })
    }

    /// Checks that disks may move here.
    pub fn check_unshared(&self) -> Result<()> {
        if self.is_shared { Err(VolumeError::Shared(self.settings.place.clone().into())) } else { Ok(()) }
    }

    pub(super) fn available(self) -> Result<Self> {
        if self.health == PoolHealth::Unavailable {
            return Err(VolumeError::Unavailable { pool: self.settings.name, why: self.problem.unwrap_or_default() });
        }
        Ok(self)
    }
}

#[derive(Debug)]
pub(super) struct WatchedPool {
    /// As they were when it was opened.
    pub(super) settings: PoolSettings,
    pub(super) reserve: parking_lot::Mutex<Option<ByteSize>>,
    mounting: Option<Arc<Mounting>>,
    /// See [`Self::is_untouched`].
    is_untouched: AtomicBool,
    pub(super) pool: Box<dyn Pool>,
    pub(super) records: Records,
    pub(super) claim: Option<Claim>,
    looks: Mutex<Looks>,
    /// Since when the pool is being examined. The lock above is held meanwhile.
    asked_at: parking_lot::Mutex<Option<Instant>>,
    was_examined: OnceCell<PoolStatus>,
}

#[derive(Debug, Default)]
struct Looks {
    last: Option<(Instant, PoolStatus)>,
    /// There is one at a time, so a file system that hangs blocks one thread.
    running: Option<(Instant, JoinHandle<PoolStatus>)>,
}

impl WatchedPool {
    pub(super) fn new(
        settings: PoolSettings,
        pool: Box<dyn Pool>,
        records: Records,
        claim: Option<Claim>,
    ) -> Arc<Self> {
        let (looks, asked_at, was_examined, is_untouched) = Default::default();
        let reserve = settings.reserve.into();
        let mounting = settings.source.as_ref().and_then(PoolSource::share).map(Mounting::new);
        Arc::new(Self {
            settings,
            reserve,
            mounting,
            is_untouched,
            pool,
            records,
            claim,
            looks,
            asked_at,
            was_examined,
        })
    }

    /// Whether it is a pool of the cluster that this node could never use. It has nothing there, so no work need wait for it.
    pub(super) fn is_untouched(&self) -> bool {
        self.is_untouched.load(Ordering::SeqCst)
    }

    pub(super) fn present_settings(&self) -> PoolSettings {
        PoolSettings { reserve: *self.reserve.lock(), ..self.settings.clone() }
    }

    /// Its status if it has not answered for a while, without waiting for it. Ceph has a judgement of its own.
    pub(super) fn hanging(&self) -> Option<PoolStatus> {
        let is_late = self.asked_at.lock().is_some_and(|at| at.elapsed() >= HANGS_AFTER);
        (is_late && self.pool.ceph().is_none()).then(|| self.silent())
    }

    fn silent(&self) -> PoolStatus {
        self.unavailable(format!("{} does not answer; check its disks or its server", self.settings.place))
    }

    pub(super) async fn first_status(self: &Arc<Self>) {
        self.was_examined.get_or_init(|| self.status()).await;
    }

    pub(super) async fn status(self: &Arc<Self>) -> PoolStatus {
        let asked = Instant::now();
        let mut looks = self.looks.lock().await;
        let before = match &looks.last {
            Some((at, status)) if *at + self.pool.examine_every() > asked => return status.clone(),
            last => last.as_ref().map_or(PoolHealth::Unavailable, |(_, status)| status.health),
        };
        let this = Arc::clone(self);
        let reading = async move {
            *this.asked_at.lock() = Some(Instant::now());
            let status = this.read_status(before).await;
            *this.asked_at.lock() = None;
            status.unwrap_or_else(|error| this.unavailable(chain(&error)))
        };
        let Looks { last, running } = &mut *looks;
        let (began, task) = running.get_or_insert_with(|| (Instant::now(), tokio::spawn(reading)));
        let began = *began;
        // Nothing waits for a look at a shared pool, which would hold up the VMs of all pools whenever it hangs. Ceph's programs have deadlines.
        let is_in_time = self.pool.ceph().is_some() || began.elapsed() < ANSWERS_WITHIN;
        if let Some((_, status)) =
            last.as_ref().filter(|_| self.pool.shared().is_some() && is_in_time && !task.is_finished())
        {
            return status.clone();
        }
        let Ok(status) = timeout_at(began + ANSWERS_WITHIN, task).await else {
            return self.silent();
        };
        let status = status.unwrap_or_else(|error| self.unavailable(error.to_string()));
        *looks = Looks { last: Some((began, status.clone())), running: None };
        status
    }

    fn unavailable(&self, why: String) -> PoolStatus {
        PoolStatus {
            settings: self.present_settings(),
            health: PoolHealth::Unavailable,
            problem: Some(why),
            id: String::new(),
            room: Room { free: ByteSize::ZERO, all: ByteSize::ZERO },
            chains_snapshots: false,
            is_shared: false,
            is_stuck: false,
            is_unproven: false,
        }
    }

    async fn read_status(&self, before: PoolHealth) -> Result<PoolStatus> {
        if self.is_drill() && self.pool.shared().is_some() {
            let why = "a recovery drill leaves Ceph and NFS alone, because the real cluster uses them. Restore its VMs into the default \
                       pool: waifuctl backup restore --lost";
            return Ok(self.unavailable(why.to_owned()));
        }
        let name = self.settings.name.clone();
        let known = on_thread(&self.records, move |records| records.pool_id(&name)).await?;
        self.is_untouched.store(known.is_none() && self.settings.source.is_some(), Ordering::SeqCst);
        if let Some(Err(why)) = self.mounting.as_ref().map(Mounting::check) {
            return Ok(self.unavailable(why));
        }
        if known.is_none()
            && let Err(why) = prerequisites::check(&self.settings).await
        {
            return Ok(self.unavailable(why));
        }
        let mut found = self.pool.examine().await?;
        if known.is_none() && found.is_none() {
            self.pool.initialise(&unique()).await?;
            found = self.pool.examine().await?;
        }
        // Other nodes use the id that is there, so the usual remedy would take the pool from them.
        if self.pool.shared().is_some() && known.as_ref().zip(found.as_ref()).is_some_and(|(id, found)| *id != found.id)
        {
            let (place, file) = (&self.settings.place, self.records.pool_id_file(&self.settings.name));
            return Ok(self.unavailable(format!(
                "{place} is not the pool that this node has had under this name. Correct its configuration; or, if this node \
                 has no disks in the earlier pool, accept this one: rm {}",
                file.display()
            )));
        }
        let Some(found) = found.take_if(|found| known.as_ref().is_none_or(|id| *id == found.id)) else {
            let remedy = self.pool.remedy(&known.unwrap_or_default());
            let why = found.and_then(|other| self.foreign(&other.mark));
            return Ok(
                self.unavailable(why.unwrap_or(format!("its id is missing in {}. {remedy}", self.settings.place)))
            );
        };
        let shared = match self.claim(&found, known.is_some()).await? {
            Sharing::Alone => None,
            Sharing::Shared(with) => Some(with),
            Sharing::Foreign(why) => return Ok(self.unavailable(why)),
        };
        let is_shared = shared.is_some();
        let Examined { id, room, warning, without_quota, is_stuck, is_unproven, .. } = found;
        let warning = shared.or(warning);
        if before == PoolHealth::Unavailable {
            self.is_untouched.store(false, Ordering::SeqCst);
            self.open(known.is_none().then(|| id.clone())).await?;
        }
        let reserve = room.reserve(*self.reserve.lock()).as_bytes();
        // Guests continue only with more room than they were paused at, so that they are not paused again at once.
        let least = if before == PoolHealth::Full { reserve / 4 * 3 } else { reserve / 2 };
        let health = match room.free.as_bytes() {
            _ if without_quota.unwrap_or(room.free).as_bytes() < least => PoolHealth::Full,
            free if free < reserve || is_stuck => PoolHealth::Low,
            _ if warning.is_some() => PoolHealth::Degraded,
            _ => PoolHealth::Ok,
        };
        let chains_snapshots = self.pool.chains_snapshots();
        Ok(PoolStatus {
            settings: self.present_settings(),
            health,
            problem: warning,
            id,
            room,
            chains_snapshots,
            is_shared,
            is_stuck,
            is_unproven,
        })
    }

    async fn open(&self, new_id: Option<String>) -> Result<()> {
        self.pool.open().await?;
        let items = self.pool.inventory(Area::Live).await?;
        let name = self.settings.name.clone();
        on_thread(&self.records, move |records| {
            new_id.iter().try_for_each(|id| records.set_pool_id(&name, id))?;
            // A crash may have come between a disk and its record, and the first release had no records.
            let mut disks = items.iter().filter_map(|item| Some((item.vm, item.which.as_ref()?)));
            disks.try_for_each(|(vm, which)| records.add_unknown(vm, which, &name))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{
        fake_ceph::{FakeCeph, POOL},
        rbd::RbdPool,
    };
    use waifud_model::ids::NodeId;

    #[tokio::test(start_paused = true)]
    async fn ceph_pool_near_its_quota_is_low_but_not_full() {
        let dir = tempfile::tempdir().unwrap();
        let name: PoolName = "ceph".parse().unwrap();
        let access = CephAccess { user: String::new(), config: "".into(), keyring: "".into() };
        let pool = RbdPool::new(name.clone(), POOL, access.clone(), NodeId::from_random(1), dir.path().into());
        let pool = pool.on_fake(FakeCeph::default()).with_quota(ByteSize::gib(99), ByteSize::gib(100));
        let settings = PoolSettings {
            name,
            kind: PoolKind::Rbd,
            place: POOL.into(),
            reserve: None,
            ceph: Some(access),
            source: None,
        };
        let watched = WatchedPool::new(settings, Box::new(pool), Records::open(dir.path()).unwrap(), None);
        let status = watched.read_status(PoolHealth::Ok).await.unwrap();
        assert_eq!(status.room, Room { free: ByteSize::gib(1), all: ByteSize::gib(100) });
        // With so little room, any other pool would be full, which pauses its guests.
        assert_eq!((status.health, status.is_stuck), (PoolHealth::Low, false));
    }
}
