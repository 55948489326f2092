//! What describes a kind of object to all its clients.

use super::Fields;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use utoipa::{
    ToSchema,
    openapi::{RefOr, Schema},
};

/// The name of an object whose kind has no keys.
pub const SINGLE: &str = "default";

/// The fields of an object. All except its keys are optional, and none stands for the default.
pub trait Kind: Serialize + DeserializeOwned + ToSchema + Clone + Send + Sync + 'static {
    const INFO: Info;

    /// Its name in paths and plans, which follows from its keys.
    fn name(&self) -> String {
        SINGLE.to_owned()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Info {
    pub kind: &'static str,
    pub title: &'static str,
    /// The fields that identify an object.
    pub keys: &'static [&'static str],
    /// The fields that are only written. A document refers to a file or a variable for them.
    pub secrets: &'static [&'static str],
    /// The cloud-init documents. They may contain secrets, so plans show only their size.
    pub documents: &'static [&'static str],
    /// Further texts with several lines.
    pub texts: &'static [&'static str],
    /// The fields that `exact` does not reset, besides secrets and documents.
    pub kept: &'static [&'static str],
    /// The kinds that it depends on, each with the field that names that object; `""` for a kind without keys.
    pub refers: &'static [(&'static str, &'static str)],
    /// Whether `apply` changes it after the VMs.
    pub after_vms: bool,
    /// Whether `apply --exact` deletes one that no file has.
    pub is_swept: bool,
    /// Whether its objects exist without being created, and cannot be deleted.
    pub is_given: bool,
    /// Whether two clusters must not have the same one.
    pub is_exclusive: bool,
}

impl Info {
    /// A kind with nothing special.
    pub const fn new(kind: &'static str, title: &'static str, keys: &'static [&'static str]) -> Self {
        Self {
            kind,
            title,
            keys,
            secrets: &[],
            documents: &[],
            texts: &[],
            kept: &[],
            refers: &[],
            after_vms: false,
            is_swept: true,
            is_given: false,
            is_exclusive: false,
        }
    }

    /// Whether `exact` returns this field to its default when it is missing.
    pub fn is_reset(&self, field: &str) -> bool {
        ![self.keys, self.secrets, self.documents, self.kept].iter().any(|fields| fields.contains(&field))
    }

    /// Whether an object only is there, without anything that a person has chosen.
    pub fn is_blank(&self, spec: &Fields) -> bool {
        self.is_given && spec.keys().all(|field| self.keys.contains(&field.as_str()))
    }
}

/// A kind without its type.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub info: Info,
    /// Checks the fields of an object, and returns its name.
    pub read: fn(&Value) -> Result<String, serde_path_to_error::Error<serde_json::Error>>,
    /// Its schema, and adds those that it refers to.
    pub schema: fn(&mut NamedSchemas) -> RefOr<Schema>,
}

impl Row {
    pub const fn of<K: Kind>() -> Self {
        Self {
            info: K::INFO,
            read: |fields| serde_path_to_error::deserialize(fields).map(|object: K| object.name()),
            schema: |parts| {
                K::schemas(parts);
                K::schema()
            },
        }
    }

    /// The names of its fields in the order of its type, which neither JSON nor a schema keeps.
    pub fn fields(&self) -> Vec<String> {
        // serde lists them when it refuses another one.
        let refusal = (self.read)(&serde_json::json!({ "?": 0 })).err().map(|error| error.inner().to_string());
        refusal.iter().flat_map(|text| text.split('`').skip(3).step_by(2)).map(str::to_owned).collect()
    }
}

type NamedSchemas = Vec<(String, RefOr<Schema>)>;
