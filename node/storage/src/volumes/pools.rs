//! All pools of a node, and which of them has which disk.

mod claim;
mod contents;
mod covers;
mod departure;
mod disks;
mod handover;
mod holds;
mod import;
mod inventory;
mod list;
mod marks;
mod mounting;
mod moves;
mod of_cluster;
mod prerequisites;
mod replica;
mod sharing;
mod shipping;
mod snapshots;
mod status;
mod unused;

pub use claim::{Claimant, Members};
pub use contents::SnapshotDisk;
pub use departure::Departure;
pub use handover::DomainNote;
pub use holds::Hold;
pub use import::{DiskImportError, IncomingBlock, IncomingDisk};
pub use inventory::DiskFile;
pub use moves::Move;
pub use of_cluster::{Deviation, Trial};
pub use shipping::Payload;
pub use snapshots::PreparedSnapshot;
pub use status::{PoolSettings, PoolStatus};
pub use unused::{Leftover, UnusedDisk};

use super::{
    Deleted, Merge, Volume, VolumeError, Which,
    dir::{DirPool, create_dir},
    error::at,
    nfs::NfsPool,
    outside::Outside,
    pool::Pool,
    rbd::RbdPool,
    records::{Records, VmRecords},
    tool::{Qemu, Tool},
    work::{Result, on_thread},
    zfs::ZfsPool,
};
use crate::owner::is_inside;
use claim::{Claim, past_of};
use futures::future::{OptionFuture, join_all};
use marks::{Applicant, Past, User};
use status::WatchedPool;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};
use waifud_model::{
    ids::VmId,
    name::PoolName,
    size::ByteSize,
    storage::{NodePools, PoolKind},
};

#[derive(Debug)]
pub struct Pools {
    all: list::List,
    changed: tokio::sync::watch::Sender<()>,
    claimant: Option<Claimant>,
    default: DirPool,
    dir: PathBuf,
    /// Whether the default pool is a plain part of the data directory.
    is_inside: bool,
    records: Records,
    /// It is not among `all`, because it has no room, no id and no status.
    outside: Outside,
    holds: holds::Holds,
    pub(super) fake_ceph: Option<super::fake_ceph::FakeCeph>,
}

/// The disks that a VM uses.
#[derive(Debug, Default)]
struct Located {
    disks: BTreeMap<Which, (PoolName, Volume)>,
    records: VmRecords,
    /// See [`Contents::missing`](super::pool::Contents::missing).
    missing: BTreeMap<Which, PathBuf>,
    /// Why pools could not be read.
    errors: BTreeMap<PoolName, VolumeError>,
    covers: Vec<Merge>,
    chain: usize,
    unsettled: bool,
}

impl Located {
    fn take(&mut self, vm: VmId, which: &Which) -> Result<(PoolName, Volume)> {
        self.disks.remove(which).ok_or_else(|| {
            let error = self.records.made.get(which).and_then(|pool| self.errors.remove(pool));
            error.unwrap_or(VolumeError::NoDisk(which.file(vm)))
        })
    }
}

impl Pools {
    /// Opens the default pool in `dir`, which is beside the directory `images`. A pool is examined when it is used.
    pub fn open(dir: &Path, reserve: Option<ByteSize>) -> Result<Self> {
        Self::open_with(dir, reserve, Arc::new(Qemu))
    }

    pub(super) fn open_with(dir: &Path, reserve: Option<ByteSize>, tool: Arc<dyn Tool>) -> Result<Self> {
        create_dir(dir)?;
        let records = Records::open(dir)?;
        let outside = Outside::new(dir);
        let images = dir.with_file_name("images");
        let is_inside = is_inside(dir);
        let dir = dir.canonicalize().map_err(at("find", dir))?;
        let default = DirPool::new(dir.clone(), images.canonicalize().unwrap_or(images), tool);
        let settings = PoolSettings {
            name: PoolName::default(),
            kind: PoolKind::Dir,
            place: dir.display().to_string(),
            reserve,
            ceph: None,
            source: None,
        };
        let watched = WatchedPool::new(settings, Box::new(default.clone()), records.clone(), None);
        Ok(Self {
            all: list::List::new([(PoolName::default(), watched)].into()),
            changed: Default::default(),
            claimant: None,
            default,
            dir,
            is_inside,
            records,
            outside,
            holds: Default::default(),
            fake_ceph: None,
        })
    }

