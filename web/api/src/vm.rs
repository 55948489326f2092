//! VMs in the API.

mod create;
mod status;

pub use create::{Placement, PlacementPreview, StatedDefaults, VmCreate, VmCreateQuery, VmCreated};
pub use status::{Fetching, LastError, PendingChange, Silent, VmStatus};

use crate::{
    page::Limit,
    schema::{self, Firmware, RestartPolicy},
    time::Time,
    user_data::UserDataInfo,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::Ipv4Addr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    cloud_init::{Datasource, Imds},
    digest::Blake3,
    ids::{Generation, VmId},
    labels::Labels,
    name::{BridgeName, DiskName, NodeName, PoolName, TemplateName, VmName},
    size::ByteSize,
    vm::{Desired, Mac, Phase},
    vm_setting_names, vm_struct, vm_value,
};

vm_struct! {
    /// A VM, with its desired and observed state.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct Vm {
        {
            /// Its id, which never changes.
            #[schema(value_type = String)]
            pub id: VmId,
            /// Its name, unique in the cluster.
            #[schema(value_type = String)]
            pub name: VmName,
            /// The node it is placed on.
            #[schema(value_type = String)]
            pub node: NodeName,
            /// Its observed state.
            pub status: VmStatus,
            /// Its desired power state.
            #[schema(value_type = schema::Desired)]
            pub desired: Desired,
            /// Whether it is being deleted.
            #[schema(value_type = schema::Phase)]
            pub phase: Phase,
            /// Virtual CPUs.
            pub cpus: u32,
            /// Memory, in bytes.
            #[schema(value_type = u64)]
            pub memory: ByteSize,
            /// The size of the root disk, in bytes.
            #[schema(value_type = u64)]
            pub disk: ByteSize,
            /// The template version from which its root disk was created.
            pub template: TemplateRef,
            /// Its IP address.
            #[schema(value_type = String, format = Ipv4)]
            pub ip: Ipv4Addr,
            /// Its MAC address.
            #[schema(value_type = String)]
            pub mac: Mac,
            /// The MAC addresses of its cards on bridges, in the order of `bridges`.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[schema(value_type = Vec<String>)]
            pub bridge_macs: Vec<Mac>,
            /// Labels, for filters and for the scopes of tokens.
            #[schema(value_type = std::collections::BTreeMap<String, String>)]
            pub labels: Labels,
        }
        required(restart)
        answered(upkeep)
        {
            /// Its hardware, except for the sizes above.
            #[serde(flatten)]
            pub hardware: Hardware,
            /// OpenSSH public keys of the default user.
            pub ssh_keys: Vec<String>,
            /// Digest and size of its user-data, if it has any. The content is not shown.
            pub user_data: Option<UserDataInfo>,
            /// Digest and size of its network-config, if it has any.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub network_config: Option<UserDataInfo>,
            /// The cloud that the metadata service presents itself as.
            #[serde(default)]
            #[schema(value_type = schema::Datasource)]
            pub datasource: Datasource,
            /// Which versions of EC2 metadata requests are accepted.
            #[serde(default)]
            #[schema(value_type = schema::Imds)]
            pub imds: Imds,
            /// The instance id by which cloud-init recognises a new instance.
            #[serde(default)]
            pub instance_id: String,
            /// The identity of its guest. A backup that is restored over the VM, or after its deletion, has another `id` and
            /// the same `guest_id`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub guest_id: Option<VmId>,
            /// The generation, which grows with every change. The `ETag` begins with it.
            #[schema(value_type = u64)]
            pub generation: Generation,
            /// When it was created.
            pub created_at: Time,
            /// When it is deleted. Absent if it does not expire.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub expires_at: Option<Time>,
            /// Whether its expiry waits until someone sets it again, because an older state was put back.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub expiry_waits: bool,
        }
    }
}

/// A template version, with the template's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateRef {
    /// The template.
    #[schema(value_type = String)]
    pub name: TemplateName,
    /// BLAKE3 of the version's bytes.
    #[schema(value_type = String)]
    pub version: Blake3,
}

