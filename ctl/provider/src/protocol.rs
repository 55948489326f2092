//! The messages of OpenTofu's plugin protocol 6.3, with only the fields that the provider uses.
//!
//! Their numbers are those of `docs/plugin-protocol/tfplugin6.3.proto` in OpenTofu's repository. [`Planned`] has no
//! `requires_replace` on purpose.

use prost::Message;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DynamicValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) msgpack: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Diagnostic {
    #[prost(int32, tag = "1")]
    severity: i32,
    #[prost(string, tag = "2")]
    summary: String,
    #[prost(string, tag = "3")]
    detail: String,
}

impl Diagnostic {
    pub(crate) fn error(text: &str) -> Self {
        Self::new(1, text)
    }

    pub(crate) fn warning(text: &str) -> Self {
        Self::new(2, text)
    }

    /// OpenTofu hides warnings whose summary it has shown, so the summary is the line that names the object.
    fn new(severity: i32, text: &str) -> Self {
        let text = text.replace("--unchecked (Waifu-Unchecked: true)", "unchecked = true in the provider's block");
        let (summary, detail) = text.split_once('\n').unwrap_or((&text, ""));
        Self { severity, summary: summary.to_owned(), detail: detail.to_owned() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Schema {
    #[prost(message, optional, tag = "2")]
    pub(crate) block: Option<Block>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Block {
    #[prost(message, repeated, tag = "2")]
    pub(crate) attributes: Vec<Attribute>,
    #[prost(string, tag = "4")]
    pub(crate) description: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Attribute {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The type in JSON. The protocol has bytes here, which are encoded in the same way.
    #[prost(string, tag = "2")]
    pub(crate) kind: String,
    #[prost(string, tag = "3")]
    pub(crate) description: String,
    #[prost(bool, tag = "4")]
    pub(crate) required: bool,
    #[prost(bool, tag = "5")]
    pub(crate) optional: bool,
    #[prost(bool, tag = "6")]
    pub(crate) computed: bool,
    #[prost(bool, tag = "7")]
    pub(crate) sensitive: bool,
}

/// `GetProviderSchema.Response`.
#[derive(Message)]
pub(crate) struct Schemas {
    #[prost(message, optional, tag = "1")]
    pub(crate) provider: Option<Schema>,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(crate) resources: BTreeMap<String, Schema>,
    #[prost(btree_map = "string, message", tag = "3")]
    pub(crate) data_sources: BTreeMap<String, Schema>,
    #[prost(message, optional, tag = "6")]
    pub(crate) capabilities: Option<Capabilities>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Capabilities {
    #[prost(bool, tag = "1")]
    pub(crate) plan_destroy: bool,
}

/// The beginning of every request about a resource.
#[derive(Message)]
pub(crate) struct Named {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
}

/// The requests that configure the provider, validate a configuration, or read a data source.
#[derive(Message)]
pub(crate) struct WithValue {
    #[prost(message, optional, tag = "2")]
    pub(crate) value: Option<DynamicValue>,
}

/// `ReadResource.Request`. In all messages, `private` has the id of the resource's cluster.
#[derive(Message)]
pub(crate) struct Refresh {
    #[prost(message, optional, tag = "2")]
    pub(crate) prior: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
}

/// The requests of `PlanResourceChange` and `ApplyResourceChange`.
#[derive(Message)]
pub(crate) struct Change {
    #[prost(message, optional, tag = "2")]
    pub(crate) prior: Option<DynamicValue>,
    #[prost(message, optional, tag = "3")]
    pub(crate) planned: Option<DynamicValue>,
    #[prost(message, optional, tag = "4")]
    pub(crate) config: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) private: Vec<u8>,
}

/// `UpgradeResourceState.Request`.
#[derive(Message)]
pub(crate) struct Upgrade {
    #[prost(message, optional, tag = "3")]
    pub(crate) state: Option<RawState>,
}

#[derive(Message)]
pub(crate) struct RawState {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) json: Vec<u8>,
}

/// `ImportResourceState.Request`.
#[derive(Message)]
pub(crate) struct Import {
    #[prost(string, tag = "2")]
    pub(crate) id: String,
}

/// The responses of `ConfigureProvider` and `ValidateResourceConfig`.
#[derive(Message)]
pub(crate) struct Checked {
    #[prost(message, repeated, tag = "1")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// The responses of `UpgradeResourceState`, `ReadResource` and `ReadDataSource`.
#[derive(Message)]
pub(crate) struct Read {
    #[prost(message, optional, tag = "1")]
    pub(crate) state: Option<DynamicValue>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// Only for `ReadResource`.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
}

/// `PlanResourceChange.Response`.
#[derive(Message)]
pub(crate) struct Planned {
    #[prost(message, optional, tag = "1")]
    pub(crate) state: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// `ApplyResourceChange.Response`.
#[derive(Message)]
pub(crate) struct Applied {
    #[prost(message, optional, tag = "1")]
    pub(crate) state: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) private: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// `ImportResourceState.Response`.
#[derive(Message)]
pub(crate) struct Imported {
    #[prost(message, repeated, tag = "1")]
    pub(crate) resources: Vec<ImportedResource>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

#[derive(Message)]
pub(crate) struct ImportedResource {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) state: Option<DynamicValue>,
}
