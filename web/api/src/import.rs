//! Importing a VM from the disk files of another hypervisor.
//!
//! The body of `POST /imports` is a [`VmImport`] as one line of JSON, followed by the data of the files in blocks. Each
//! block is a [`BlockHeader`] and its bytes. Blocks may come in any order, and what no block covers is zeros. The last
//! header is [`BlockHeader::END`]; without it, nothing is imported.

use crate::{
    problem::Problem,
    schema::{self, Firmware},
    vm::Placement,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    hardware,
    labels::Labels,
    name::{BridgeName, DiskName, NodeName, PoolName, VmName},
    node::Arch,
    size::ByteSize,
    vm_struct,
};

vm_struct! {
    /// A VM to create from files.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct VmImport {
        {
            /// Its name.
            #[schema(value_type = String)]
            pub name: VmName,
            /// Virtual CPUs.
            pub cpus: u32,
            /// Memory, in bytes or as a text like `512M`.
            #[schema(value_type = u64)]
            pub memory: ByteSize,
            /// The disk that it boots from.
            pub root: DiskFile,
            /// Its other disks, in the order in which the guest sees them.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            pub disks: Vec<NamedDiskFile>,
            /// The node on which it must be placed. Without this, the cluster chooses one.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub node: Option<NodeName>,
            /// The architecture of its guest. Without this, it may be placed on any node.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<schema::Arch>)]
            pub arch: Option<Arch>,
            /// Labels, for filters and for the scopes of tokens.
            #[serde(default, skip_serializing_if = "Labels::is_empty")]
            #[schema(value_type = std::collections::BTreeMap<String, String>)]
            pub labels: Labels,
            /// Host bridges to which it is connected, in addition to the cluster's network.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[schema(value_type = Vec<String>)]
            pub bridges: Vec<BridgeName>,
            /// Whether to leave it stopped.
            #[serde(default)]
            pub stopped: bool,
            /// Whether it gets the time zone of the node, as Windows expects.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub local_clock: bool,
            /// Its place in a start order. It gets the label `start-order` with this number, and starts after the VMs with
            /// the next lower one.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub start_order: Option<u32>,
            /// Its description.
            #[serde(default, skip_serializing_if = "String::is_empty")]
            pub description: String,
            /// Whether it is protected against deletion. Since feature level 5.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub protected: bool,
        }
        requested(hardware)
    }
}

impl VmImport {
    /// The files of all disks. A block names its file by its position here.
    pub fn files(&self) -> impl Iterator<Item = DiskFile> {
        std::iter::once(self.root).chain(self.disks.iter().map(|disk| disk.file))
    }
}

/// The file from which a disk is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskFile {
    /// Its format. The node never guesses it, because a guest can write any header to a raw disk.
    pub format: DiskFormat,
    /// The length of the file in bytes, including its holes.
    pub length: u64,
    /// The size of the new disk in bytes: at least that of the disk in the file.
    #[schema(value_type = u64)]
    pub size: ByteSize,
}

/// A data disk to import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedDiskFile {
    /// Its name.
    #[schema(value_type = String)]
    pub name: DiskName,
    /// Its file.
    pub file: DiskFile,
}

/// The format of a file that contains a whole disk, and names no other file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    /// The bytes that the guest sees.
    Raw,
    /// QEMU's format.
    Qcow2,
    /// VMware's `monolithicSparse` or `streamOptimized`.
    Vmdk,
}

/// The answer to `POST /imports/preview`. Nothing is created or reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportPreview {
    /// Where the VM would be placed, and why.
    pub placement: Placement,
}

/// What a user has decided about an import. The rest comes from the files, or is guessed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportChoices {
    #[schema(value_type = Option<String>)]
    pub name: Option<VmName>,
    pub cpus: Option<u32>,
    #[schema(value_type = Option<u64>)]
    pub memory: Option<ByteSize>,
    #[schema(value_type = Option<Firmware>)]
    pub firmware: Option<hardware::Firmware>,
    #[schema(value_type = Option<String>)]
    pub disk_bus: Option<hardware::DiskBus>,
    #[schema(value_type = Option<String>)]
    pub card_model: Option<hardware::CardModel>,
    /// The disk that it boots from.
    #[schema(value_type = Option<String>)]
    pub boot_disk: Option<DiskName>,
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    #[schema(value_type = String)]
    pub pool: PoolName,
    /// A bridge for each network card that is kept.
    #[schema(value_type = Vec<String>)]
    pub bridges: Vec<BridgeName>,
    /// Other MAC addresses for those cards.
    #[schema(value_type = Option<String>)]
    pub macs: Option<hardware::CardMacs>,
    /// Other VLANs for those cards.
    #[schema(value_type = Option<String>)]
    pub vlans: Option<hardware::CardVlans>,
    pub secure_boot: Option<bool>,
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub labels: Labels,
    pub stopped: bool,
}

/// A file that a node keeps for an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Uploaded {
    pub id: String,
}

/// The query of `POST /imports/uploads`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UploadQuery {
    /// The name of the file, by which other files of the VM refer to it.
    pub file: String,
    /// Its length in bytes.
    pub length: u64,
}

/// A VM to create from uploaded files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadImport {
    /// The ids of all its files.
    pub uploads: Vec<String>,
    /// Disks to leave out.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub without_disks: Vec<DiskName>,
    #[serde(default)]
    pub choices: ImportChoices,
}

/// What an import of uploaded files would create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportPlan {
    pub vm: VmImport,
    /// The plan for people. The part `notes` has what is not kept.
    pub parts: Vec<PlanPart>,
    /// Why the cluster would refuse the VM. Other choices may help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanPart {
    pub title: String,
    pub lines: Vec<String>,
}

/// What precedes the bytes of a block: its three numbers in this order, with the highest byte first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockHeader {
    /// Its file, as a position in [`VmImport::files`], or [`Self::VARIABLES`] or [`Self::TPM`].
    pub file: u32,
    /// How many bytes follow, at most [`Self::LENGTH_MAX`]. An empty block shows that the sender is still there.
    pub length: u32,
    /// Where they belong in the file.
    pub offset: u64,
}

impl BlockHeader {
    /// The number for Proxmox's volume with the UEFI variables.
    pub const VARIABLES: u32 = 1000;
    /// The number for its volume with the TPM's state.
    pub const TPM: u32 = 1001;
    pub const SIZE: usize = 16;
    pub const LENGTH_MAX: u32 = 1 << 20;
    /// The sender has read all files without an error. All its bits are set.
    pub const END: Self = Self { file: u32::MAX, length: u32::MAX, offset: u64::MAX };

    pub fn to_bytes(self) -> [u8; Self::SIZE] {
        (u128::from(self.file) << 96 | u128::from(self.length) << 64 | u128::from(self.offset)).to_be_bytes()
    }

    pub const fn from_bytes(bytes: [u8; Self::SIZE]) -> Self {
        let all = u128::from_be_bytes(bytes);
        Self { file: (all >> 96) as u32, length: (all >> 64) as u32, offset: all as u64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_header_has_the_documented_bytes() {
        let header = BlockHeader { file: 1, length: 2, offset: 3 };
        assert_eq!(header.to_bytes(), [0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(BlockHeader::from_bytes(header.to_bytes()), header);
        assert_eq!(BlockHeader::END.to_bytes(), [0xff; 16]);
    }
}