vm_struct! {
    /// The hardware of a VM, except for CPUs, memory and root disk.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct Hardware {
        answered(hardware)
        {
            /// The maximum to which its memory can grow while it runs, in bytes. Without this, it is the memory it boots with.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<u64>)]
            pub memory_max: Option<ByteSize>,
            /// The sizes of the disks besides the root disk, in bytes, by name. The name is the disk's serial number, so the
            /// guest finds it at `/dev/disk/by-id/virtio-NAME`.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, u64>)]
            pub disks: BTreeMap<DiskName, ByteSize>,
            /// The pools of those disks, unless all disks of the VM are in the default pool.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, String>)]
            pub disk_pools: BTreeMap<DiskName, PoolName>,
            /// The image in its CD drive.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub cd: Option<TemplateRef>,
            /// The image in its second CD drive.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub drivers_cd: Option<TemplateRef>,
            /// Host bridges to which it is connected, in addition to the cluster's network.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[schema(value_type = Vec<String>)]
            pub bridges: Vec<BridgeName>,
            /// The name of the libvirt domain that it has taken over.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub imported_from: Option<String>,
            /// For a copy or a restored VM, the default user of the template that the original had.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub default_user: Option<String>,
        }
    }
}

impl Default for Hardware {
    fn default() -> Self {
        vm_value! {
            Self { memory_max: None, disks: BTreeMap::new(), disk_pools: BTreeMap::new(), cd: None, drivers_cd: None, bridges: Vec::new(), imported_from: None, default_user: None, } default hardware
        }
    }
}

macro_rules! texts {
    ({ $of:expr } $($name:ident)*) => { vec![$((stringify!($name), $of.$name.to_string())),*] };
}

impl Vm {
    /// Its plain settings apart from the hardware: names and texts.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        vm_setting_names! { (texts) { self } general }
    }
}

impl Hardware {
    /// True if all its disks are in pools that this node has on Ceph or NFS.
    pub fn is_all_shared(&self, node: &crate::node::Node) -> bool {
        let of_disk = |name| self.disk_pools.get(name).cloned().unwrap_or_default();
        let mut used = self.disks.keys().map(of_disk).chain([self.pool.clone()]);
        used.all(|name| node.pools.iter().any(|pool| pool.name == name && matches!(pool.kind.as_str(), "rbd" | "nfs")))
    }

    /// True if it has disks outside the pools.
    pub fn has_user_disks(&self) -> bool {
        self.pool.is_outside() || self.disk_pools.values().any(PoolName::is_outside)
    }

    pub fn settings(&self) -> Vec<(&'static str, String)> {
        vm_setting_names! { (texts) { self } hardware }
    }
}

