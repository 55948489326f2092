//! What the replicated state knows of VMs that were libvirt domains before.
//!
//! Their disks stay where they are. The record has them in the pool [`PoolName::outside`](crate::name::PoolName::outside),
//! which no node offers: naming it gives access to no path. Paths enter the state only by an administrator's import.

use crate::{
    hardware::DataDisk,
    name::BridgeName,
    size::ByteSize,
    template::ImageFormat,
    template::{GuestSystem, TemplateVersion, UserName},
    vm::{ImageRef, VmSpec},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What a VM with disks outside the pools cannot do, and the remedy.
pub const NEEDS_A_POOL: &str = "disks outside the pools cannot have snapshots or backups, and cannot be copied, recreated \
                                or grown; move each into a pool, which leaves the original as it is: waifuctl disk move VM \
                                [DISK] --pool default";

/// The domain that a VM takes over, as it was at the import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// Its name in libvirt.
    pub domain: String,
    /// Its UUID, which the guest keeps as its system UUID.
    pub uuid: Uuid,
    pub root: UserDisk,
    /// Its other disks, with the data disks that they became.
    pub data: Vec<(DataDisk, UserDisk)>,
}

impl Imported {
    /// All disks, the root disk first.
    pub fn disks(&self) -> impl Iterator<Item = &UserDisk> {
        std::iter::once(&self.root).chain(self.data.iter().map(|(_, disk)| disk))
    }

    /// True if both name the same domain, or share a disk.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.uuid == other.uuid || self.disks().any(|ours| other.disks().any(|theirs| ours.path == theirs.path))
    }
}

/// A disk outside the pools. It belongs to the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserDisk {
    /// The absolute path of its file or device.
    pub path: String,
    pub format: ImageFormat,
    /// Its backing files, the nearest first.
    pub backing: Vec<String>,
    /// The size that the guest saw at the import.
    pub size: ByteSize,
    /// Whether it goes through the host's page cache.
    pub cached: bool,
}

/// What a guest from elsewhere is used to, and that has no setting. Copies of the VM have it too.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inherited {
    /// The build of the UEFI firmware. Variables fit only the build that wrote them.
    pub loader: Option<Loader>,
    /// Whether the chipset is i440FX, unless the VM is given a machine type.
    pub old_chipset: bool,
    /// Whether the hardware clock shows the host's local time, as Windows expects.
    pub local_clock: bool,
    /// Whether the guest gets Hyper-V's interfaces, with which Windows runs faster.
    pub hyperv: bool,
    /// The bridges that its cards were on. It may stay on them even if its node does not offer them.
    pub bridges: Vec<BridgeName>,
    /// For a copy or a restored VM, the default user of the template that the original had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<UserName>,
}

impl VmSpec {
    /// For a VM whose disks do not depend on its template. `version` is that template, if the cluster has it.
    pub fn leave_template(&mut self, version: Option<&TemplateVersion>) {
        let system =
            version.map_or_else(|| GuestSystem::of_template(self.image.template.as_str()), TemplateVersion::guest);
        let inherited = &mut self.hardware.inherited;
        inherited.user = system.user.or(inherited.user.take());
        self.image = ImageRef::none();
    }
}

impl Inherited {
    /// True for a VM that has none of it.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A build of the UEFI firmware on the VM's node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loader {
    /// The file with its code.
    pub code: String,
    /// The file with the variables of a new guest.
    pub template: Option<String>,
    /// Whether it supports Secure Boot.
    pub secure: bool,
}

/// What else happens when a VM is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    /// It becomes a plain libvirt domain.
    Release {
        /// Whether that domain is started.
        start: bool,
    },
    /// The files of its disks outside the pools are deleted too.
    WithUserDisks,
}
