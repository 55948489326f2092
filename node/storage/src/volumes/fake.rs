//! Disks that exist only in memory, for simulations and the tests of whoever uses [`Volumes`]. Follows the same rules as
//! the real ones; [`Faults`] says when it does not.

use super::{DataVolume, Disks, NewDisk, Volume, VolumeError, Volumes, names::Which};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use waifud_model::{ids::VmId, size::ByteSize, template::ImageFormat, vm::Vm};
use waifud_tasks::faults::Faults;

/// The operations that can be made to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeOp {
    Ensure,
    Disks,
    Missing,
    Find,
    RemoveOldLives,
    EnsureData,
    FindData,
    RemoveData,
    KeepData,
    WriteSeed,
    SetAside,
    TakeBack,
    Remove,
    List,
}

type Made = (Option<PathBuf>, ByteSize);

#[derive(Debug, Default)]
pub struct FakeVolumes {
    disks: Mutex<BTreeMap<(VmId, Which), Made>>,
    /// The disks that were made and not removed, and whether they are kept although no VM uses them.
    records: Mutex<BTreeMap<(VmId, Which), bool>>,
    /// The disks of deleted VMs, and whether they are kept although their VM did not use them.
    deleted: Mutex<BTreeMap<(VmId, Which), (Made, bool)>>,
    pub faults: Faults<VolumeOp>,
}

/// Disks that were taken away from a [`FakeVolumes`].
#[derive(Debug)]
pub struct LostDisks(BTreeMap<(VmId, Which), Made>);

fn volume(vm: VmId, which: &Which) -> Volume {
    Volume::local(PathBuf::from("/fake/volumes").join(which.file(vm)), ImageFormat::Qcow2, false)
}

impl FakeVolumes {
    async fn meet(&self, operation: VolumeOp) -> Result<(), VolumeError> {
        let refuse = |source| VolumeError::Io { doing: "use", path: PathBuf::from("/fake/volumes"), source };
        self.faults.meet(operation).await.map_err(refuse)
    }

    /// The size of the root disk of its last life, if one is there.
    pub fn size(&self, vm: VmId) -> Option<ByteSize> {
        let disks = self.disks.lock();
        let mut roots = disks.iter().filter(|((whose, which), _)| *whose == vm && matches!(which, Which::Root(_)));
        roots.next_back().map(|(_, (_, size))| *size)
    }

    pub fn has(&self, vm: VmId) -> bool {
        self.disks.lock().keys().any(|(whose, _)| *whose == vm)
    }

    /// The disks of a VM are not here for now, as when their file system is not mounted. Gives them, for [`Self::put_back`].
    pub fn lose(&self, vm: VmId) -> LostDisks {
        let mut disks = self.disks.lock();
        let lost = disks.extract_if(.., |(whose, _), _| *whose == vm).collect();
        LostDisks(lost)
    }

    /// The node has lost its records of disks, as when it is put back to an older copy of itself.
    pub fn forget_records(&self) {
        self.records.lock().clear();
    }

    /// They are here again.
    pub fn put_back(&self, lost: LostDisks) {
        self.disks.lock().extend(lost.0);
    }

    /// The size of the disk in that place, if one is there.
    pub fn size_at(&self, path: &Path) -> Option<ByteSize> {
        let disks = self.disks.lock();
        disks.iter().find(|((vm, which), _)| volume(*vm, which).path == path).map(|(_, (_, size))| *size)
    }

    /// A guest's disk grew while the guest had it open.
    pub fn grow(&self, path: &Path, size: ByteSize) {
        for ((vm, which), (_, have)) in self.disks.lock().iter_mut() {
            if volume(*vm, which).path == path {
                *have = size.max(*have);
            }
        }
    }

    fn ensure_one(&self, vm: VmId, which: Which, base: Option<&Path>, size: ByteSize) -> Result<Volume, VolumeError> {
        let made = volume(vm, &which);
        let mut disks = self.disks.lock();
        let mut records = self.records.lock();
        if let (Which::Root(new), false) = (&which, disks.contains_key(&(vm, which.clone()))) {
            for ((whose, old), is_kept) in records.iter_mut() {
                let is_older = matches!(old, Which::Root(old) if old < new);
                *is_kept |= *whose == vm && is_older && !disks.contains_key(&(vm, old.clone()));
            }
        }
        records.insert((vm, which.clone()), false);
        let (have_base, have) = disks.entry((vm, which)).or_insert_with(|| (base.map(Path::to_owned), size));
        if have_base.as_deref().zip(base).is_some_and(|(have, wanted)| have != wanted) {
            let (have, wanted) = (have_base.clone(), base.map(Path::to_owned));
            return Err(VolumeError::OtherBase { vm, have, wanted });
        }
        if *have > size {
            return Err(VolumeError::Shrink { vm, have: *have, wanted: size });
        }
        *have = size;
        Ok(made)
    }

    fn is_kept(&self, vm: VmId, which: &Which) -> bool {
        self.records.lock().get(&(vm, which.clone())).is_some_and(|is_kept| *is_kept)
    }

