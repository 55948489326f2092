//! The steps of a plan and the reasons to wait, each with a description for users.

use std::{
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_hypervisor::{DiskLimit, UsbPlug};
use waifud_model::{
    ids::Generation,
    name::{DiskName, Names, NodeName, VmName},
    size::ByteSize,
    vm::Mac,
};
use waifud_storage::volumes::DataVolume;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Fetch the template version.
    EnsureImage,
    /// Fetch the image for the CD drive.
    EnsureCd,
    /// Create the root disk, or grow it to its desired size.
    EnsureRoot,
    /// The same for the data disk in this slot.
    EnsureDisk(u8),
    /// Remove a data disk that the record does not name.
    RemoveDisk(DataVolume),
    /// Keep the disks from before a restore or recreation as a snapshot.
    SaveReplaced,
    RemoveOldRoots,
    ReserveAddress,
    DefineDomain,
    /// Shut all other guests out of its shared disks.
    Fence,
    /// Start the guest. If it is on, only record that it also satisfies this generation.
    Start,
    Adjust(Adjust),
    Suspend,
    Resume,
    /// Ask the guest to shut down.
    Shutdown,
    ForceStop,
    ReportShutDown,
    /// Report why a guest on NFS is forced off.
    ReportLostLocks,
    /// Report that it stays off because it is not started with its host.
    ReportNotStarted,
    Undefine,
    /// Give away what must outlast a VM that is being deleted: its detached disks, and everything if it is released. If it
    /// was asked for, delete its disks outside the pools instead.
    HandOver,
    RemoveVolumes,
    ReleaseAddress,
    /// Report that nothing of the VM is left.
    ConfirmGone,
}

impl Step {
    /// True if it cannot run beside a merge or move. Each start of a guest is preceded by such a step.
    pub const fn needs_disks(&self) -> bool {
        matches!(
            self,
            Self::EnsureRoot
                | Self::EnsureDisk(_)
                | Self::RemoveDisk(_)
                | Self::RemoveOldRoots
                | Self::RemoveVolumes
                | Self::HandOver
                | Self::Adjust(Adjust::Grow(..) | Adjust::Attach(_) | Adjust::Detach(_))
                // libvirt then rewrites the guest's AppArmor rules, without the target of a merge or move.
                | Self::Adjust(Adjust::Cd | Adjust::AttachUsb(_) | Adjust::DetachUsb(_))
        )
    }
}

/// A change that can be applied to a running guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Adjust {
    Cpus(u32),
    Memory(ByteSize),
    /// Grow the disk in this slot to this size; no slot means the root disk.
    Grow(Option<u8>, ByteSize),
    Attach(u8),
    Detach(u8),
    Cd,
    AttachCard(u8),
    /// Move the network card with this number to its desired bridge and VLANs.
    MoveCard(u8),
    DetachCard(Mac),
    DiskLimit(DiskLimit),
    NetRate(u64),
    Addresses,
    AttachUsb(UsbPlug),
    DetachUsb(UsbPlug),
}

/// Why a VM that is not as desired has to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    /// The guest was asked to shut down; it is checked again after this time.
    Asked(Duration),
    /// The same for a guest that takes unusually long, and that will not be forced off.
    StillOn(Duration),
    /// Another tool has paused a guest that must be off, for a job that ends by itself. The guest is asked to shut down
    /// after the job, and checked again after this time.
    Job(Duration),
    /// The guest died; it is started again after this time.
    Restart(Duration),
    /// A live change was requested; the guest is checked again after this time.
    Adjusting(Duration),
    /// A disk error paused the guest; it is resumed after this time.
    DiskError(Duration),
    /// Another tool has paused the guest for a job that ends by itself.
    Busy,
    /// A start that was begun earlier has not ended.
    Starting,
    /// A report was sent; the record will change when the cluster accepts it.
    Reported,
    /// The domain has a later generation than the record: this replica is behind.
    Behind { domain: Generation },
    /// Another tool moved the guest to another host, where it may be running.
    MovedAway,
    /// The root disk was created but is missing now. A new one in its place would look like the old disk with its data lost.
    RootMissing(Option<PathBuf>),
    /// The same for a data disk.
    DiskMissing(DiskName, PathBuf),
    /// A pool is unavailable or full, or a device is, as this text explains.
    Storage(String),
    /// The guest may still run in another domain or on another node, as this text explains.
    Waiting(String),
    /// The guest is off, and its disks are on their way to this node.
    Moving(NodeName),
    /// The guest is paused on this node, which is not its owner yet.
    Switching(NodeName),
    /// These VMs come first in the start order.
    After(Names<VmName>),
    /// The guest runs with USB devices. The text names those that it lacks.
    Usb(String),
}

