//! The request to create a VM, and its answers.

use super::{TemplateRef, Vm};
use crate::{
    problem::NodeEvidence,
    schema::{self, Firmware, RestartPolicy},
    template::TemplateSelector,
    user_data::UserDataIn,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::Ipv4Addr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    cloud_init::{Datasource, Imds},
    expiry::Life,
    failover::FailoverPolicy,
    forward::Ports,
    hardware::CpuModel,
    hardware::{GuestOs, MachineType},
    labels::Labels,
    name::{BridgeName, DiskName, NodeName, PoolName, VmName},
    size::ByteSize,
    vm_struct, vm_value,
};

vm_struct! {
    /// A VM to create.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct VmCreate {
        {
            /// Its name. Without this, a name is generated.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub name: Option<VmName>,
            /// The template of its root disk: `debian-12`, or one version of it, `debian-12@9f3c21`.
            #[schema(value_type = String)]
            pub template: TemplateSelector,
            /// Virtual CPUs; 1 by default, or what its system needs.
            #[serde(default = "VmCreate::default_cpus")]
            pub cpus: u32,
            /// Memory, in bytes or as a text like `512M`; 512 MiB by default, or what its system needs.
            #[serde(default = "VmCreate::default_memory")]
            #[schema(value_type = u64)]
            pub memory: ByteSize,
            /// The size of the root disk, in bytes or as a text like `10G`. The default is 10 GiB, or the template's size if
            /// that is larger.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<u64>)]
            pub disk: Option<ByteSize>,
            /// The node on which it must be placed. Without this, the cluster chooses one.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub node: Option<NodeName>,
            /// Its address: any free one of the cluster's range. Without this, it gets one of its node's subnet.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>, format = Ipv4)]
            pub address: Option<Ipv4Addr>,
            /// cloud-init user-data, byte for byte.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub user_data: Option<UserDataIn>,
            /// cloud-init network-config, byte for byte. Without it, the guest uses DHCP.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub network_config: Option<UserDataIn>,
            /// OpenSSH public keys for the default user.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            pub ssh_keys: Vec<String>,
            /// The cloud that the metadata service presents itself as; `no_cloud` by default.
            #[serde(default)]
            #[schema(value_type = schema::Datasource)]
            pub datasource: Datasource,
            /// Which versions of EC2 metadata requests are accepted; `any` by default.
            #[serde(default)]
            #[schema(value_type = schema::Imds)]
            pub imds: Imds,
            /// Labels, for filters and for the scopes of tokens.
            #[serde(default, skip_serializing_if = "Labels::is_empty")]
            #[schema(value_type = std::collections::BTreeMap<String, String>)]
            pub labels: Labels,
        }
        requested(restart)
        requested(upkeep)
        requested(hardware)
        {
            /// The maximum to which its memory can grow while it runs, in bytes or as a text. Without this, it is up to
            /// twice the memory if its node has plenty, and otherwise the memory.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<u64>)]
            pub memory_max: Option<ByteSize>,
            /// Empty disks to create besides the root disk: names and sizes.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, u64>)]
            pub disks: BTreeMap<DiskName, ByteSize>,
            /// The pools of those disks. By default they are in that of the root disk.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, String>)]
            pub disk_pools: BTreeMap<DiskName, PoolName>,
            /// An ISO image for its CD drive, such as an installer: a template in that format.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub cd: Option<TemplateSelector>,
            /// An ISO image for a second CD drive. An installer of Windows gets the template `virtio-win`, if there is one,
            /// unless this is `no-template`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub drivers_cd: Option<TemplateSelector>,
            /// Host bridges to which it is connected, in addition to the cluster's network.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[schema(value_type = Vec<String>)]
            pub bridges: Vec<BridgeName>,
            /// Ports of all hosts that lead to it, such as `8080:80` or `53/udp`.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            #[schema(value_type = Vec<String>)]
            pub forwards: Vec<Ports>,
            /// The time after which it is deleted, such as `2h`. The default is `never`, or the longest life that the token allows.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub expires: Option<Life>,
            /// It runs one job and is then deleted, so safety rules and backup schedules by label leave it out while it expires.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub job: bool,
            /// Whether to start it immediately; true by default.
            #[serde(default = "VmCreate::default_start")]
            pub start: bool,
        }
    }
}

/// Defaults that a request names. [`VmCreate`] cannot tell them from missing values, which the cluster or the template choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StatedDefaults {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub os: Option<GuestOs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub multiqueue: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation_id: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtio_mem: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverPolicy>,
    /// The opposite for two fields that [`VmCreate`] always has: whether the request leaves `cpus` to the cluster.
    #[serde(skip)]
    pub leaves_cpus: bool,
    #[serde(skip)]
    pub leaves_memory: bool,
}

impl StatedDefaults {
    /// Keeps those of the values that are defaults.
    #[must_use]
    pub fn without_others(self) -> Self {
        Self {
            machine: self.machine.filter(MachineType::is_newest),
            os: self.os.filter(GuestOs::is_other),
            multiqueue: self.multiqueue.filter(|is_on| !is_on),
            generation_id: self.generation_id.filter(|is_on| !is_on),
            virtio_mem: self.virtio_mem.filter(|is_on| !is_on),
            failover: self.failover.filter(|policy| *policy == FailoverPolicy::Manual),
            ..self
        }
    }

