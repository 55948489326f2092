//! Domains as plain data: the specification of a wanted domain, and the observed state of an existing one. Nothing
//! here depends on libvirt.

use super::{
    error::Cause,
    extras::Extras,
    live::{Boot, Live},
};
use std::{net::Ipv4Addr, path::PathBuf};
use waifud_model::{
    hardware::{BootOrder, CardModel, CpuModel, DiskBus, Firmware, Q35, Vlans},
    ids::{Generation, VmId},
    import::Inherited,
    name::{BridgeName, DiskName, VmName},
    node::Arch,
    size::ByteSize,
    template::ImageFormat,
    time::Timestamp,
    vm::Mac,
};
use waifud_storage::volumes::{Remote, Volume};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainSpec {
    /// The VM's id: the domain's name and UUID, and the guest's SMBIOS UUID.
    pub vm: VmId,
    /// The generation of the VM record that this was built from; stored in the domain's mark.
    pub generation: Generation,
    /// The VM's name, shown by other tools such as virsh.
    pub title: VmName,
    pub cpus: Cpus,
    pub memory: Memory,
    pub disk: Disk,
    pub nic: Nic,
    /// The file to which the guest's serial console output is also written.
    pub serial_log: PathBuf,
    pub accel: Accel,
    pub arch: Arch,
    pub machine: Machine,
    /// Whether to add a channel for the QEMU guest agent.
    pub agent: bool,
    /// The SMBIOS data that the firmware reports to the guest.
    pub smbios: Smbios,
    /// The system UUID that the guest sees, if it is not the VM's id.
    pub system_uuid: Option<uuid::Uuid>,
    /// A small read-only disk with the data that cloud-init needs before the network is up; an absolute path.
    pub seed: Option<PathBuf>,
    /// The firmware. On Arm it is always UEFI, whatever this field says.
    pub firmware: Firmware,
    pub cpu_model: CpuModel,
    pub disk_bus: DiskBus,
    pub card_model: CardModel,
    pub boot_order: BootOrder,
    /// Whether the first start for [`Self::boot`] tries the CD before anything else.
    pub boots_from_cd: bool,
    /// The hardware that an imported guest keeps. Its chipset is in [`Self::machine`].
    pub inherited: Inherited,
    /// Disks other than the root disk.
    pub disks: Vec<ExtraDisk>,
    /// The image in the CD drive, which always exists; an absolute path.
    pub cd: Option<PathBuf>,
    pub drive: Drive,
    /// Network cards other than [`Self::nic`], in order.
    pub cards: Vec<Card>,
    /// Which start of the guest this definition is for; stored in the domain's mark.
    pub boot: Boot,
    pub extras: Extras,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drive {
    /// The machine type's traditional bus (SATA or IDE), which every installer supports.
    Plain,
    /// virtio SCSI. Kernels built for clouds support nothing else: Debian's has no SATA driver.
    Virtio,
}

/// The SMBIOS system information (type 1). cloud-init in a stock image uses it to find its data source. The UUID is
/// always the VM's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Smbios {
    pub manufacturer: String,
    pub product: String,
    /// The serial number; not set if empty.
    pub serial: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cpus {
    /// The number that the guest boots with.
    pub current: u32,
    /// The number that the guest can be given while it runs.
    pub most: u32,
}

/// Memory, current and maximum. The balloon or a virtio-mem device holds the difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// The memory that the guest may use.
    pub current: ByteSize,
    /// The memory that the guest can get while it runs.
    pub most: ByteSize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// The path of its file; absolute.
    pub path: PathBuf,
    /// The image format, always explicit: QEMU must not guess it from the contents.
    pub format: ImageFormat,
    /// Whether the host's page cache is used.
    pub cache: DiskCache,
    /// Its image, if it is on Ceph.
    pub remote: Option<Box<Remote>>,
}

impl From<Volume> for Disk {
    fn from(Volume { path, format, cached, remote }: Volume) -> Self {
        Self { path, format, cache: if cached { DiskCache::Writeback } else { DiskCache::None }, remote }
    }
}

/// A disk other than the root disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtraDisk {
    /// The disk's slot, below [`DISKS_MAX`](waifud_model::hardware::DISKS_MAX): slot 0 is `vdb`.
    pub slot: u8,
    /// The serial number that the guest sees.
    pub serial: DiskName,
    /// The file, its format and its cache mode.
    pub disk: Disk,
}

/// A network card on a bridge of the host. A filter lets the guest send only from the card's own MAC address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Card {
    pub mac: Mac,
    pub bridge: BridgeName,
    pub vlans: Option<Vlans>,
    /// See [`Extras::net_rate`].
    pub rate: u64,
    /// Whether it does without that filter.
    pub any_mac: bool,
}

/// Whether a guest's disk goes through the host's page cache. Both modes honour the guest's flushes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskCache {
    /// Bypass the page cache (`O_DIRECT`): the right choice wherever the file system supports it, and required for
    /// live migration.
    None,
    /// Use the page cache: for file systems without `O_DIRECT`, such as tmpfs.
    Writeback,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nic {
    /// The MAC address; the filter drops frames from any other.
    pub mac: Mac,
    /// The only IP address that the filter lets the guest send from.
    pub ip: Ipv4Addr,
    /// The libvirt network that the card is connected to.
    pub network: String,
    /// The libvirt network filter for the card; it takes the IP address as a parameter.
    pub filter: String,
    /// The MTU, in bytes.
    pub mtu: u32,
}

