//! The documents of `waifuctl apply` and `waifuctl export`: descriptions of VMs, templates, forwards, rules and [objects](crate::object).
//!
//! This module has the typed fields of the documents and their JSON Schema. A field that a document omits is not
//! managed by it: a new VM gets the default, and an existing VM keeps its value. A field that is present is the
//! complete desired value, and `null` or an empty value removes it. Nothing here opens the files that a document
//! names, compares documents, or accesses the cluster.

mod compose;
mod describe;
mod json_schema;

pub use compose::ComposeDocument;
pub use describe::describe_vm;
pub(crate) use json_schema::Inline;
pub use json_schema::{json_schema, object_schema};

use crate::{
    firewall::NetRuleSpec,
    forward::ForwardCreate,
    schema::{self, Firmware, RestartPolicy},
    template::{TemplateSelector, with_system},
    user_data::UserDataIn,
    vm_change::given,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, fmt, net::Ipv4Addr};
use utoipa::ToSchema;
use waifud_model::{
    cloud_init::{Datasource, Imds},
    digest::{Sha256, Sha512},
    expiry::Life,
    labels::Labels,
    name::{BridgeName, DiskName, NodeName, PoolName, TemplateName, VmName},
    size::ByteSize,
    vm_struct, vm_value,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Document {
    Vm(Box<VmDocument>),
    /// A template, from which the disks of VMs are created.
    Template(TemplateDocument),
    Forward(ForwardDocument),
    Rule(NetRuleSpec),
    #[serde(untagged)]
    Object(ObjectDocument),
}

/// The values of `kind`. They are also the names of the lists in a file that groups its documents by kind (`[[vm]]`).
pub fn kinds() -> impl Iterator<Item = &'static str> {
    OWN_KINDS.into_iter().chain(crate::object::KINDS.iter().map(|row| row.info.kind))
}

/// The kinds that are no [objects](crate::object).
const OWN_KINDS: [&str; 4] = ["vm", "template", "forward", "rule"];

vm_struct! {
    /// A virtual machine. For a new VM, missing fields have their defaults. An existing VM keeps its values for them.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct VmDocument {
        {
            /// Its name, unique in the cluster.
            #[schema(value_type = String)]
            pub name: VmName,
            /// The template of its root disk: `debian-12`, or one version of it, `debian-12@9f3c21`. Only a new VM needs it.
            #[serde(default = "no_template", skip_serializing_if = "is_no_template")]
            #[schema(value_type = String)]
            pub template: TemplateSelector,
            /// The node on which it is created. Without this, the cluster chooses one. Only used when the VM is created.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub node: Option<NodeName>,
            /// Its address. Without this, it gets one of its node's subnet. Only used when the VM is created.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>, format = Ipv4)]
            pub address: Option<Ipv4Addr>,
            /// The id of one of its backups. `apply --disks-from` needs it if the VM was renamed after the newest one.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub backup: Option<Sha256>,
            /// The time from its creation after which it is deleted, such as `2h`; or `never`. For an existing VM, only a value that
            /// puts its deletion off counts.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub expires: Option<Life>,
            /// The time between two rounds of its replica, such as `1m`. With `null`, its replica is deleted, whatever the
            /// safety rules say. `default` leaves it to them.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<String>)]
            pub replica_every: Option<Option<String>>,
            /// The node for that replica. Without this, the cluster chooses one. Only used when the replica is created.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub replica_node: Option<NodeName>,
            /// Whether it should run. Without this, a new VM is started.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub running: Option<bool>,
            /// Virtual CPUs.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub cpus: Option<u32>,
            /// Memory.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub memory: Option<Size>,
            /// The maximum to which its memory can grow while it runs. `null` means the memory it boots with.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<Size>)]
            pub memory_max: Option<Option<Size>>,
            /// The size of the root disk. Disks cannot shrink.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub disk: Option<Size>,
            /// All disks besides the root disk. Existing disks that are not listed are deleted with their data.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<BTreeMap<String, Size>>)]
            pub disks: Option<BTreeMap<DiskName, Size>>,
            /// The pools of such disks. An existing disk is moved there.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<BTreeMap<String, String>>)]
            pub disk_pools: Option<BTreeMap<DiskName, PoolName>>,
            /// The image in its CD drive: a template in ISO format, or `null` for none.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<String>)]
            pub cd: Option<Option<TemplateSelector>>,
            /// The same for its second CD drive, which usually has the drivers for Windows.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<String>)]
            pub drivers_cd: Option<Option<TemplateSelector>>,
            /// All host bridges to which it is connected, in addition to the cluster's network.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<Vec<String>>)]
            pub bridges: Option<Vec<BridgeName>>,
        }
        updated(hardware)
        {
            /// All its labels.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<BTreeMap<String, String>>)]
            pub labels: Option<Labels>,
        }
        updated(upkeep)
        updated(restart)
        {
            /// All OpenSSH public keys of the default user.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub ssh_keys: Option<Vec<String>>,
            /// Files with more public keys, relative to the document. Together with `ssh_keys` they are the complete list.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub ssh_key_files: Option<Vec<String>>,
            /// cloud-init user-data: a text, which is used byte for byte; a mapping, which is a cloud-config; `{base64: …}`;
            /// or `null` for none.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<json_schema::Inline>)]
            pub user_data: Option<Option<UserDataIn>>,
            /// A file with the user-data, relative to the document.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub user_data_file: Option<String>,
            /// cloud-init network-config, in the same forms as `user_data`. With `null`, the guest uses DHCP.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<json_schema::Inline>)]
            pub network_config: Option<Option<UserDataIn>>,
            /// A file with the network-config, relative to the document.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub network_config_file: Option<String>,
            /// The cloud that the metadata service presents itself as.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<schema::Datasource>)]
            pub datasource: Option<Datasource>,
            /// Which versions of EC2 metadata requests are accepted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<schema::Imds>)]
            pub imds: Option<Imds>,
            /// The stack that it runs as an app; a text is its `path`. With this, the default template is `apps`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub compose: Option<ComposeDocument>,
        }
    }
}

