//! The devices of nodes that VMs can be given: PCI and USB devices, whole disks, and directories.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::name::DeviceName;

/// A device that an administrator has named. VMs ask for it with their setting `devices`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Device {
    #[schema(value_type = String)]
    pub name: DeviceName,
    /// `pci`, `usb`, `disk` or `dir`.
    pub kind: String,
    /// What the name stands for on its node. A token with a scope gets `hidden`.
    pub source: String,
    /// Whether a VM outside the caller's scope has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_hidden_vm: bool,
}

impl Device {
    /// True if it holds data, which snapshots and backups leave out.
    pub fn has_data(&self) -> bool {
        matches!(self.kind.as_str(), "disk" | "dir")
    }
}

/// A device that is in a node's machine now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundDevice {
    /// `pci`, `usb` or `disk`.
    pub kind: String,
    /// Its PCI address, USB port or path.
    pub id: String,
    /// The device's description. For a PCI device, it also names the others in its IOMMU group.
    pub description: String,
    /// The name that it has been given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub name: Option<DeviceName>,
    /// Why no VM can have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}

/// The device that gets a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeviceChoice {
    /// `pci`, `usb`, `disk` or `dir`.
    pub kind: String,
    /// Its id in the scan, its vendor and product such as `1a86:55d4`, or the path of a directory.
    pub id: String,
    /// If the node has a device with this name, this one takes its place.
    #[serde(default)]
    pub replace: bool,
}
