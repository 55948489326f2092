//! The named devices of nodes.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::name::{DeviceName, NodeName};

/// A device of a node that VMs can be given. It has one of `pci`, `usb`, `disk` and `dir`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeviceSpec {
    /// The name by which VMs and tokens know it. Devices that are alike may have one name on several nodes.
    #[schema(value_type = String)]
    pub name: DeviceName,
    /// Its node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// A PCI device, with the others of its IOMMU group: its address, or its vendor and product.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pci: Option<String>,
    /// A USB device: its vendor and product, or its port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usb: Option<String>,
    /// The path of a whole disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// The path of a directory, which several VMs can share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
}

impl Kind for DeviceSpec {
    const INFO: Info =
        Info { kept: &["pci", "usb", "disk", "dir"], ..Info::new("device", "Devices", &["name", "node"]) };

    fn name(&self) -> String {
        format!("{}:{}", self.node, self.name)
    }
}
