//! A VM's hardware apart from CPUs, memory and root disk: firmware, CPU model, machine type, data disks, CD drives,
//! network cards on bridges of the host, and devices.

mod boot;
mod cpu;
mod devices;
pub(crate) mod features;
mod machine;
mod macs;
mod per_card;
mod system;
mod vlans;

pub use boot::{BootDevice, BootOrder};
pub use cpu::{Baseline, CpuModel, CpuModelError};
pub use devices::{CardModel, DeviceError, DiskBus};
pub use features::CpuFeatures;
pub use machine::{MachineType, MachineTypeError, Q35};
pub use macs::{CardMacs, is_bridge_mac};
pub use system::{GuestOs, TimeZone};
pub use vlans::{CardVlans, VlanError, VlanSet, Vlans};

use crate::{
    ids::Generation,
    import::{Imported, Inherited},
    name::{BridgeName, DiskName, PoolName},
    size::ByteSize,
    vm::{ImageRef, Mac},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, net::Ipv4Addr, sync::LazyLock};

/// Most data disks of one VM: as many as there are names from `vdb` to `vdq`.
pub const DISKS_MAX: usize = 16;

/// Most network cards on bridges of the host.
pub const BRIDGES_MAX: usize = 8;

crate::vm_struct! {
    /// A VM's hardware apart from the sizes.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Hardware {
        stored(hardware)
        {
            /// The most memory the VM can be given while it runs; none means as much as it boots with.
            pub memory_max: Option<ByteSize>,
            /// Data disks, by slot.
            pub disks: Vec<DataDisk>,
            pub cd: Option<ImageRef>,
            /// The host bridges it has a network card on, in order, in addition to its card on the cluster's network.
            pub bridges: Vec<BridgeName>,
            /// Whether the guest sees [`VmId::neutral_uuid`](crate::ids::VmId::neutral_uuid) instead of the id. True for
            /// new VMs. Those of waifud 0.1 keep their UUID, because licences may be bound to it.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub neutral_uuid: bool,
            /// The pools of the data disks that are not in the default one.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            pub disk_pools: BTreeMap<DiskName, PoolName>,
            /// Whether a VM without a template was installed from a CD. It keeps that type of CD drive.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub installed: bool,
            /// The libvirt domain that it was.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub imported: Option<Box<Imported>>,
            /// What it keeps of that domain's hardware.
            #[serde(default, skip_serializing_if = "Inherited::is_empty")]
            pub inherited: Inherited,
            /// The image in its second CD drive.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub drivers_cd: Option<ImageRef>,
            /// Whether its CPUs are the cores of one socket. Otherwise each is a socket, of which Windows uses only one or two.
            /// But with cores, libvirt refuses a live move between QEMU 10 and older versions.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub one_socket: bool,
            /// Whether its cloud-init documents bring up its cards on bridges. True for VMs created from a disk image. Those
            /// of waifud 0.3 and older keep their documents.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub lan_dhcp: bool,
            /// Whether its system is that of an [app](crate::app). Since feature level 5.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub is_app: bool,
        }
    }
}

impl Default for Hardware {
    fn default() -> Self {
        crate::vm_value! {
            Self {
                memory_max: None, disks: Vec::new(), cd: None, bridges: Vec::new(), neutral_uuid: false,
                disk_pools: BTreeMap::new(), installed: false, imported: None, inherited: Inherited::default(),
                drivers_cd: None, one_socket: false, lan_dhcp: false, is_app: false,
            } default hardware
        }
    }
}

impl Hardware {
    /// Gives up the CPU model and the machine type for those that its node has.
    pub fn take_any_platform(&mut self) {
        (self.cpu_model, self.cpu_features, self.machine) = Default::default();
    }

    /// The bridge and the VLANs of each card.
    pub fn cards(&self) -> impl Iterator<Item = (&BridgeName, Option<Vlans>)> {
        self.bridges.iter().enumerate().map(|(card, bridge)| (bridge, self.vlans.of(card)))
    }

    /// The MAC address of the card on the bridge with this number, if the VM's own is `mac`.
    pub fn card_mac(&self, mac: Mac, number: u8) -> Mac {
        self.macs.of(number.into()).unwrap_or(bridge_mac(mac.last_octets(), number))
    }

    /// The images in its CD drives.
    pub fn cds(&self) -> impl Iterator<Item = &ImageRef> {
        self.cd.iter().chain(&self.drivers_cd)
    }