/// How the guest's instructions are executed. The node's detected facts decide: the existence of `/dev/kvm` alone
/// proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accel {
    /// By the CPU itself.
    Kvm,
    /// By QEMU's emulator.
    Tcg,
}

/// The machine type (chipset) that a guest sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Machine {
    /// PCI Express, x86, as the node's QEMU defines it.
    Q35,
    /// The same in the version of an older QEMU, so that the guest can move to nodes with that one.
    Q35Version(Q35),
    /// The older PCI chipset, for images whose kernel does not boot on q35.
    Pc,
    /// QEMU's generic Arm machine.
    Virt,
}

impl Machine {
    pub const fn usual(arch: Arch) -> Self {
        match arch {
            Arch::X86_64 => Self::Q35,
            Arch::Aarch64 => Self::Virt,
        }
    }
}

/// An existing domain of this cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain {
    pub vm: VmId,
    pub state: DomainState,
    /// The generation of its definition; none if the guest runs without one, because another tool undefined it.
    pub defined: Option<Generation>,
    /// The generation that the guest was last started for; none if it was never started.
    pub started: Option<Generation>,
    /// When the guest was last started through [`Hypervisor`](super::Hypervisor), by the host's clock; none if
    /// unknown. Another tool may have started it since.
    pub since: Option<Timestamp>,
    /// The guest's IP address from the mark: enough to release the address when the VM's record is gone.
    pub ip: Ipv4Addr,
    /// The boot counters of the guest's last start. While the guest is on, [`find`](super::Hypervisor::find) reads
    /// them from the running guest, even if another tool started it.
    pub booted: Boot,
    /// The `instance` number of the VM for which the guest last reported that cloud-init has finished.
    pub cloud_init_done: Option<u32>,
    /// True if another tool changed the definition since waifud wrote it. Only [`find`](super::Hypervisor::find)
    /// checks this.
    pub edited: bool,
    /// Why the guest died, as text for people; only set by [`find`](super::Hypervisor::find), and only if the reason
    /// is known.
    pub died: Option<String>,
    /// The disk files that the definition names. Only [`find`](super::Hypervisor::find) reads them.
    pub disks: Vec<PathBuf>,
    /// The running guest's actual hardware. Only set by [`find`](super::Hypervisor::find), only while the guest is
    /// on, and not while another operation on the guest is in progress.
    pub live: Option<Live>,
}

impl Domain {
    pub fn is_starting(&self) -> bool {
        self.state == DomainState::Paused(PauseReason::Starting)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainState {
    Running,
    Paused(PauseReason),
    ShuttingDown,
    Off(OffReason),
}

impl DomainState {
    /// True while the guest has its disk open.
    #[must_use]
    pub const fn is_active(self) -> bool {
        !matches!(self, Self::Off(_))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseReason {
    /// Somebody paused it, or the reason makes no difference here.
    Asked,
    /// Another tool paused it for an operation that ends by itself, or the guest suspended itself. Resuming it would
    /// interfere.
    Busy,
    /// A write to its disk failed, most often because the host's file system is full.
    DiskError,
    /// Its QEMU is not ready yet. With a PCI device, it first locks all memory, which can take minutes. [`Domain::disks`] is
    /// not known meanwhile.
    Starting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffReason {
    /// The hypervisor does not know: the guest was never started, or the host rebooted.
    Unknown,
    /// The guest shut itself down, whether it was asked to or not.
    ShutDown,
    /// It was powered off by force.
    Destroyed,
    /// The guest crashed: its kernel panicked, or its QEMU process was killed.
    Crashed,
    Failed,
    /// The guest was migrated to another host, and may run there.
    Migrated,
    /// Its memory is saved; the next start resumes from there.
    Saved,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    pub vm: VmId,
    /// The CPU time of all its CPUs since the guest started, in nanoseconds.
    pub cpu_ns: u64,
    /// The longest time that one of its CPUs has waited for a CPU of the host, in nanoseconds. Zero if the host's kernel
    /// does not count it.
    pub waited_ns: u64,
    pub cpus: u32,
    /// The memory that the guest's kernel could not give to another program, as its balloon driver reported within
    /// the last minute.
    pub memory: Option<ByteSize>,
    /// The bytes that it has read from and written to its disks, and received and sent, since the guest started.
    pub traffic: [Option<u64>; 4],
}

/// An event about a domain whose name is a VM id. It is only a hint to check the state: the domain may be a foreign
/// one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DomainEvent {
    /// The VM; none if any VM may be affected, as after a lost connection.
    pub vm: Option<VmId>,
    pub kind: DomainEventKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainEventKind {
    /// Its definition was created, changed or removed.
    Definition,
    /// The guest started, or was resumed.
    Started,
    Paused,
    /// The guest stopped, or is about to.
    Stopped,
    /// A new connection was opened; events before it may have been lost.
    Reconnected,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Unknown,
    Up,
    /// It cannot be reached; waifud keeps trying to connect.
    Down(Cause),
    /// A call timed out; a new connection is being opened.
    Hung {
        /// The call that timed out.
        what: &'static str,
    },
}

impl Health {
    #[must_use]
    pub const fn is_up(&self) -> bool {
        matches!(self, Self::Up)
    }
}