/// How often to look at a domain that is being taken over, whose events name no VM, or at VMs that start first.
const OTHERS_AGAIN: Duration = Duration::from_secs(1);

/// How often to look whether a USB device was plugged in again.
const USB_AGAIN: Duration = Duration::from_secs(5);

/// How often to look for a missing disk: no event reports that its file system was mounted.
const MOUNTED_AGAIN: Duration = Duration::from_secs(10);

impl Hold {
    /// When to check again if no event arrives before.
    pub const fn look_again(&self) -> Option<Duration> {
        match self {
            Self::Asked(after)
            | Self::StillOn(after)
            | Self::Job(after)
            | Self::Restart(after)
            | Self::Adjusting(after)
            | Self::DiskError(after) => Some(*after),
            Self::RootMissing(_) | Self::DiskMissing(..) | Self::Storage(_) => Some(MOUNTED_AGAIN),
            Self::Waiting(_) | Self::After(_) => Some(OTHERS_AGAIN),
            Self::Usb(_) => Some(USB_AGAIN),
            Self::Busy
            | Self::Starting
            | Self::Reported
            | Self::Behind { .. }
            | Self::MovedAway
            | Self::Moving(_)
            | Self::Switching(_) => None,
        }
    }

    /// True if users should see it, because they have to act or to wait for a while.
    #[must_use]
    pub const fn is_worth_showing(&self) -> bool {
        match self {
            Self::Adjusting(_) => false,
            Self::Usb(lacking) => !lacking.is_empty(),
            _ => true,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EnsureImage => "fetching the template's image",
            Self::EnsureCd => "fetching the image for the CD drive",
            Self::EnsureRoot => "making the root disk",
            Self::EnsureDisk(_) => "making a disk",
            Self::RemoveDisk(_) => "removing a disk",
            Self::SaveReplaced => "keeping the previous disks as a snapshot",
            Self::RemoveOldRoots => "removing the previous root disk",
            Self::ReserveAddress => "reserving the address",
            Self::DefineDomain => "defining the domain",
            Self::Fence | Self::Start => "starting the guest",
            Self::Adjust(adjust) => return adjust.fmt(f),
            Self::Suspend => "pausing the guest",
            Self::Resume => "resuming the guest",
            Self::Shutdown => "asking the guest to shut down",
            Self::ForceStop => "forcing the guest off",
            Self::ReportShutDown => "reporting that the guest shut itself down",
            Self::ReportLostLocks => "reporting that the guest has lost its locks",
            Self::ReportNotStarted => "reporting that the guest was not started with its host",
            Self::Undefine => "removing the domain",
            Self::HandOver => "handing over the disks",
            Self::RemoveVolumes => "removing the disks",
            Self::ReleaseAddress => "releasing the address",
            Self::ConfirmGone => "reporting that the VM is deleted",
        })
    }
}

