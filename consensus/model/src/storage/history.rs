//! What a VM's record remembers of earlier disks.

use super::Schedule;
use crate::{
    backup::BackupSchedule,
    forward::Forward,
    hardware::{CardMacs, DataDisk, Firmware},
    host::DeviceSource,
    ids::{Generation, NodeId, SnapshotId, VmId},
    labels::Labels,
    name::{DeviceName, DiskName, Names, PoolName, VmName},
    size::ByteSize,
    vm::{ImageRef, Mac, Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many replacements of its disks a VM remembers for an owner that has not carried them out yet.
const REPLACED_MAX: usize = 8;
/// How many detached disks a VM remembers. Earlier ones are kept too, but only as long as the VM.
const DETACHED_MAX: usize = 64;

/// The disks of a VM at one moment, and the settings that belong to their content. A snapshot brings all of it back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSet {
    /// See [`Vm::instance`].
    pub instance: u32,
    /// See [`Vm::disk_life`].
    pub disk_life: u32,
    /// The template version of the root disk.
    pub image: ImageRef,
    pub firmware: Firmware,
    pub root: ByteSize,
    pub pool: PoolName,
    pub data: Vec<DataDisk>,
    /// The pools of those that are not in the default one.
    pub data_pools: BTreeMap<DiskName, PoolName>,
    /// The generation of the data disks that a restore has created. All others were added by a user.
    pub restored: Option<Generation>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secure_boot: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tpm: bool,
}

impl DiskSet {
    pub fn of(vm: &Vm) -> Self {
        let hardware = &vm.spec.hardware;
        Self {
            instance: vm.instance,
            disk_life: vm.disk_life,
            image: vm.spec.image.clone(),
            firmware: hardware.firmware,
            root: vm.spec.disk,
            pool: hardware.pool.clone(),
            data: hardware.disks.clone(),
            data_pools: hardware.disk_pools.clone(),
            restored: vm.history.restore.map(|restore| restore.born),
            secure_boot: hardware.secure_boot,
            tpm: hardware.tpm,
        }
    }

    /// Whether restoring this snapshot replaces a data disk of `present`. One that was added since is kept, even if it has
    /// the name of an earlier one.
    pub fn replaces(&self, disk: &DataDisk, present: &Self) -> bool {
        let is_its_successor = |part: &DataDisk| disk.born == part.born || Some(disk.born) == present.restored;
        self.data.iter().any(|part| part.name == disk.name && is_its_successor(part))
    }

    /// `spec` with new disks like these, which are added in the generation `born`.
    pub fn applied(&self, mut spec: VmSpec, born: Generation) -> VmSpec {
        let Self { image, firmware, root, pool, data, data_pools, .. } = self.clone();
        spec.image = image;
        spec.disk = root;
        spec.hardware.firmware = firmware;
        spec.hardware.secure_boot = self.secure_boot;
        spec.hardware.tpm |= self.tpm;
        spec.hardware.pool = pool;
        spec.hardware.disks = data.into_iter().map(|disk| DataDisk { born, ..disk }).collect();
        spec.hardware.disk_pools = data_pools;
        spec
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub snapshot: SnapshotId,
    /// The root disk that starts from it.
    pub disk_life: u32,
    /// The generation of the data disks that start from it.
    pub born: Generation,
}

/// What a guest knows itself by, if it comes from another VM. With another instance-id, cloud-init would run the
/// user-data again and replace the host keys. With the same one, it keeps a network configuration that names the MAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// See [`Vm::guest_id`].
    pub id: VmId,
    /// See [`Vm::mac`].
    pub mac: Mac,
}

/// What a restore over a VM has taken from it, and undoing that gives back. Since feature level 5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// The restored VM.
    pub by: VmId,
    pub identity: Identity,
    pub macs: CardMacs,
    pub devices: Names<DeviceName>,
    /// The [order](crate::backup::Backup::order) of its last backup. Later ones of its guest are those of the restored VM.
    pub last_backup: u64,
}

impl Vm {
    /// Set if a restore has replaced it, until a user takes it into service again.
    pub fn replacement(&self) -> Option<&Replacement> {
        self.history.replacement.as_deref().filter(|_| self.spec.passive)
    }
}

/// What a deletion takes from a VM besides its record, and undoing it brings back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Its name, which another VM may take at once.
    pub name: VmName,
    pub schedule: Option<Schedule>,
    pub backup_schedules: Vec<BackupSchedule>,
    /// What the names of its devices stood for. They may be given to other devices meanwhile.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<DeviceName, DeviceSource>,
    /// The forwards that named it. Their ports are free at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forwards: Vec<Forward>,
}

/// The detached disks of a VM that was deleted. They still count in the quotas of its labels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphans {
    pub vm: VmId,
    pub node: NodeId,
    pub labels: Labels,
    /// Those that no user has deleted or attached yet.
    pub disks: Vec<DataDisk>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DiskHistory {
    /// The highest [`Vm::instance`] before the last restore, which may have gone back to a lower one.
    pub highest_instance: u32,
    pub restore: Option<Restore>,
    /// What the VM had before its last restores and recreations, oldest first. The owner keeps it as snapshots.
    pub replaced: Vec<DiskSet>,
    /// Set if the VM was restored from a backup, or replaced by one that was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// The data disks that users have detached, oldest first. They outlast the VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<DataDisk>,
    /// Set while the VM is being deleted, and in the record that its owner keeps afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Box<Deletion>>,
    /// See [`Vm::replacement`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Box<Replacement>>,
    /// The last update of its app. Since feature level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<Box<crate::app::Update>>,
}

impl DiskHistory {
    /// True if the VM was not restored or recreated, and no disk was detached.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn detached_size(&self) -> ByteSize {
        self.detached.iter().map(|disk| disk.size).sum()
    }

    pub fn detach(&mut self, disk: DataDisk) {
        if self.detached.len() == DETACHED_MAX {
            self.detached.remove(0);
        }
        self.detached.push(disk);
    }

    pub fn remember(&mut self, disks: DiskSet) {
        if self.replaced.len() == REPLACED_MAX {
            self.replaced.remove(0);
        }
        self.replaced.push(disks);
    }
}
