//! OpenAPI schemas of the enums that come from `waifud-model`.
//!
//! The model does not depend on OpenAPI, so its enums cannot describe themselves. Each type here represents one of
//! them in `#[schema(value_type = …)]`. Its values come from the enum's serde form, so the schema always matches the
//! JSON.

use serde::Serialize;
use std::borrow::Cow;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ObjectBuilder, RefOr, Schema, Type},
};

fn string_enum<T: Serialize>(all: &[T]) -> RefOr<Schema> {
    let words = all.iter().filter_map(|value| serde_json::to_value(value).ok());
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(words)).into()
}

/// Lists every variant once. The list fills the schema, and a `match` over it fails to compile when the model gets a
/// new variant.
macro_rules! enum_schema {
    ($(#[$doc:meta])* $name:ident = $model:path { $($variant:ident),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $name;

        impl $name {
            const fn listed(value: $model) -> $model {
                use $model as Model;
                match value { $(Model::$variant)|+ => value }
            }
        }

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                use $model as Model;
                string_enum(&[$($name::listed(Model::$variant)),+])
            }
        }

        impl ToSchema for $name {
            fn name() -> Cow<'static, str> {
                Cow::Borrowed(stringify!($name))
            }
        }
    };
}

enum_schema!(
    /// [`waifud_model::observed::VmState`].
    VmState = waifud_model::observed::VmState {
        Pending,
        Fetching,
        Preparing,
        Running,
        Paused,
        Stopping,
        Stopped,
        Crashed,
        Failed,
        Deleting,
        Unknown
    }
);
enum_schema!(
    /// [`waifud_model::vm::Desired`].
    Desired = waifud_model::vm::Desired { Running, Stopped, Paused }
);
enum_schema!(
    /// [`waifud_model::vm::Phase`].
    Phase = waifud_model::vm::Phase { Live, Deleting }
);
enum_schema!(
    /// [`waifud_model::vm::RestartPolicy`].
    RestartPolicy = waifud_model::vm::RestartPolicy { OnFailure, Always, Never }
);
enum_schema!(
    /// [`waifud_model::hardware::Firmware`].
    Firmware = waifud_model::hardware::Firmware { Bios, Uefi }
);
enum_schema!(
    /// [`waifud_model::observed::Waiting`].
    Waiting = waifud_model::observed::Waiting { Cpus, Memory, Disks, Hardware, Cd, Network, CloudInit }
);
enum_schema!(
    /// [`waifud_model::cloud_init::Datasource`].
    Datasource = waifud_model::cloud_init::Datasource { NoCloud, Ec2, OpenStack }
);
enum_schema!(
    /// [`waifud_model::cloud_init::Imds`].
    Imds = waifud_model::cloud_init::Imds { Any, V2 }
);
enum_schema!(
    /// [`waifud_model::observed::Sighting`].
    Sighting = waifud_model::observed::SeenBy { Lease, Arp, Agent, Metadata }
);
enum_schema!(
    /// [`waifud_model::node::Arch`].
    Arch = waifud_model::node::Arch { X86_64, Aarch64 }
);
enum_schema!(
    /// [`waifud_model::template::ImageFormat`].
    ImageFormat = waifud_model::template::ImageFormat { Qcow2, Raw, Iso }
);
enum_schema!(
    /// [`waifud_model::token::Role`].
    Role = waifud_model::token::Role { User, Viewer, Operator, Admin }
);
enum_schema!(
    /// [`waifud_model::event::EventKind`].
    EventKind = waifud_model::event::EventKind {
        Created,
        Changed,
        Deleting,
        Deleted,
        Started,
        Stopped,
        Crashed,
        Failed,
        Opened
    }
);
enum_schema!(
    /// [`waifud_model::event::SubjectKind`].
    SubjectKind = waifud_model::event::SubjectKind { Cluster, Node, Vm, Template, Token, Peer }
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_values_match_the_json() {
        let schema = serde_json::to_value(Arch::schema()).unwrap();
        assert_eq!(schema, serde_json::json!({ "type": "string", "enum": ["x86_64", "aarch64"] }));
    }
}
