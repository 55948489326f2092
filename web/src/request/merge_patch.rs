//! JSON merge patches (RFC 7396), in which `null` removes a member.
//!
//! A setting that is removed has its default again. This applies only to bodies with the media type
//! [`MEDIA_TYPE`]: in `application/json`, clients have always been able to send `null` for fields that they do not
//! change.

use super::field_errors;
use crate::problem::Failure;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use utoipa::PartialSchema;
use waifud_api::{node::NodeUpdate, problem::FieldError, vm_change::VmUpdate};
use waifud_control::error::ControlError;
use waifud_model::{
    labels::{LabelPatch, Labels},
    vm_setting_names,
};

pub(crate) const MEDIA_TYPE: &str = "application/merge-patch+json";

/// Changes of an object that can be written as a merge patch.
pub(crate) trait MergePatch: DeserializeOwned + PartialSchema {
    /// What `null` means for a field at the top level.
    fn removed(field: &str) -> Removal;
}

/// The meaning of `null` for a field.
#[derive(Debug, PartialEq)]
pub(crate) enum Removal {
    /// The type of the changes understands `null` itself, or does not have the field.
    Parsed,
    /// The field has this value again.
    Default(Value),
    /// All labels of the object are removed.
    Labels,
    /// The field cannot be removed, for this reason.
    Refused(&'static str),
}

impl MergePatch for VmUpdate {
    fn removed(field: &str) -> Removal {
        match field {
            "labels" => Removal::Labels,
            "bridges" => Removal::Default(json!([])),
            "cpus" | "memory" | "disk" | "disk_pools" => Removal::Refused("every VM has it, so it cannot be removed"),
            // Deleting all data with one word would be too easy.
            "disks" => Removal::Refused("name each disk to delete, for example {\"data\": null}"),
            _ => default_setting(field).map_or(Removal::Parsed, Removal::Default),
        }
    }
}

impl MergePatch for NodeUpdate {
    fn removed(field: &str) -> Removal {
        if field == "labels" { Removal::Labels } else { Removal::Parsed }
    }
}

/// Lists the plain settings of a VM with their defaults in JSON.
macro_rules! defaults {
    ({} $($name:ident)*) => {
        [$((stringify!($name), serde_json::to_value(waifud_model::settings::default::$name()))),*]
    };
}

fn default_setting(field: &str) -> Option<Value> {
    let defaults = vm_setting_names! { (defaults) {} all };
    defaults.into_iter().find(|(name, _)| *name == field)?.1.ok()
}

/// Parses a merge patch. Returns the changes, and true if it removes all labels.
pub(crate) fn parse<T: MergePatch>(bytes: &[u8]) -> Result<(T, bool), Failure> {
    // The general parser describes bodies that are no objects.
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(bytes) else {
        return field_errors::parse(bytes).map(|changes| (changes, false));
    };
    let mut removes_labels = false;
    let mut refused = Vec::new();
    fields.retain(|field, value| {
        if !value.is_null() {
            return true;
        }
        match T::removed(field) {
            Removal::Parsed => return true,
            Removal::Default(default) => {
                *value = default;
                return true;
            }
            Removal::Labels => removes_labels = true,
            Removal::Refused(why) => refused.push(FieldError { field: field.clone(), message: why.to_owned() }),
        }
        false
    });
    let explicit = Value::Object(fields).to_string();
    match field_errors::parse(explicit.as_bytes()) {
        Ok(changes) if refused.is_empty() => Ok((changes, removes_labels)),
        Ok(_) => Err(ControlError::Fields { errors: refused, is_syntax: false }.into()),
        Err(Failure::Control(ControlError::Fields { mut errors, is_syntax })) => {
            errors.append(&mut refused);
            Err(ControlError::Fields { errors, is_syntax }.into())
        }
        Err(other) => Err(other),
    }
}

/// The changes that remove all `labels`.
pub(crate) fn without(labels: &Labels) -> LabelPatch {
    LabelPatch(labels.iter().map(|(key, _)| (key.to_owned(), None)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_resets_settings_to_their_defaults() {
        let patch =
            br#"{"description":null,"autostart":null,"protected":null,"restart":null,"bridges":null,"cd":null}"#;
        let (update, removes_labels) = parse::<VmUpdate>(patch).unwrap();
        assert!(!removes_labels);
        assert_eq!(
            (update.description.as_deref(), update.autostart, update.protected),
            (Some(""), Some(true), Some(false))
        );
        assert_eq!((update.bridges, update.cd), (Some(Vec::new()), Some(None)));
        assert!(update.restart.is_some() && update.firmware.is_none() && update.cpus.is_none());
    }

    #[test]
    fn null_removes_all_labels_but_no_required_value() {
        assert!(parse::<NodeUpdate>(br#"{"labels":null}"#).unwrap().1);
        assert!(parse::<VmUpdate>(br#"{"labels":null}"#).unwrap().1);
        assert!(!parse::<VmUpdate>(br#"{"labels":{"a":null}}"#).unwrap().1);
        let refused = parse::<VmUpdate>(br#"{"cpus":null,"disks":null,"memory":true}"#).unwrap_err();
        let Failure::Control(ControlError::Fields { errors, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), ["memory", "cpus", "disks"]);
    }
}
