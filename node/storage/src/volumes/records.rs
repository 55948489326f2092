//! What a node notes about its disks outside their pools. So it can tell a missing disk from one that never existed, even if
//! the pool is not mounted and libvirt has lost its definitions. That needs a sync of each disk before its note, although syncs are
//! most of what a new VM costs.
//!
//! ```text
//!   <disk>                 the disk was created and not deleted; contains its pool, or nothing for the default one
//!   <disk>.kept            no VM uses the disk; may contain the VM that moved away from it, and when a user removed it
//!   <disk>.moving          two pools; the copy in the one that <disk> does not name is incomplete or outdated
//!   <pool>.pool            the id of a pool
//!   cluster-pools.json     the pools of the cluster that this node has opened
//!   <pool>.claim           what this data directory has had to do with a pool
//!   <pool>.share-<node>    this node's VMs in a directory that others use too
//!   <vm>.<snapshot>.uefi   the UEFI variables of a snapshot
//!   <disk>.uefi            those for a root disk that has not been started yet, or whose VM was deleted
//!   <vm>.taking-<pool>     a failover is taking the VM's disks in a shared pool, and these notes do not show that yet
//!   <vm>.original.xml, …   see `DomainNote`
//! ```

use super::{
    DomainNote, PoolSettings, Which,
    error::at,
    work::{Result, crash_point, names_in, unlink},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{
    ids::{SnapshotId, VmId},
    name::PoolName,
    side_files,
};

const KEPT: &str = ".kept";
/// In a note [`KEPT`], the run time follows this. Versions before 0.5 ignore it, and keep the disk without a limit.
const REMOVED: &str = "removed=";
const MOVING: &str = ".moving";
const POOL: &str = ".pool";
const CLUSTER_POOLS: &str = "cluster-pools.json";
const UEFI: &str = ".uefi";

#[derive(Debug, Clone)]
pub(super) struct Records(PathBuf);

/// Tells where a VM's disks are without asking any pool, so also while one hangs.
#[derive(Debug, Clone)]
pub struct DiskPlaces(Records);

impl DiskPlaces {
    #[must_use]
    pub fn beside(default_pool: &Path) -> Self {
        Self(Records::beside(default_pool))
    }

    /// The pools other than the default one that have a disk of this VM, or get one. It blocks.
    pub fn named_pools(&self, vm: VmId) -> Result<BTreeSet<PoolName>> {
        let VmRecords { made, moving, .. } = self.0.of(vm)?;
        Ok(made.into_values().chain(moving.into_values().flatten()).filter(|pool| !pool.is_default()).collect())
    }
}

#[derive(Debug, Default)]
pub(super) struct VmRecords {
    pub(super) made: BTreeMap<Which, PoolName>,
    pub(super) kept: BTreeSet<Which>,
    pub(super) moving: BTreeMap<Which, Vec<PoolName>>,
}

/// What is known of a disk that no VM uses.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Kept {
    pub(super) left_by: Option<VmId>,
    pub(super) removed_at: Option<u64>,
}

impl Records {
    /// The directory is beside the default pool, which may be a mount point or a link.
    pub(super) fn beside(default_pool: &Path) -> Self {
        Self(default_pool.with_added_extension("made"))
    }

    pub(super) fn open(default_pool: &Path) -> Result<Self> {
        let Self(dir) = Self::beside(default_pool);
        std::fs::create_dir_all(&dir).map_err(at("create", &dir))?;
        Ok(Self(dir))
    }

    pub(super) fn of(&self, vm: VmId) -> Result<VmRecords> {
        let mut found = VmRecords::default();
        for name in self.names(vm)? {
            let disk = |end| Some(Which::of_file(name.strip_suffix(end)?)?.1);
            found.kept.extend(disk(KEPT));
            if let Some(which) = disk("") {
                found.made.extend(self.pool(vm, &which)?.map(|pool| (which, pool)));
            } else if let Some(which) = disk(MOVING) {
                found.moving.extend(self.pools(&name)?.map(|pools| (which, pools)));
            }
        }
        found.made.retain(|which, _| !found.kept.contains(which));
        Ok(found)
    }