/// What a document has that names no template.
fn no_template() -> TemplateSelector {
    TemplateName::none().into()
}

/// Users' files may have that name with a version of zeros.
pub fn is_no_template(template: &TemplateSelector) -> bool {
    template.name == TemplateName::none()
}

impl VmDocument {
    pub const fn new(name: VmName, template: TemplateSelector) -> Self {
        vm_value! {
            Self {
                name,
                template,
                node: None,
                address: None,
                backup: None,
                expires: None,
                replica_every: None,
                replica_node: None,
                running: None,
                cpus: None,
                memory: None,
                memory_max: None,
                disk: None,
                disks: None,
                disk_pools: None,
                cd: None,
                drivers_cd: None,
                bridges: None,
                labels: None,
                ssh_keys: None,
                ssh_key_files: None,
                user_data: None,
                user_data_file: None,
                network_config: None,
                network_config_file: None,
                datasource: None,
                imds: None,
                compose: None,
            } none all
        }
    }
}

with_system! {
    /// A template: an image from a URL, or from a file relative to the document. If the template has no version with the
    /// same bytes, one is added.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct TemplateDocument {
        /// Its name.
        #[schema(value_type = String)]
        pub name: TemplateName,
        /// The http or https URL from which a node downloads the image. Requires `sha256` or `sha512`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub url: Option<String>,
        /// An image file on this machine, relative to the document.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub file: Option<String>,
        /// The SHA-256 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha256: Option<Sha256>,
        /// The SHA-512 that the image must have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<String>)]
        pub sha512: Option<Sha512>,
        /// What it follows in place of one fixed image: `catalog:debian-13`, or a URL. It is refreshed from there.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub upstream: Option<String>,
        /// The URL of the file of checksums for such a URL. Without this, that must be https.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub sums: Option<String>,
        /// Unused versions that are older than the newest this many are deleted; 0 keeps all.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub keep: Option<u32>,
        /// Whether it is only refreshed on request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub manual_refresh: Option<bool>,
    } described by schema
}

/// A forward, as `export` writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ForwardDocument {
    #[serde(flatten)]
    pub forward: ForwardCreate,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

/// An [object](crate::object), as `export` writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ObjectDocument {
    pub kind: &'static str,
    #[serde(skip)]
    pub name: String,
    #[serde(flatten)]
    pub fields: OrderedFields,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderedFields(pub Vec<(String, serde_json::Value)>);

impl Serialize for OrderedFields {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// A number of bytes, with or without a unit: `512M`, `1.5G`, `1048576`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub ByteSize);

impl fmt::Display for Size {
    /// Uses the largest unit that needs no fraction, so that parsing gives the same number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(&str, u64); 4] = [("T", 1 << 40), ("G", 1 << 30), ("M", 1 << 20), ("K", 1 << 10)];
        let bytes = self.0.as_bytes();
        match UNITS.iter().find(|(_, size)| bytes > 0 && bytes.is_multiple_of(*size)) {
            Some((unit, size)) => write!(f, "{}{unit}", bytes / size),
            None if (1..1 << 20).contains(&bytes) => write!(f, "{bytes}B"),
            None => write!(f, "{bytes}"),
        }
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        ByteSize::deserialize(d).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_back_to_the_same_number() {
        for (bytes, text) in
            [(0, "0"), (1, "1B"), (1 << 30, "1G"), (3 << 29, "1536M"), (1025, "1025B"), (1 << 40, "1T")]
        {
            let size = Size(ByteSize::bytes(bytes));
            assert_eq!(size.to_string(), text);
            assert_eq!(serde_json::from_value::<Size>(serde_json::json!(text)).unwrap(), size);
        }
    }

    #[test]
    fn null_differs_from_missing_field() {
        let read = |json| serde_json::from_str::<VmDocument>(json);
        let null = read(r#"{"name":"a","template":"t","cd":null,"user_data":null,"memory_max":null}"#).unwrap();
        assert_eq!((null.cd.clone(), null.user_data.clone(), null.memory_max), (Some(None), Some(None), Some(None)));
        let json = serde_json::to_string(&Document::Vm(Box::new(null))).unwrap();
        assert_eq!(json, r#"{"kind":"vm","name":"a","template":"t","memory_max":null,"cd":null,"user_data":null}"#);
        let bare = VmDocument::new("a".parse().unwrap(), "t".parse().unwrap());
        assert_eq!(read(r#"{"name":"a","template":"t"}"#).unwrap(), bare);
    }
}
