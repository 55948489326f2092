//! The hardware that only some guests have, as plain data: that for Windows, limits, and devices of the host.

use std::{collections::BTreeMap, fmt, net::Ipv4Addr, path::PathBuf, str::FromStr};
use waifud_model::{
    hardware::{CpuFeatures, TimeZone},
    host::DeviceSource,
    name::{DeviceName, Names, VmName},
    size::{ByteSize, OptionalSize},
};

/// Linux uses only whole blocks of a virtio-mem device, so its size is rounded up to this.
pub const MEMORY_BLOCK: ByteSize = ByteSize::mib(128);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extras {
    pub windows: bool,
    pub secure_boot: bool,
    pub tpm: bool,
    pub time_zone: TimeZone,
    pub one_socket: bool,
    pub nested: bool,
    pub cpu_features: CpuFeatures,
    pub generation_id: Option<uuid::Uuid>,
    /// The queues of each virtio card and disk; zero for one.
    pub queues: u32,
    /// The hypervisor fills this in.
    pub io_uring: crate::IoUring,
    /// Whether the guest should get its headroom through a virtio-mem device.
    pub virtio_mem: bool,
    pub lacks_cluster_card: bool,
    /// The addresses that the filter of the cluster's card admits besides the VM's own.
    pub further_addresses: Names<Ipv4Addr>,
    pub video_memory: OptionalSize,
    pub disk_limit: DiskLimit,
    /// Bytes per second, in each direction of each card; zero for no limit.
    pub net_rate: u64,
    /// USB devices are in no definition, because their numbers change. They are plugged into the running guest.
    pub devices: BTreeMap<DeviceName, DeviceSource>,
    /// The image in the second CD drive, which exists only with one.
    pub drivers_cd: Option<PathBuf>,
    /// Whether the seed is a CD with an answer file for Windows.
    pub has_answers: bool,
    pub start_after: Names<VmName>,
    /// The texts of the settings that a running guest cannot take up, for its mark. Defaults are left out.
    pub fixed: BTreeMap<String, String>,
}

/// What all disks of a guest may do together in a second; zero for no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct DiskLimit {
    pub bytes: u64,
    pub operations: u64,
}

impl DiskLimit {
    /// The group in which QEMU counts the disks together.
    pub(super) const GROUP: &str = "waifud";

    pub(super) fn is_none(self) -> bool {
        self == Self::default()
    }
}

impl fmt::Display for DiskLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (ByteSize::bytes(self.bytes), self.operations) {
            _ if self.is_none() => f.write_str("none"),
            (bytes, 0) => write!(f, "{bytes}/s"),
            (ByteSize::ZERO, operations) => write!(f, "{operations} operations/s"),
            (bytes, operations) => write!(f, "{bytes}/s, {operations} operations/s"),
        }
    }
}

/// A USB device from the moment it is plugged into the host until it is pulled out. Its text is libvirt's alias for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UsbPlug {
    pub bus: u16,
    pub device: u16,
    /// The inode of its directory in sysfs. The other numbers begin again when a controller is reset.
    pub inode: u64,
}

impl fmt::Display for UsbPlug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ua-usb-{}-{}-{}", self.bus, self.device, self.inode)
    }
}

impl FromStr for UsbPlug {
    type Err = ();

    fn from_str(alias: &str) -> Result<Self, ()> {
        let parse = || {
            let mut numbers = alias.strip_prefix("ua-usb-")?.split('-');
            let bus = numbers.next()?;
            let device = numbers.next()?;
            let inode = numbers.next()?;
            Some(Self { bus: bus.parse().ok()?, device: device.parse().ok()?, inode: inode.parse().ok()? })
        };
        parse().ok_or(())
    }
}

/// What a running guest has of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LiveExtras {
    /// [`Extras::fixed`] of its start.
    pub fixed: BTreeMap<String, String>,
    /// One for each disk.
    pub disk_limits: Vec<DiskLimit>,
    /// One for each card.
    pub net_rates: Vec<u64>,
    /// What its virtio-mem device gives it, if it has one.
    pub plugged: Option<ByteSize>,
    /// None without a card in the cluster's network.
    pub further_addresses: Option<Names<Ipv4Addr>>,
    pub usb: Vec<UsbPlug>,
    pub drivers_cd: Option<PathBuf>,
}