impl fmt::Display for Adjust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cpus(cpus) => write!(f, "changing the running guest's CPUs to {cpus}"),
            Self::Memory(memory) => write!(f, "changing the running guest's memory to {memory}"),
            Self::Grow(_, size) => write!(f, "growing a disk of the running guest to {size}"),
            Self::Attach(_) => f.write_str("attaching a disk to the running guest"),
            Self::Detach(_) => f.write_str("detaching a disk from the running guest"),
            Self::Cd => f.write_str("changing the CD"),
            Self::AttachCard(_) => f.write_str("attaching a network card to the running guest"),
            Self::MoveCard(_) => f.write_str("moving a network card of the running guest to another bridge"),
            Self::DetachCard(_) => f.write_str("detaching a network card from the running guest"),
            Self::DiskLimit(_) | Self::NetRate(_) => f.write_str("changing a limit of the running guest"),
            Self::Addresses => f.write_str("changing the further addresses of the running guest"),
            Self::AttachUsb(_) => f.write_str("plugging a USB device into the running guest"),
            Self::DetachUsb(_) => f.write_str("taking a USB device from the running guest"),
        }
    }
}

/// Explains what to do about a missing disk, the likely cause first. Without a name it is the root disk.
pub(in crate::reconcile) fn missing_disk(name: Option<&DiskName>, path: Option<&Path>) -> String {
    let disk = name.map_or_else(|| "its root disk".to_owned(), |name| format!("its disk {name}"));
    let place = path.map_or_else(String::new, |path| format!(", {},", path.display()));
    let dir = path.and_then(Path::parent).map_or_else(|| "the VMs' disks".to_owned(), |dir| dir.display().to_string());
    let without = match name {
        None => "restore a backup (waifuctl backup restore), or recreate the VM without its data (waifuctl reinit)",
        Some(_) => "go on without its data (waifuctl disk remove, and waifuctl disk add for an empty one)",
    };
    // Pools on ZFS and Ceph have no path.
    if path.is_some_and(Path::is_relative) {
        return format!(
            "{disk} is missing in {dir}. Put it back, and the VM goes on by itself; only if it is lost, {without}"
        );
    }
    format!(
        "{disk}{place} is missing on this node. Is the file system with {dir} mounted? Mount it, or put the disk back, and the VM \
         goes on by itself; only if the disk is lost, {without}"
    )
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked(_) => f.write_str("the guest was asked to shut down"),
            Self::StillOn(_) => f.write_str(
                "the guest is still on, although it was asked to shut down; its power is cut only if you force that",
            ),
            Self::Job(_) => f.write_str(
                "another tool has paused the guest, for a snapshot, a dump or a migration; it is shut down afterwards",
            ),
            Self::Restart(after) => {
                write!(f, "the guest died and will be started again after a delay of {} s", after.as_secs())
            }
            Self::Adjusting(_) => f.write_str("a change was requested and the guest has some time left to apply it"),
            Self::DiskError(_) => f.write_str(
                "the guest is paused because a write to its disk failed: is the file system of the node's data \
                 directory full, or has Ceph shut the guest out? It is resumed every half minute to try again",
            ),
            Self::Busy => f.write_str("another tool has paused the guest, for a snapshot, a dump or a migration"),
            Self::Starting => f.write_str("its QEMU is still starting"),
            Self::Reported => f.write_str("this was reported to the cluster, which has not accepted it yet"),
            Self::Behind { domain } => {
                write!(f, "the VM's domain was defined from generation {domain}, which this node has not received yet")
            }
            Self::MovedAway => f.write_str(
                "the guest was moved to another host by another tool and may run there; move it back, or delete the VM",
            ),
            Self::Moving(node) => write!(f, "it starts when its move to {node} has ended"),
            Self::Switching(node) => write!(
                f,
                "the guest has arrived on {node}, and stays paused until the cluster has recorded that, which needs a quorum and {node}"
            ),
            Self::After(names) => write!(f, "it starts when {names} is up, or after five minutes"),
            Self::Storage(why) | Self::Waiting(why) | Self::Usb(why) => f.write_str(why),
            Self::RootMissing(path) => f.write_str(&missing_disk(None, path.as_deref())),
            Self::DiskMissing(name, path) => f.write_str(&missing_disk(Some(name), Some(path))),
        }
    }
}
