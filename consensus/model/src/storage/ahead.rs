//! What a node has of a VM that the state has forgotten, because an older state was put back.

use super::{DiskHistory, DiskSet};
use crate::vm::{Phase, Vm};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead {
    /// The last record that the node acted on.
    pub vm: Vm,
    /// How it differs from the state.
    pub lead: Lead,
}

/// How far a node is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lead {
    /// Only in its counters and its power, which the record takes over at once.
    Counters,
    /// It has other disks, or the whole VM. A user can adopt them.
    Disks,
    /// The VM is of an earlier cluster on this machine. Only its address is withheld.
    OtherCluster,
}

impl Ahead {
    /// What the node has that `record` lacks, as text for users.
    pub fn describe(&self, record: Option<&Vm>) -> String {
        let Some(record) = record.filter(|record| record.phase == Phase::Live) else {
            return format!("the whole VM, with the address {}", self.vm.ip);
        };
        let (here, known) = (DiskSet::of(&self.vm), DiskSet::of(record));
        let mut parts = Vec::new();
        if self.vm.node != record.node {
            return "the whole VM after a move".to_owned();
        }
        if here.disk_life != known.disk_life {
            parts.push("a newer root disk".to_owned());
        } else if here.root != known.root {
            parts.push(format!("a root disk of {}", here.root));
        }
        let added = here.data.iter().filter(|disk| !known.data.contains(disk));
        parts.extend(added.map(|disk| format!("disk {} of {}", disk.name, disk.size)));
        let removed = known.data.iter().filter(|disk| self.vm.spec.hardware.disk(&disk.name).is_none());
        parts.extend(removed.map(|disk| format!("no disk {}", disk.name)));
        if !record.has_guest_of(&self.vm) {
            parts.push(format!("the name {} and the address {}", self.vm.name, self.vm.ip));
        }
        if parts.is_empty() { "other disks, pools or firmware".to_owned() } else { parts.join(", ") }
    }
}

impl Vm {
    /// With the reboots and the epoch of `other`, and with its power if that was set later. An older record neither lets it
    /// reach more, nor deletes it earlier.
    #[must_use]
    pub fn with_counters_of(mut self, other: &Self) -> Self {
        self.reboots = self.reboots.max(other.reboots);
        self.moves.epoch = self.moves.epoch.max(other.moves.epoch);
        if self.spec.hardware.bridges.is_empty() {
            let strictness = |of: &Self| (of.spec.outside, of.spec.also_reaches.labels().is_empty());
            if strictness(other) > strictness(&self) {
                self.spec.also_reaches = other.spec.also_reaches.clone();
            }
            self.spec.outside = self.spec.outside.max(other.spec.outside);
        }
        if let Some(expiry) = self.expiry.as_mut().filter(|own| other.expiry != Some(**own)) {
            expiry.history = None;
        }
        if self.power_at < other.power_at {
            self.desired = other.desired;
            self.power_at = other.power_at;
        }
        self
    }

    /// Whether it has the address and the guest's identity of `other`. Restoring a backup over a VM changes these.
    pub fn has_guest_of(&self, other: &Self) -> bool {
        (self.ip, self.mac, self.guest_id()) == (other.ip, other.mac, other.guest_id())
    }

    /// With the disks of `other`, and all that belongs to their content.
    #[must_use]
    pub fn with_disks_of(mut self, other: &Self) -> Self {
        let (hardware, theirs) = (&mut self.spec.hardware, other.spec.hardware.clone());
        hardware.firmware = theirs.firmware;
        hardware.secure_boot = theirs.secure_boot;
        hardware.tpm |= theirs.tpm;
        hardware.pool = theirs.pool;
        hardware.disks = theirs.disks;
        hardware.disk_pools = theirs.disk_pools;
        hardware.installed = theirs.installed;
        self.spec.image = other.spec.image.clone();
        self.spec.disk = other.spec.disk;
        let DiskHistory { identity, deletion, .. } = self.history;
        let history = DiskHistory { identity, deletion, ..other.history.clone() };
        Self { instance: other.instance, disk_life: other.disk_life, history, ..self }
    }
}
