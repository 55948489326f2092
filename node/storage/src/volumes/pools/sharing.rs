//! Hands the disks of a VM from one node to another in the pools that they share, which are those on Ceph and NFS.

use super::{Pools, snapshots::variables_of};
use crate::volumes::{
    CephAccess, Danger, MissingRight, VolumeError, Which,
    fence::{Fence, FenceStatus, ImageOwnership, WHOLE},
    pool::{Area, Pool},
    rbd::RbdPool,
    work::{Result, on_thread},
};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use waifud_model::{
    failover::FenceRights,
    ids::{NodeId, TaskId, VmId},
    name::PoolName,
    storage::DiskSet,
    vm::Vm,
};

/// The note with the UEFI variables of the guest. Those of a snapshot have its id.
const VARIABLES: &str = "variables";
/// Ceph denies a right at once, and takes a second or more to use one.
const TRIED_WITHIN: Duration = Duration::from_secs(5);

fn pools_of(vm: &Vm) -> BTreeSet<PoolName> {
    vm.spec.disks().map(|(pool, _)| pool.clone()).collect()
}

impl Pools {
    fn all_shared(&self) -> impl Iterator<Item = (&PoolName, &dyn Fence)> {
        self.all.iter().filter_map(|(name, watched)| Some((name, watched.pool.shared()?)))
    }

    pub fn has_shared(&self) -> bool {
        self.all_shared().next().is_some()
    }

    fn ceph(&self, name: &PoolName) -> Option<&RbdPool> {
        self.all.get(name)?.pool.ceph()
    }

    pub fn is_shared(&self, pool: &PoolName) -> bool {
        self.all.get(pool).is_some_and(|watched| watched.pool.shared().is_some())
    }

    /// The shared pool that has the disk with this path.
    pub fn shared_with(&self, path: &Path) -> Option<&PoolName> {
        self.all_shared().find(|(_, pool)| pool.has_path(path)).map(|(name, _)| name)
    }

    /// The logins that the hypervisor needs.
    pub fn ceph_accesses(&self) -> BTreeSet<CephAccess> {
        self.all.values().filter_map(|watched| watched.settings.ceph.clone()).collect()
    }

    /// When one of the shared pools of a VM last answered.
    pub fn heard(&self, vm: &Vm) -> Option<Instant> {
        self.all_shared().filter(|(name, _)| pools_of(vm).contains(*name)).filter_map(|(_, pool)| pool.heard()).max()
    }

    /// The VMs of this node whose disks another one has taken over. Asks no server.
    pub fn lost(&self) -> Vec<VmId> {
        self.all_shared().flat_map(|(_, pool)| pool.lost()).collect()
    }

    /// All that VMs have in the shared pools, each with its node. Asks no server.
    pub fn holders(&self) -> Vec<(String, NodeId)> {
        self.all_shared().flat_map(|(_, pool)| pool.holders()).collect()
    }