    pub fn in_document(document: &crate::document::VmDocument) -> Self {
        let &crate::document::VmDocument {
            machine,
            os,
            multiqueue,
            generation_id,
            virtio_mem,
            failover,
            cpus,
            memory,
            memory_max,
            ..
        } = document;
        // A maximum of `null` is sent as the memory.
        let leaves_memory = memory.is_none() && memory_max != Some(None);
        Self {
            machine,
            os,
            multiqueue,
            generation_id,
            virtio_mem,
            failover,
            leaves_cpus: cpus.is_none(),
            leaves_memory,
        }
        .without_others()
    }
}

impl VmCreate {
    /// A VM from `template`, with defaults for everything else.
    pub fn from_template(template: TemplateSelector) -> Self {
        let create = vm_value! {
            Self {
                name: None,
                template,
                cpus: Self::default_cpus(),
                memory: Self::default_memory(),
                disk: None,
                node: None,
                address: None,
                user_data: None,
                network_config: None,
                ssh_keys: Vec::new(),
                datasource: Datasource::default(),
                imds: Imds::default(),
                labels: Labels::default(),
                memory_max: None,
                disks: BTreeMap::new(),
                disk_pools: BTreeMap::new(),
                cd: None,
                drivers_cd: None,
                bridges: Vec::new(),
                forwards: Vec::new(),
                expires: None,
                job: false,
                start: Self::default_start(),
            } default all
        };
        // The cluster chooses the model. The table's default is that of records from before it did.
        Self { cpu_model: CpuModel::unspecified(), ..create }
    }

    pub const fn default_cpus() -> u32 {
        1
    }

    pub const fn default_memory() -> ByteSize {
        ByteSize::mib(512)
    }

    /// The default size of the root disk, unless the template needs more.
    pub const fn default_disk() -> ByteSize {
        ByteSize::gib(10)
    }

    const fn default_start() -> bool {
        true
    }
}

/// The answer to a request that created a VM. Its node is still preparing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmCreated {
    /// The VM.
    pub vm: Vm,
    /// Where it was placed, and why.
    pub placement: Placement,
    /// Warnings about its cloud-init documents, without quoting their content.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Where a VM is placed, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    /// The chosen node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// Why this node was chosen: `most free memory of 3`.
    pub reason: String,
    /// Whether another node is just as good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tie: bool,
    /// The nodes that could not take it, each with its reason.
    pub rejected: Vec<NodeEvidence>,
}

/// The answer to `POST /vms?dry_run=true`: where the VM would be placed, and with which template and disk. Nothing is
/// created or reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacementPreview {
    /// Where it would be placed, and why.
    pub placement: Placement,
    /// The template version from which it would be created.
    pub template: TemplateRef,
    /// The size of its root disk, in bytes.
    #[schema(value_type = u64)]
    pub disk: ByteSize,
    /// Its virtual CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// Its memory, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory: Option<ByteSize>,
    /// The rest of its hardware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<super::Hardware>,
    /// Warnings about its cloud-init documents, without quoting their content.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The query of `POST /vms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct VmCreateQuery {
    /// Only show where the VM would be placed.
    #[serde(default)]
    pub dry_run: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn minimal_request_gets_defaults() {
        let request: VmCreate = serde_json::from_str(r#"{"template":"debian-12"}"#).unwrap();
        assert_eq!(request, VmCreate::from_template("debian-12".parse().unwrap()));
        expect![[r#"{"template":"debian-12","cpus":1,"memory":536870912,"datasource":"no_cloud","imds":"any","restart":"on_failure","firmware":"bios","start":true}"#]]
            .assert_eq(&serde_json::to_string(&request).unwrap());
    }

    #[test]
    fn unknown_field_is_rejected_by_name() {
        let error = serde_json::from_str::<VmCreate>(r#"{"template":"debian-12","memroy":"4G"}"#).unwrap_err();
        expect!["unknown field `memroy`, expected one of `name`, `template`, `cpus`, `memory`, `disk`, `node`, `address`, `user_data`, `network_config`, `ssh_keys`, `datasource`, `imds`, `labels`, `restart`, `description`, `protected`, `autostart`, `node_labels`, `spread`, `failover`, `start_after`, `max_loss`, `outside`, `also_reaches`, `backup_without`, `passive`, `further_addresses`, `update_at`, `update_system`, `firmware`, `cpu_model`, `machine`, `pool`, `macs`, `disk_bus`, `card_model`, `boot_order`, `os`, `secure_boot`, `tpm`, `time_zone`, `nested`, `video_memory`, `disk_rate`, `disk_iops`, `net_rate`, `vlans`, `devices`, `cluster_card`, `cpu_features`, `multiqueue`, `generation_id`, `virtio_mem`, `any_mac`, `memory_max`, `disks`, `disk_pools`, `cd`, `drivers_cd`, `bridges`, `forwards`, `expires`, `job`, `start` at line 1 column 32"].assert_eq(&error.to_string());
    }
}