    /// Adds the named pools and those of the cluster that it had before, and has all pools marked with their owner. `recorded` has the
    /// ids from the node's record, for a machine that has lost its notes or replaces another one.
    pub fn with(mut self, named: &[PoolSettings], claimant: Claimant, recorded: &NodePools) -> Result<Self> {
        let default = self.all[&PoolName::default()].settings.clone();
        // Of two with one name, the later one counts.
        let all = of_cluster::noted(&self.records).into_iter().chain(named.iter().cloned()).chain([default]);
        let all = BTreeMap::from_iter(all.map(|settings| (settings.name.clone(), settings)));
        let names: BTreeSet<_> = all.keys().cloned().collect();
        let all = all.into_iter().map(|(name, settings)| (name, self.watch(settings, &claimant, names.clone())));
        self.all = list::List::new(all.collect());
        self.claimant = Some(claimant);
        for (name, record) in recorded {
            if self.records.pool_id(name)?.is_none() {
                if self.records.read(&past_of(name))?.is_none() {
                    self.records.set_json(&past_of(name), &Past::Inherited)?;
                }
                self.records.set_pool_id(name, &record.id)?;
            }
        }
        Ok(self)
    }

    /// `configured` are the names of all pools of this node.
    fn watch(&self, settings: PoolSettings, claimant: &Claimant, configured: BTreeSet<PoolName>) -> Arc<WatchedPool> {
        let Claimant { cluster, owner, members } = claimant.clone();
        let images = self.default.images().to_owned();
        let pool: Box<dyn Pool> = match (settings.kind, settings.ceph.clone()) {
            _ if settings.name.is_default() => Box::new(self.default.clone()),
            (_, Some(access)) => {
                let pool = RbdPool::new(settings.name.clone(), &settings.place, access, owner.node, images);
                Box::new(if let Some(fake) = self.fake_ceph.clone() { pool.on_fake(fake) } else { pool })
            }
            (PoolKind::Nfs, None) => {
                Box::new(NfsPool::new(PathBuf::from(&settings.place), owner.node, self.default.tool.clone()))
            }
            (PoolKind::Zfs, None) => Box::new(ZfsPool::new(&settings.place, cluster, images)),
            (_, None) => Box::new(DirPool::new(PathBuf::from(&settings.place), images, self.default.tool.clone())),
        };
        let applicant = Applicant {
            me: User::new(settings.name.clone(), owner),
            configured,
            is_directory: settings.kind == PoolKind::Dir,
            is_inside: self.is_inside && settings.name.is_default(),
        };
        let claim = Claim { applicant, members, home: self.dir.clone(), decided: Default::default() };
        WatchedPool::new(settings, pool, self.records.clone(), Some(claim))
    }

    /// Gives the default pool the id that it had on a lost machine, unless it has an id. Returns whether it did. Fails if its
    /// file system is not mounted.
    pub async fn replace_lost(&self, id: &str) -> Result<bool> {
        let is_new = self.default.examine().await?.is_none();
        if is_new {
            self.default.initialise(id).await?;
            self.records.set_pool_id(&PoolName::default(), id)?;
        }
        Ok(is_new)
    }

    pub fn deleted(&self) -> Deleted {
        Deleted::new(&self.dir, Arc::clone(&self.default.share))
    }

    pub async fn statuses(&self) -> Vec<PoolStatus> {
        join_all(self.all.values().map(WatchedPool::status)).await
    }

    /// Without the pools in which this node can have nothing.
    async fn with_statuses(&self) -> Vec<(&Arc<WatchedPool>, PoolStatus)> {
        let all = Vec::from_iter(self.all.values());
        let statuses = join_all(all.iter().copied().map(WatchedPool::status)).await;
        all.into_iter().zip(statuses).filter(|(watched, _)| !watched.is_untouched()).collect()
    }

    /// The pools that have not answered for some seconds. This asks none of them.
    pub fn hanging(&self) -> Vec<PoolStatus> {
        self.all.values().filter_map(|watched| watched.hanging()).collect()
    }

    /// Examines a pool. Fails if it is unavailable.
    pub async fn status(&self, name: &PoolName) -> Result<PoolStatus> {
        self.watched(name)?.status().await.available()
    }

    fn watched(&self, name: &PoolName) -> Result<&Arc<WatchedPool>> {
        self.all.get(name).ok_or_else(|| VolumeError::Unavailable {
            pool: name.clone(),
            why: match name.is_outside() {
                true => "it only stands for the disks that imported VMs came with".to_owned(),
                false => "this node has no such pool; see waifuctl pool list".to_owned(),
            },
        })
    }