    pub fn disk(&self, name: &DiskName) -> Option<&DataDisk> {
        self.disks.iter().find(|disk| disk.name == *name)
    }

    pub fn pool_of(&self, disk: &DiskName) -> &PoolName {
        static DEFAULT: LazyLock<PoolName> = LazyLock::new(PoolName::default);
        self.disk_pools.get(disk).unwrap_or(&DEFAULT)
    }

    /// True if a disk is meant to stay outside the pools.
    pub fn has_user_disks(&self) -> bool {
        self.pool.is_outside() || self.disk_pools.values().any(PoolName::is_outside)
    }

    pub fn pool_for_new_disks(&self) -> PoolName {
        if self.pool.is_outside() { PoolName::default() } else { self.pool.clone() }
    }

    pub fn free_slot(&self) -> Option<u8> {
        (0..).take(DISKS_MAX).find(|slot| self.disks.iter().all(|disk| disk.slot != *slot))
    }

    pub fn disks_size(&self) -> ByteSize {
        self.disks.iter().map(|disk| disk.size).sum()
    }
}

/// A data disk. It starts empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDisk {
    /// Its name; the guest sees it as the disk's serial number.
    pub name: DiskName,
    /// Its slot, which never changes: slot 0 is `vdb`.
    pub slot: u8,
    pub size: ByteSize,
    /// The generation of the VM's record in which the disk was added. It distinguishes a removed disk from a later
    /// one with the same name and slot. Records from before this field existed have none.
    #[serde(default = "first", skip_serializing_if = "is_first")]
    pub born: Generation,
}

const fn first() -> Generation {
    Generation::FIRST
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_first(born: &Generation) -> bool {
    *born == first()
}

/// The firmware that starts a guest's boot loader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Firmware {
    /// The architecture's traditional firmware: BIOS on x86, UEFI on Arm.
    #[default]
    Bios,
    /// UEFI, without Secure Boot.
    Uefi,
}

impl fmt::Display for Firmware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Bios => "bios",
            Self::Uefi => "uefi",
        })
    }
}

/// The MAC of a VM's network card on the host bridge with that number, counted from zero. Like [`Mac::of`] it is
/// derived from an address, that in the VM's MAC, so it is unique in the cluster. The first octet differs for each card and stays
/// locally administered.
pub const fn bridge_mac(ip: Ipv4Addr, number: u8) -> Mac {
    let Mac([first, rest @ ..]) = Mac::of(ip);
    let [a, b, c, d, e] = rest;
    // The two lowest bits mean "locally administered, unicast"; the next ones hold the card's number.
    Mac([first.wrapping_add((number + 1) << 2), a, b, c, d, e])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn network_cards_have_distinct_macs() {
        let ip = Ipv4Addr::new(10, 77, 2, 14);
        let mut macs: BTreeSet<_> = (0..BRIDGES_MAX).map(|n| bridge_mac(ip, u8::try_from(n).unwrap())).collect();
        assert!(macs.iter().all(|Mac([first, ..])| first & 3 == 2), "locally administered, unicast");
        macs.insert(Mac::of(ip));
        assert_eq!(macs.len(), BRIDGES_MAX + 1);
    }

    #[test]
    fn new_disk_takes_lowest_free_slot() {
        let disk = |slot| DataDisk {
            name: DiskName::new("a").unwrap(),
            slot,
            size: ByteSize::gib(1),
            born: Generation::FIRST,
        };
        let mut hardware = Hardware { disks: vec![disk(0), disk(2)], ..Hardware::default() };
        assert_eq!(hardware.free_slot(), Some(1));
        hardware.disks = (0..16).map(disk).collect();
        assert_eq!(hardware.free_slot(), None);
    }

    #[test]
    fn disk_without_generation_reads_as_first() {
        let first =
            DataDisk { name: DiskName::new("a").unwrap(), slot: 0, size: ByteSize::gib(1), born: Generation::FIRST };
        let before = serde_json::json!({ "name": "a", "slot": 0, "size": ByteSize::gib(1) });
        assert_eq!(serde_json::to_value(&first).unwrap(), before);
        assert_eq!(serde_json::from_value::<DataDisk>(before).unwrap(), first);
        let later = DataDisk { born: Generation(7), ..first };
        let packed = rmp_serde::to_vec_named(&later).unwrap();
        assert_eq!(rmp_serde::from_slice::<DataDisk>(&packed).unwrap(), later);
    }
}