/// The query of `GET /vms`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct VmListQuery {
    /// Only VMs that match this [`Filter`](crate::filter::Filter): `node=n1 status=running label.env=prod`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The maximum number of items: 1 to 1000, all by default. `Waifu-Next` gives the value of `after` for the next
    /// page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    pub limit: Option<Limit>,
    /// Only items after this one, which need not exist any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub after: Option<VmName>,
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use expect_test::expect;
    use waifud_model::{
        observed::{SeenBy, VmState},
        time::Timestamp,
        vm::RestartPolicy,
    };

    /// A VM with most fields set.
    pub(crate) fn vm() -> Vm {
        let ip = Ipv4Addr::new(10, 77, 2, 14);
        Vm {
            id: VmId::from_random([7; 16]),
            name: VmName::new("web-1").unwrap(),
            node: NodeName::new("n2").unwrap(),
            status: VmStatus {
                state: VmState::Running,
                since: Some(Time(Timestamp(1_760_000_009_800))),
                pending: false,
                waits: Vec::new(),
                changes: Vec::new(),
                doing: None,
                held: None,
                ahead: None,
                migration: None,
                replica: None,
                protection: None,
                origins: None,
                home: None,
                stays: None,
                fetching: None,
                boot_warning: None,
                deletion_is_final: None,
                restarts: 0,
                agent: None,
                cpu_percent: Some(12),
                memory_used: Some(ByteSize::mib(3_174)),
                met: vec![SeenBy::Lease, SeenBy::Metadata],
                unseen: false,
                cloud_init_done: true,
                app: None,
                silent: None,
                last_error: None,
                ipv6: None,
                lan_addresses: Default::default(),
            },
            desired: Desired::Running,
            phase: Phase::Live,
            cpus: 2,
            memory: ByteSize::gib(4),
            disk: ByteSize::gib(10),
            template: TemplateRef { name: TemplateName::new("debian-12").unwrap(), version: Blake3::of(b"") },
            ip,
            mac: Mac::of(ip),
            bridge_macs: Vec::new(),
            labels: Labels::try_from(std::collections::BTreeMap::from([("env".to_owned(), "prod".to_owned())]))
                .unwrap(),
            restart: RestartPolicy::OnFailure,
            description: String::new(),
            protected: false,
            autostart: true,
            node_labels: Default::default(),
            spread: String::new(),
            failover: Default::default(),
            hardware: Hardware::default(),
            ssh_keys: vec!["ssh-ed25519 AAAA me".to_owned()],
            user_data: None,
            network_config: None,
            datasource: Datasource::NoCloud,
            imds: Imds::V2,
            instance_id: "i-78707070707070706".to_owned(),
            guest_id: None,
            generation: Generation::FIRST,
            created_at: Time(Timestamp(1_760_000_000_000)),
            start_after: Default::default(),
            max_loss: Default::default(),
            backup_without: Default::default(),
            update_at: Default::default(),
            update_system: false,
            outside: Default::default(),
            also_reaches: Default::default(),
            passive: false,
            further_addresses: Default::default(),
            expires_at: None,
            expiry_waits: false,
        }
    }

    #[test]
    fn vm_json_is_stable() {
        let vm = vm();
        expect![[r#"
            {
              "id": "ec270707-0707-4707-8707-070707070707",
              "name": "web-1",
              "node": "n2",
              "status": {
                "state": "running",
                "since": "2025-10-09T08:53:29.800Z",
                "pending": false,
                "met": [
                  "lease",
                  "metadata"
                ],
                "cloud_init_done": true,
                "cpu_percent": 12,
                "memory_used": 3328180224
              },
              "desired": "running",
              "phase": "live",
              "cpus": 2,
              "memory": 4294967296,
              "disk": 10737418240,
              "template": {
                "name": "debian-12",
                "version": "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262"
              },
              "ip": "10.77.2.14",
              "mac": "52:54:0a:4d:02:0e",
              "labels": {
                "env": "prod"
              },
              "restart": "on_failure",
              "protected": false,
              "autostart": true,
              "failover": "manual",
              "outside": "all",
              "passive": false,
              "update_system": false,
              "firmware": "bios",
              "cpu_model": "host",
              "pool": "default",
              "disk_bus": "virtio",
              "card_model": "virtio",
              "boot_order": "disk,cd",
              "os": "other",
              "secure_boot": false,
              "tpm": false,
              "nested": false,
              "disk_iops": 0,
              "cluster_card": true,
              "multiqueue": false,
              "generation_id": false,
              "virtio_mem": false,
              "any_mac": false,
              "ssh_keys": [
                "ssh-ed25519 AAAA me"
              ],
              "user_data": null,
              "datasource": "no_cloud",
              "imds": "v2",
              "instance_id": "i-78707070707070706",
              "generation": 1,
              "created_at": "2025-10-09T08:53:20.000Z"
            }"#]]
        .assert_eq(&serde_json::to_string_pretty(&vm).unwrap());
        assert_eq!(serde_json::from_str::<Vm>(&serde_json::to_string(&vm).unwrap()).unwrap(), vm);
    }
}
