//! What a node can give to guests besides CPUs, memory and disks: its devices, its VLANs, and programs such as that for
//! a TPM.

use crate::{
    cluster_settings::{Overcommit, SettingsChange},
    hardware::VlanSet,
    ids::NodeId,
    name::{BridgeName, DeviceName},
    vm::VmSpec,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Most devices of one VM.
pub const DEVICES_MAX: usize = 16;
/// Most named devices of one node. All are in its record.
pub const NODE_DEVICES_MAX: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostCommand {
    /// A node reports what it has found on its machine.
    Report(NodeId, Abilities),
    /// Names a device of a node. A name that the node has already gets the new source.
    AddDevice(NodeId, DeviceName, DeviceSource),
    RemoveDevice(NodeId, DeviceName),
    /// Changes the settings of a node, or those of the cluster and all its nodes. A node can only give the cluster its first time
    /// zone.
    Configure(Option<NodeId>, SettingsChange),
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Host {
    pub abilities: Abilities,
    /// The devices that an administrator has named.
    pub devices: BTreeMap<DeviceName, DeviceSource>,
    #[serde(skip_serializing_if = "Overcommit::is_none")]
    pub overcommit: Overcommit,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Abilities {
    pub lacks: BTreeSet<Ability>,
    /// The bridges that filter by VLAN, each with the VLANs that can leave it.
    pub vlans: BTreeMap<BridgeName, VlanSet>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ability {
    Tpm,
    SecureBoot,
    Nested,
    SharedDirs,
    NetRate,
}

/// What a device's name stands for on one node, with enough to tell it from a device that has taken its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceSource {
    /// All functions of an IOMMU group except bridges: their addresses, with vendor and product.
    Pci(BTreeMap<String, String>),
    /// Vendor and product, with the serial number if that is unique, or else the port.
    Usb {
        id: String,
        serial: Option<String>,
        port: Option<String>,
    },
    /// A path below `/dev/disk/by-id`.
    Disk(String),
    Dir(String),
}

impl DeviceSource {
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Pci(_) => "pci",
            Self::Usb { .. } => "usb",
            Self::Disk(_) => "disk",
            Self::Dir(_) => "dir",
        }
    }

    /// Only a directory can be given to several VMs.
    pub const fn is_shared(&self) -> bool {
        matches!(self, Self::Dir(_))
    }
}

impl fmt::Display for DeviceSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pci(functions) => {
                let words: Vec<_> = functions.iter().map(|(address, id)| format!("{address} ({id})")).collect();
                f.write_str(&words.join(", "))
            }
            Self::Usb { id, port: Some(port), .. } => write!(f, "{id} at port {port}"),
            Self::Usb { id, serial, .. } => write!(f, "{id} with serial {}", serial.as_deref().unwrap_or_default()),
            Self::Disk(path) | Self::Dir(path) => f.write_str(path),
        }
    }
}

/// Why a node cannot give a VM what a field asks for. The text continues a sentence that starts with the node's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Misfit {
    pub field: &'static str,
    pub why: String,
}

impl Ability {
    fn misfit(self) -> Misfit {
        let (field, why) = match self {
            Self::Tpm => {
                ("tpm", "cannot give a guest a TPM: that needs x86_64, and the packages swtpm and swtpm-tools")
            }
            Self::SecureBoot => {
                ("secure_boot", "has no firmware for Secure Boot: that needs x86_64, and the package ovmf")
            }
            Self::Nested => ("nested", "has nested virtualisation off: load kvm_intel or kvm_amd with nested=1"),
            Self::SharedDirs => ("devices", "cannot share directories: install virtiofsd"),
            Self::NetRate => ("net_rate", "cannot limit the rate of a network card: its kernel has no sch_sfq"),
        };
        Misfit { field, why: why.to_owned() }
    }
}

impl Host {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The devices of a VM that this node has.
    pub fn devices_of<'a>(&'a self, spec: &'a VmSpec) -> impl Iterator<Item = (&'a DeviceName, &'a DeviceSource)> {
        spec.hardware.devices.iter().filter_map(|name| self.devices.get_key_value(name))
    }

    /// The devices of a VM whose data no backup has, unless its owner has accepted that.
    pub fn not_backed_up(&self, spec: &VmSpec) -> Vec<DeviceName> {
        let with_data =
            self.devices_of(spec).filter(|(_, source)| matches!(source, DeviceSource::Disk(_) | DeviceSource::Dir(_)));
        with_data.map(|(name, _)| name.clone()).filter(|name| !spec.backup_without.contains(name)).collect()
    }

    /// All that this node lacks for a VM. Whether its devices are free is another question.
    pub fn misfits(&self, spec: &VmSpec) -> Vec<Misfit> {
        let hardware = &spec.hardware;
        let needs = |ability: &&Ability| match ability {
            Ability::Tpm => hardware.tpm,
            Ability::SecureBoot => hardware.secure_boot,
            Ability::Nested => hardware.nested,
            Ability::SharedDirs => self.devices_of(spec).any(|(_, source)| source.is_shared()),
            Ability::NetRate => hardware.net_rate.get().is_some(),
        };
        let lacking = self.abilities.lacks.iter().filter(needs).map(|ability| ability.misfit());
        let unknown = hardware.devices.iter().filter(|name| !self.devices.contains_key(*name));
        let unknown = unknown
            .map(|name| Misfit { field: "devices", why: format!("has no device {name}; see waifuctl device list") });
        let ignored = hardware.cards().filter_map(|(bridge, vlans)| {
            let wanted = vlans?.all();
            let why = match self.abilities.vlans.get(bridge) {
                None => format!(
                    "would ignore a VLAN on {bridge}, which does not filter by VLAN: ip link set {bridge} type bridge vlan_filtering 1"
                ),
                Some(carried) => {
                    let missing = wanted.first_outside(carried)?;
                    format!("does not carry VLAN {missing} out of {bridge}: bridge vlan add dev UPLINK vid {missing}")
                }
            };
            Some(Misfit { field: "vlans", why })
        });
        lacking.chain(unknown).chain(ignored).collect()
    }
}