    /// The pool of a disk that is in use.
    pub(super) fn pool(&self, vm: VmId, which: &Which) -> Result<Option<PoolName>> {
        Ok(self.pools(&which.file(vm))?.map(|mut pools| pools.pop().unwrap_or_default()))
    }

    pub(super) fn is_kept(&self, vm: VmId, which: &Which) -> bool {
        self.0.join(which.file(vm) + KEPT).exists()
    }

    /// The note of a kept disk. If it is unreadable, the disk has no description and never expires.
    pub(super) fn kept(&self, vm: VmId, which: &Which) -> Kept {
        let note = std::fs::read_to_string(self.0.join(which.file(vm) + KEPT)).unwrap_or_default();
        Kept {
            left_by: note.split(' ').find_map(|word| word.parse().ok()),
            removed_at: note.split(' ').find_map(|word| word.strip_prefix(REMOVED)?.parse().ok()),
        }
    }

    /// Notes that a disk is in use, in this pool.
    pub(super) fn add(&self, vm: VmId, which: &Which, pool: &PoolName) -> Result<()> {
        if self.pool(vm, which)?.as_ref() != Some(pool) {
            crash_point(vm)?;
            // An empty file needs no space.
            self.write(&which.file(vm), if pool.is_default() { b"" } else { pool.as_str().as_bytes() })?;
        }
        unlink(&self.0, &(which.file(vm) + KEPT))
    }

    /// The same, unless there is a record of the disk.
    pub(super) fn add_unknown(&self, vm: VmId, which: &Which, pool: &PoolName) -> Result<()> {
        if self.is_kept(vm, which) || self.pool(vm, which)?.is_some() { Ok(()) } else { self.add(vm, which, pool) }
    }

    pub(super) fn keep(&self, vm: VmId, which: &Which, Kept { left_by, removed_at }: Kept) -> Result<()> {
        let words = [left_by.map(|by| by.to_string()), removed_at.map(|at| format!("{REMOVED}{at}"))];
        self.write(&(which.file(vm) + KEPT), Vec::from_iter(words.into_iter().flatten()).join(" ").as_bytes())?;
        unlink(&self.0, &which.file(vm))
    }

    pub(super) fn forget(&self, vm: VmId, which: &Which) -> Result<()> {
        crash_point(vm)?;
        unlink(&self.0, &(which.file(vm) + UEFI))?;
        self.forget_place(vm, which)
    }

    /// The same, but its UEFI variables stay.
    pub(super) fn forget_place(&self, vm: VmId, which: &Which) -> Result<()> {
        crash_point(vm)?;
        [MOVING, "", KEPT].into_iter().try_for_each(|end| unlink(&self.0, &(which.file(vm) + end)))
    }

    /// Forgets that these VMs have disks in a pool.
    pub(super) fn forget_places_in(&self, pool: &PoolName, is_meant: impl Fn(VmId) -> bool) -> Result<()> {
        for (vm, which) in names_in(&self.0)?.iter().filter_map(|name| Which::of_file(name)) {
            if is_meant(vm) && self.pool(vm, &which)?.as_ref() == Some(pool) {
                self.forget_place(vm, &which)?;
            }
        }
        Ok(())
    }

    /// For each disk that a user has removed and that is still kept, the run time of its removal.
    pub(super) fn removals(&self) -> Result<Vec<(u64, Option<VmId>)>> {
        let names = names_in(&self.0)?;
        let kept = names.iter().filter_map(|name| Which::of_file(name.strip_suffix(KEPT)?));
        let kept = kept.map(|(vm, which)| self.kept(vm, &which));
        Ok(kept.filter_map(|kept| Some((kept.removed_at?, kept.left_by))).collect())
    }

