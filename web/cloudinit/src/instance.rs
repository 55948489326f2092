//! The data from which a VM's documents are rendered: everything that a guest may learn about itself, and nothing
//! else.
//!
//! The node creates an [`Instance`] from its replica. It can be serialised, for example for the cache, and then
//! renders the same documents.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::Ipv4Addr};
use waifud_model::{
    cloud_init::{CloudDefaults, CloudInit},
    ids::VmId,
    labels::Labels,
    name::{NodeName, TemplateName, VmName},
    node::Arch,
    size::ByteSize,
    time::Timestamp,
    vm::Mac,
};

/// The domain of guest names: `<vm>.waifu.internal`.
pub const DOMAIN: &str = "waifu.internal";

/// The information that a guest gets about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub id: VmId,
    /// The number in the instance-id. It is incremented when cloud-init has to run again.
    pub instance: u32,
    /// The VM's name, which is also its hostname.
    pub name: VmName,
    pub ip: Ipv4Addr,
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    pub mac: Mac,
    /// The DNS servers, in order.
    pub dns: Vec<Ipv4Addr>,
    /// The MTU of its network card, in bytes.
    pub mtu: u16,
    pub arch: Arch,
    pub cpus: u32,
    pub memory: ByteSize,
    /// The VM's own cloud-init settings: user-data, network-config (only supported by NoCloud), keys.
    pub cloud_init: CloudInit,
    /// The cluster's defaults for all guests; see [`crate::merge`].
    pub defaults: CloudDefaults,
    /// The node that it runs on. Guests see it as the availability zone; EC2's documents have a letter for it.
    pub node: NodeName,
    pub template: TemplateName,
    pub created_at: Timestamp,
    /// The labels, which are EC2's tags. An instance in the cache has none if an earlier version wrote it.
    #[serde(default)]
    pub labels: Labels,
    /// The id that the instance-id is made from, if the VM was restored from the backup of another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_id: Option<VmId>,
    #[serde(default)]
    pub cards: Cards,
}

/// How a guest's network cards are brought up. The default is a guest that configures its first card by DHCP.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Cards {
    pub lacks_cluster_card: bool,
    /// If waifud writes the network-config: the MAC addresses of the cards on bridges.
    pub configured: Option<Vec<Mac>>,
    /// The MAC addresses that cards on bridges have or may get, if a script is to bring those up.
    pub possible: Vec<Mac>,
}

/// The instance-id. When it changes, cloud-init runs again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InstanceId(String);

impl InstanceId {
    pub fn of(vm: VmId, instance: u32) -> Self {
        Self(waifud_model::cloud_init::instance_id(vm, instance))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Instance {
    pub fn instance_id(&self) -> InstanceId {
        InstanceId::of(self.guest_id.unwrap_or(self.id), self.instance)
    }

    /// The instance-id for OpenStack, which is a UUID: the VM's id with `instance` in its first 32 bits.
    ///
    /// It must differ from the system's UUID, which may be the VM's id. If they are equal, cloud-init uses its stored
    /// data without asking again, and would never see the next instance-id (22.4
    /// `DataSourceOpenStack.check_instance_id`, `cloudinit/stages.py` `_restore_from_checked_cache`).
    pub fn openstack_uuid(&self) -> String {
        let id = self.guest_id.unwrap_or(self.id).to_string();
        let rest = id.split_once('-').map_or("", |(_, rest)| rest);
        format!("{:08x}-{rest}", self.instance)
    }

    /// The fully qualified name. cloud-init splits it into hostname and domain at the first dot (22.4
    /// `cloudinit/sources/__init__.py`, `get_hostname`).
    pub fn fqdn(&self) -> String {
        format!("{}.{DOMAIN}", self.name)
    }
}

#[cfg(test)]
pub(crate) mod tests;