    fn find_one(&self, vm: VmId, which: Which) -> Option<Volume> {
        let found = volume(vm, &which);
        self.disks.lock().contains_key(&(vm, which)).then_some(found)
    }
}

#[async_trait]
impl Volumes for FakeVolumes {
    async fn ensure(
        &self,
        vm: VmId,
        life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
        _: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.meet(VolumeOp::Ensure).await?;
        if let Some((base, ImageFormat::Iso)) = base {
            return Err(VolumeError::NotABase { vm, base: base.to_owned() });
        }
        self.ensure_one(vm, Which::Root(life), base.map(|(path, _)| path), size)
    }

    async fn find(&self, vm: VmId, life: u32) -> Result<Option<Volume>, VolumeError> {
        self.meet(VolumeOp::Find).await?;
        Ok(self.find_one(vm, Which::Root(life)))
    }

    async fn disks(&self, vm: VmId) -> Result<Disks, VolumeError> {
        self.meet(VolumeOp::Disks).await?;
        let disks = self.disks.lock();
        let here = disks.keys().filter(|(whose, which)| *whose == vm && !self.is_kept(vm, which));
        Ok(here.map(|(_, which)| (which.clone(), volume(vm, which).path)).collect())
    }

    async fn missing(&self, vm: VmId) -> Result<Disks, VolumeError> {
        self.meet(VolumeOp::Missing).await?;
        let (disks, records) = (self.disks.lock(), self.records.lock());
        let missing = records.iter().filter(|(key, is_kept)| key.0 == vm && !**is_kept && !disks.contains_key(key));
        Ok(missing.map(|((_, which), _)| (which.clone(), volume(vm, which).path)).collect())
    }

    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<(), VolumeError> {
        self.meet(VolumeOp::RemoveOldLives).await?;
        let old = |which: &Which| matches!(which, Which::Root(life) if *life < keep) && !self.is_kept(vm, which);
        let removed =
            self.disks.lock().extract_if(.., |(whose, which), _| *whose == vm && old(which)).collect::<Vec<_>>();
        for (disk, _) in removed {
            self.records.lock().remove(&disk);
        }
        Ok(())
    }

    async fn ensure_data(
        &self,
        vm: VmId,
        disk: &DataVolume,
        size: ByteSize,
        _: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.meet(VolumeOp::EnsureData).await?;
        self.ensure_one(vm, Which::Data(disk.clone()), None, size)
    }

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>, VolumeError> {
        self.meet(VolumeOp::FindData).await?;
        Ok(self.find_one(vm, Which::Data(disk.clone())))
    }

    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.meet(VolumeOp::RemoveData).await?;
        let key = (vm, Which::Data(disk.clone()));
        self.disks.lock().remove(&key);
        self.records.lock().remove(&key);
        Ok(())
    }

    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.meet(VolumeOp::KeepData).await?;
        self.records.lock().insert((vm, Which::Data(disk.clone())), true);
        Ok(())
    }

    async fn write_seed(&self, vm: VmId, _: Vec<u8>) -> Result<PathBuf, VolumeError> {
        self.meet(VolumeOp::WriteSeed).await?;
        Ok(PathBuf::from(format!("/fake/volumes/{vm}.seed")))
    }

    async fn set_aside(&self, vm: VmId, _: Option<&Vm>) -> Result<(), VolumeError> {
        self.meet(VolumeOp::SetAside).await?;
        let (mut disks, mut records) = (self.disks.lock(), self.records.lock());
        let gone = disks.extract_if(.., |(whose, _), _| *whose == vm);
        self.deleted.lock().extend(gone.map(|(disk, made)| {
            let is_kept = records.get(&disk).copied().unwrap_or(false);
            (disk, (made, is_kept))
        }));
        records.retain(|(whose, _), _| *whose != vm);
        Ok(())
    }

    async fn take_back(&self, vm: VmId) -> Result<(), VolumeError> {
        self.meet(VolumeOp::TakeBack).await?;
        let back: Vec<_> = self.deleted.lock().extract_if(.., |(whose, _), _| *whose == vm).collect();
        for (disk, (made, is_kept)) in back {
            self.records.lock().insert(disk.clone(), is_kept);
            self.disks.lock().insert(disk, made);
        }
        Ok(())
    }

    async fn remove(&self, vm: VmId) -> Result<(), VolumeError> {
        self.meet(VolumeOp::Remove).await?;
        self.disks.lock().retain(|(whose, _), _| *whose != vm);
        self.records.lock().retain(|(whose, _), _| *whose != vm);
        Ok(())
    }

    async fn list(&self) -> Result<Vec<VmId>, VolumeError> {
        self.meet(VolumeOp::List).await?;
        let disks = self.disks.lock();
        let mut all: Vec<_> = disks.keys().filter(|(vm, which)| !self.is_kept(*vm, which)).map(|(vm, _)| *vm).collect();
        all.dedup();
        Ok(all)
    }
}