    pub(super) fn with_kept_disks(&self) -> Result<Vec<VmId>> {
        Ok(names_in(&self.0)?.iter().filter_map(|name| Some(Which::of_file(name.strip_suffix(KEPT)?)?.0)).collect())
    }

    pub(super) fn forget_all(&self, vm: VmId) -> Result<()> {
        let mut names = self.names(vm)?;
        // Without this note, what is left of the others would begin the release again.
        names.sort_by_key(|name| name.ends_with(DomainNote::Released.ending()));
        names.iter().try_for_each(|name| unlink(&self.0, name))
    }

    pub(super) fn set_moving(&self, vm: VmId, which: &Which, pools: Option<[PoolName; 2]>) -> Result<()> {
        crash_point(vm)?;
        self.set(&(which.file(vm) + MOVING), pools.map(|[from, to]| format!("{from} {to}").into_bytes()))
    }

    pub(super) fn pool_id(&self, pool: &PoolName) -> Result<Option<String>> {
        Ok(self.read(&format!("{pool}{POOL}"))?.map(|id| String::from_utf8_lossy(&id).into_owned()))
    }

    pub(super) fn pool_id_file(&self, pool: &PoolName) -> PathBuf {
        self.0.join(format!("{pool}{POOL}"))
    }

    pub(super) fn set_pool_id(&self, pool: &PoolName, id: &str) -> Result<()> {
        self.write(&format!("{pool}{POOL}"), id.as_bytes())
    }

    pub(super) fn forget_pool_id(&self, pool: &PoolName) -> Result<()> {
        unlink(&self.0, &format!("{pool}{POOL}"))
    }

    pub(super) fn cluster_pools(&self) -> PathBuf {
        self.0.join(CLUSTER_POOLS)
    }

    pub(super) fn set_cluster_pools(&self, pools: &[PoolSettings]) -> Result<()> {
        self.set_json(CLUSTER_POOLS, &pools)
    }

    pub(super) fn variables(&self, owner: impl Display) -> Result<Option<Vec<u8>>> {
        self.read(&format!("{owner}{UEFI}"))
    }

    /// The snapshots of a VM in all pools, because each has its UEFI variables here, even if they are empty.
    pub(super) fn snapshots(&self, vm: VmId) -> Result<Vec<SnapshotId>> {
        Ok(self.names(vm)?.iter().filter_map(|name| name.strip_suffix(UEFI)?.split_once('.')?.1.parse().ok()).collect())
    }

    pub(super) fn set_variables(&self, owner: impl Display, variables: Option<Vec<u8>>) -> Result<()> {
        self.set(&format!("{owner}{UEFI}"), variables)
    }

    fn names(&self, vm: VmId) -> Result<Vec<String>> {
        let vm = vm.to_string();
        Ok(names_in(&self.0)?.into_iter().filter(|name| name.starts_with(&vm)).collect())
    }

    fn pools(&self, name: &str) -> Result<Option<Vec<PoolName>>> {
        let parse = |text: Vec<u8>| String::from_utf8_lossy(&text).split_whitespace().map(str::parse).collect();
        let pools: Option<std::result::Result<_, _>> = self.read(name)?.map(parse);
        pools.transpose().map_err(|error| at("read", &self.0.join(name))(std::io::Error::other(error)))
    }

    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        side_files::POOL_CLAIM.read_json(&self.0.join(name)).map_err(at("read", &self.0))
    }

    pub(super) fn set_json(&self, name: &str, content: &impl Serialize) -> Result<()> {
        self.write(name, serde_json::json!(content).to_string().as_bytes())
    }

    pub(super) fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        files::read(&self.0.join(name)).map_err(at("read", &self.0))
    }

    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        files::replace(&self.0.join(name), content).map_err(at("write", &self.0))
    }

    pub(super) fn set(&self, name: &str, content: Option<Vec<u8>>) -> Result<()> {
        content.map_or_else(|| unlink(&self.0, name), |content| self.write(name, &content))
    }
}