    /// The pool of each disk that was created for a VM and is in use, whether or not it can be found now.
    pub async fn places(&self, vm: VmId) -> Result<BTreeMap<Which, PoolName>> {
        on_thread(&self.records, move |records| Ok(records.of(vm)?.made)).await
    }

    /// Checks that a VM's files in these pools can be used.
    pub async fn check(&self, vm: VmId, pools: &BTreeSet<PoolName>) -> Result<()> {
        for pool in pools {
            self.pool(pool).await?.contents(vm).await?;
        }
        Ok(())
    }

    async fn pool(&self, name: &PoolName) -> Result<&dyn Pool> {
        if name.is_outside() {
            return Ok(&self.outside);
        }
        let watched = self.watched(name)?;
        watched.status().await.available().map(|_| &*watched.pool)
    }

    /// The pools that can be used now, and last the disks outside them.
    async fn available(&self) -> Vec<(&PoolName, &dyn Pool)> {
        static OUTSIDE: LazyLock<PoolName> = LazyLock::new(PoolName::outside);
        let all = self.with_statuses().await.into_iter();
        let usable = all
            .filter_map(|(watched, status)| status.available().ok().map(|_| (&watched.settings.name, &*watched.pool)));
        usable.chain([(&*OUTSIDE, &self.outside as &dyn Pool)]).collect()
    }

    /// True if no pool is missing in the result of [`Self::available`].
    fn are_all(&self, available: &[(&PoolName, &dyn Pool)]) -> bool {
        self.all
            .iter()
            .all(|(name, watched)| watched.is_untouched() || available.iter().any(|(other, _)| *other == name))
    }

    /// See [`WatchedPool::admit`].
    async fn admit(&self, pool: &PoolName, vm: VmId) -> Result<()> {
        OptionFuture::from(self.all.get(pool).map(|watched| watched.admit(vm))).await.unwrap_or(Ok(()))
    }

    /// Changes the records of a disk.
    async fn note(
        &self,
        which: &Which,
        change: impl FnOnce(&Records, &Which) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let which = which.clone();
        on_thread(&self.records, move |records| change(records, &which)).await
    }

    async fn note_place(&self, vm: VmId, which: &Which, pool: &PoolName) -> Result<()> {
        let pool = pool.clone();
        self.note(which, move |records, which| records.add(vm, which, &pool)).await
    }

    /// Finds the disks of a VM. Pools that it does not use are not asked, so they cannot delay it.
    async fn locate(&self, vm: VmId) -> Result<Located> {
        // A pool adds the records that are missing when it is first examined.
        join_all(self.all.values().map(WatchedPool::first_status)).await;
        let mut found =
            Located { records: on_thread(&self.records, move |records| records.of(vm)).await?, ..Located::default() };
        let VmRecords { made, kept, moving } = &found.records;
        for name in made.values().cloned().chain([PoolName::default()]).collect::<BTreeSet<_>>() {
            match async { self.pool(&name).await?.contents(vm).await }.await {
                Ok(contents) => {
                    found.chain = found.chain.max(contents.chain);
                    found.unsettled |= contents.unsettled;
                    found.missing.extend(contents.missing);
                    let is_used =
                        |which: &Which| !kept.contains(which) && made.get(which).is_none_or(|pool| *pool == name);
                    let used = contents.disks.into_iter().filter(|(which, _)| is_used(which));
                    found.disks.extend(used.map(|(which, volume)| (which, (name.clone(), volume))));
                }
                Err(error) => drop(found.errors.insert(name, error)),
            }
        }
        found.unsettled |= !moving.is_empty();
        // The records may be older than a move.
        for (which, pool) in made {
            if !found.disks.contains_key(which)
                && !found.errors.contains_key(pool)
                && !moving.contains_key(which)
                && let Some(place) = self.search(vm, which).await?
            {
                self.note_place(vm, which, &place.0).await?;
                found.disks.insert(which.clone(), place);
            }
        }
        self.find_covers(vm, &mut found).await?;
        found.unsettled |= !found.covers.is_empty();
        Ok(found)
    }

    /// Looks for a disk in all available pools.
    async fn search(&self, vm: VmId, which: &Which) -> Result<Option<(PoolName, Volume)>> {
        for (name, pool) in self.available().await {
            if let Some(volume) = pool.contents(vm).await?.disks.remove(which) {
                return Ok(Some((name.clone(), volume)));
            }
        }
        Ok(None)
    }
}
