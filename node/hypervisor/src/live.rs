//! A running guest as plain data: what it was started with, what it has now, and which changes can be applied without
//! a restart. Nothing here depends on libvirt.

use super::{
    domain::{Card, Cpus, ExtraDisk, Memory, Smbios},
    extras::{DiskLimit, LiveExtras, UsbPlug},
};
use std::path::PathBuf;
use waifud_model::{
    hardware::{BootOrder, CardModel, CpuModel, DiskBus, Firmware, MachineType},
    size::ByteSize,
    vm::Mac,
};

/// Identifies a start of a guest, by two counters of the VM's record that take effect only at a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Boot {
    /// How many reboots had been requested.
    pub reboots: u32,
    /// Which root disk the guest has, counted from one; each recreation of the VM makes a new one.
    pub disk_life: u32,
}

impl Default for Boot {
    /// The values for a domain that was defined before these counters existed.
    fn default() -> Self {
        Self { reboots: 0, disk_life: 1 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StartMode {
    /// The guest runs at once.
    #[default]
    Run,
    /// The guest is paused before its first instruction.
    Paused,
}

/// The actual hardware of a running guest, which may differ from its current definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Live {
    pub is_emulated: bool,
    pub cpus: Cpus,
    /// The memory. The current value is what the balloon driver leaves the guest; without a driver, it is all that
    /// the guest booted with.
    pub memory: Memory,
    /// The disks, the root disk first, without the CD drive and the seed disk.
    pub disks: Vec<LiveDisk>,
    pub cd: Option<PathBuf>,
    /// The network cards other than the one in the cluster's network, in order.
    pub cards: Vec<LiveCard>,
    pub firmware: Firmware,
    pub cpu_model: CpuModel,
    pub machine: MachineType,
    pub disk_bus: DiskBus,
    pub card_model: CardModel,
    pub boot_order: BootOrder,
    /// The SMBIOS data that its firmware reports.
    pub smbios: Smbios,
    pub seed: bool,
    pub extras: LiveExtras,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveDisk {
    /// The disk's slot; none for the root disk.
    pub slot: Option<u8>,
    /// The size that the guest sees.
    pub size: ByteSize,
    pub path: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveCard {
    pub mac: Mac,
    /// The host's name of the bridge that the card is connected to.
    pub bridge: String,
    /// The text of its VLANs; empty if it has none, and another word if it waits for them.
    pub vlans: String,
}

/// A change that can be applied to a running guest. Each may be repeated: a change that is already in effect is not
/// an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adjustment {
    Cpus(u32),
    Memory(ByteSize),
    /// Grow a disk to a new size. Disks never shrink.
    Grow {
        /// The disk's slot; none for the root disk.
        slot: Option<u8>,
        size: ByteSize,
    },
    Attach(ExtraDisk),
    Detach {
        slot: u8,
    },
    /// Change the image in the CD drive, or remove it.
    Cd(Option<PathBuf>),
    AttachCard(Card),
    /// Connect the network card with this MAC address to another bridge or other VLANs. The guest keeps the card, as if its cable
    /// were moved.
    MoveCard(Card),
    DetachCard(Mac),
    DiskLimit(DiskLimit),
    /// See [`Extras::net_rate`](super::Extras::net_rate).
    NetRate(u64),
    /// See [`Extras::further_addresses`](super::Extras::further_addresses).
    Addresses(waifud_model::name::Names<std::net::Ipv4Addr>),
    AttachUsb(UsbPlug),
    DetachUsb(UsbPlug),
}

impl Adjustment {
    /// The setting that it changes, worded to complete "cannot change its …".
    pub const fn what(&self) -> &'static str {
        match self {
            Self::Cpus(_) => "number of CPUs",
            Self::Memory(_) => "memory",
            Self::Grow { .. } => "size of a disk",
            Self::Attach(_) | Self::Detach { .. } => "disks",
            Self::Cd(_) => "CD",
            Self::AttachCard(_) | Self::MoveCard(_) | Self::DetachCard(_) => "network cards",
            Self::DiskLimit(_) | Self::NetRate(_) => "limits",
            Self::Addresses(_) => "addresses",
            Self::AttachUsb(_) | Self::DetachUsb(_) => "USB devices",
        }
    }
}