    /// The shared pools among these. Fails if one is unavailable.
    async fn shared_among<'a>(
        &self,
        names: impl IntoIterator<Item = &'a PoolName>,
    ) -> Result<Vec<(PoolName, &dyn Fence)>> {
        let names: BTreeSet<_> = names.into_iter().filter(|name| self.is_shared(name)).cloned().collect();
        let mut found = Vec::new();
        for name in names {
            found.extend(self.pool(&name).await?.shared().map(|pool| (name, pool)));
        }
        Ok(found)
    }

    /// The shared pools in which a VM has or should have disks. Fails if one is unavailable.
    async fn shared_of(&self, vm: &Vm) -> Result<Vec<(PoolName, &dyn Fence)>> {
        if !self.has_shared() {
            return Ok(Vec::new());
        }
        let mut names = pools_of(vm);
        names.extend(self.places(vm.id).await?.into_values());
        self.shared_among(&names).await
    }

    /// None if the VM has no disks in shared pools.
    pub async fn image_ownership(&self, vm: &Vm) -> Result<Option<ImageOwnership>> {
        let (disks, mut worst) = (Which::of(&DiskSet::of(vm)), None);
        for (_, pool) in self.shared_of(vm).await? {
            worst = worst.max(Some(pool.image_ownership(vm.id, vm.moves.epoch, &disks).await?));
        }
        Ok(worst)
    }

    /// Takes what a failover has given to this node. If that includes disks, the VM's guest here must be off.
    pub async fn take_from_others(&self, vm: &Vm) -> Result<()> {
        let (id, epoch) = (vm.id, vm.moves.epoch);
        if epoch == 0 {
            return Ok(());
        }
        let used = self.shared_of(vm).await?;
        for (name, pool) in self.available().await {
            let Some(fence) = pool.shared() else { continue };
            let is_used = used.iter().any(|(other, _)| other == name);
            let note = format!("{id}.taking-{name}");
            let (begun, ended) = (note.clone(), note.clone());
            if fence.has_older(id, epoch, is_used).await? {
                on_thread(&self.records, move |records| records.write(&begun, b"")).await?;
                fence.take(id, epoch).await?;
            }
            if on_thread(&self.records, move |records| records.read(&note)).await?.is_some() {
                self.learn(vm, name, (pool, fence), is_used).await?;
                on_thread(&self.records, move |records| records.set(&ended, None)).await?;
            }
        }
        Ok(())
    }

    /// Replaces what this node has noted of a VM in a pool with what is there.
    async fn learn(
        &self,
        vm: &Vm,
        name: &PoolName,
        (pool, fence): (&dyn Pool, &dyn Fence),
        has_disks: bool,
    ) -> Result<()> {
        let (id, contents) = (vm.id, pool.contents(vm.id).await?);
        let mut notes: BTreeMap<_, _> = fence.notes(id).await?.into_iter().collect();
        for snapshot in &contents.snapshots {
            let (owner, variables) = (variables_of(id, snapshot.id), notes.remove(&snapshot.id.to_string()));
            on_thread(&self.records, move |records| records.set_variables(owner, Some(variables.unwrap_or_default())))
                .await?;
        }
        for (which, _) in self.places(id).await?.iter().filter(|(_, place)| *place == name) {
            self.note(which, move |records, which| records.forget_place(id, which)).await?;
        }
        for which in contents.disks.keys().filter(|_| has_disks) {
            self.note_place(id, which, name).await?;
        }
        match notes.remove(VARIABLES).filter(|_| vm.spec.hardware.pool == *name) {
            Some(variables) => self.keep_variables(id, vm.disk_life, variables).await,
            None => Ok(()),
        }
    }

    /// Tells the other nodes whether they could start a VM from its shared pools. This must have succeeded before the VM
    /// gets a disk elsewhere.
    pub async fn share_state(&self, vm: &Vm) -> Result<()> {
        let id = vm.id;
        let records = on_thread(&self.records, move |records| records.of(id)).await?;
        let is_there = |(which, pool, _): &(Which, PoolName, _)| {
            self.is_shared(pool) && records.made.get(which).is_none_or(|place| place == pool)
        };
        let is_whole = Which::all(&DiskSet::of(vm)).iter().all(is_there) && records.moving.is_empty();
        for (_, pool) in self.shared_of(vm).await? {
            pool.set_note(id, WHOLE, is_whole.then_some(&[])).await?;
        }
        Ok(())
    }

    /// Called before a disk is copied between pools: until that is done, no other node knows which copy counts.
    pub(super) async fn begin_copy(&self, vm: VmId, to: &PoolName) -> Result<()> {
        for (_, pool) in self.shared_among(self.places(vm).await?.values().chain([to])).await? {
            pool.set_note(vm, WHOLE, None).await?;
        }
        Ok(())
    }

    /// Keeps the UEFI variables of a guest beside its root disk, if that is in a shared pool.
    pub async fn share_variables(&self, vm: &Vm, variables: &[u8]) -> Result<()> {
        for (_, pool) in self.shared_among([&vm.spec.hardware.pool]).await? {
            pool.set_note(vm.id, VARIABLES, Some(variables)).await?;
        }
        Ok(())
    }

    /// Shuts out all clients that may still write to a VM's shared disks. Its guest here must be off. The next one must start
    /// paused, and run only after [`Self::register`].
    pub async fn fence(&self, vm: &Vm) -> Result<()> {
        for (_, pool) in self.shared_of(vm).await? {
            pool.fence(vm.id).await?;
        }
        Ok(())
    }

    /// Lets a later failover shut out the guest that has these disks open. After [`VolumeError::HeldElsewhere`], one has begun.
    pub async fn register(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        for (_, pool) in self.all_shared() {
            pool.register(vm, open).await?;
        }
        Ok(())
    }

    /// Renews the fence against the guests that failovers have replaced. Returns whether it had been lifted.
    pub async fn block_again(&self, vm: &Vm) -> Result<bool> {
        let mut was_lifted = false;
        for pool in
            self.shared_of(vm).await?.iter().filter(|_| vm.moves.epoch > 0).filter_map(|(name, _)| self.ceph(name))
        {
            was_lifted |= pool.block_again(vm.id, vm.moves.epoch).await?;
        }
        Ok(was_lifted)
    }

    /// Which right Ceph denies this node in one of these pools, and the remedy. None if Ceph does not answer soon.
    pub async fn missing_right(
        &self,
        is_meant: impl Fn(&PoolName) -> bool,
        rights: FenceRights,
    ) -> Option<MissingRight> {
        let attempt = async |(name, pool): (&PoolName, &RbdPool)| {
            self.status(name).await.ok()?;
            timeout(TRIED_WITHIN, pool.missing_right(rights)).await.ok()?
        };
        let attempts: Vec<_> = self
            .all
            .keys()
            .filter(|name| is_meant(name))
            .filter_map(|name| Some((name, self.ceph(name)?)))
            .map(attempt)
            .collect();
        join_all(attempts).await.into_iter().flatten().next()
    }

    /// Why the Ceph of a pool could not spare a host now, or does not say.
    pub async fn ceph_weakness(&self) -> Option<String> {
        let ask = async |name: &PoolName| {
            let why = self.ceph(name)?.weakness().await.unwrap_or_else(|error| Some(error.to_string()))?;
            Some(format!("the Ceph of the pool {name} is not healthy: {why}"))
        };
        join_all(self.all.keys().map(ask)).await.into_iter().flatten().next()
    }

    /// The first of a VM's disks on Ceph that is in danger. `open` are those that its guest has open.
    pub async fn danger(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<Option<(Which, Danger)>> {
        for (which, name) in self.places(vm).await? {
            let Some(pool) = self.ceph(&name) else { continue };
            self.status(&name).await?;
            if let Some(danger) = pool.danger(vm, &which, open).await? {
                return Ok(Some((which, danger)));
            }
        }
        Ok(None)
    }

    /// What a failover of another node's VM to this one would find. Once it `is_decided`, this may cost the old guest its locks.
    pub async fn fence_status(&self, vm: &Vm, is_decided: bool) -> Result<FenceStatus> {
        let mut found = FenceStatus { is_whole: true, ..FenceStatus::default() };
        for name in pools_of(vm) {
            let pool = self.pool(&name).await?.shared();
            let pool = pool
                .ok_or_else(|| VolumeError::Unavailable { pool: name, why: "it is not on Ceph or NFS".to_owned() })?;
            let here = pool.inspect(vm.id, is_decided).await?;
            found.epoch = found.epoch.max(here.epoch);
            found.watchers.extend(here.watchers);
            found.is_locked |= here.is_locked;
            found.is_whole &= here.is_whole;
        }
        Ok(found)
    }

    /// Gives all that a VM has in these pools to the target of its move.
    pub async fn lend(&self, vm: &Vm, pools: &BTreeSet<PoolName>, to: NodeId, id: TaskId) -> Result<()> {
        self.expect(vm);
        for (_, pool) in self.shared_among(pools).await? {
            pool.lend(vm.id, to, id).await?;
        }
        Ok(())
    }

    /// Takes that back after the move was undone.
    pub async fn reclaim(&self, vm: VmId, pools: &BTreeSet<PoolName>, id: TaskId) -> Result<()> {
        for (_, pool) in self.shared_among(pools).await? {
            pool.reclaim(vm, id).await?;
        }
        Ok(())
    }

    /// Lets the inventory notice that another node has taken a VM's images back.
    pub async fn notice_reclaim(&self, vm: VmId) -> Result<()> {
        for (_, pool) in self.available().await {
            if let Some(fence) = pool.shared()
                && pool.inventory(Area::Live).await?.iter().any(|item| item.vm == vm)
            {
                fence.look_again().await?;
            }
        }
        Ok(())
    }

    /// Spares the target of a move from shutting out this node's guest, which has ended.
    pub async fn sign_off(&self, vm: VmId, pools: &BTreeSet<PoolName>) -> Result<()> {
        for pool in self.shared_among(pools).await?.iter().filter_map(|(name, _)| self.ceph(name)) {
            pool.sign_off(vm).await?;
        }
        Ok(())
    }

    /// For the target of a move, which may create disks of the VM.
    pub fn expect(&self, vm: &Vm) {
        self.all_shared().for_each(|(_, pool)| pool.expect(vm.id, vm.moves.epoch));
    }

    /// Forgets the shared disks of a VM that is on another node now. Changes nothing in those pools.
    pub async fn forget_shared(&self, vm: VmId) -> Result<()> {
        self.all_shared().for_each(|(_, pool)| pool.forget(vm));
        let places = self.places(vm).await?;
        if places.is_empty() || !places.values().all(|pool| self.is_shared(pool)) {
            return Ok(());
        }
        self.remove_seed(vm).await?;
        for which in places.keys() {
            self.note(which, move |records, which| records.forget(vm, which)).await?;
        }
        Ok(())
    }

    /// Makes the inventory show the space that a VM takes now.
    pub(super) async fn measure(&self, vm: VmId) -> Result<()> {
        for pool in self.available().await.into_iter().filter_map(|(_, pool)| pool.ceph()) {
            pool.measure(vm).await?;
        }
        Ok(())
    }
}
