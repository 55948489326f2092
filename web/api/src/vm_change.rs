//! Changes of an existing VM: the bodies and queries of `PATCH /vms/{name}` and of the VM operations.

use crate::{
    event::Change,
    schema::{Firmware, RestartPolicy},
    template::TemplateSelector,
    vm::Vm,
};
use serde::{Deserialize, Deserializer, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    expiry::Life,
    labels::LabelPatch,
    name::{BridgeName, DiskName, PoolName, VmName},
    size::ByteSize,
    vm_struct,
};

/// The longest time that a guest can be given to shut down, in seconds: a day.
pub const GRACE_MAX_S: u32 = 86_400;

vm_struct! {
    /// Changes of a VM, as a JSON merge patch (RFC 7396): missing fields stay as they are, and `null` removes a value.
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct VmUpdate {
        {
            /// Virtual CPUs.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub cpus: Option<u32>,
            /// Memory, in bytes or as a text like `512M`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<u64>)]
            pub memory: Option<ByteSize>,
            /// The maximum to which its memory can grow while it runs. `null` means the memory it boots with.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<u64>)]
            pub memory_max: Option<Option<ByteSize>>,
            /// The size of the root disk. Disks cannot shrink.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<u64>)]
            pub disk: Option<ByteSize>,
            /// Labels to add or change. `null` removes a label.
            #[serde(default, skip_serializing_if = "LabelPatch::is_empty")]
            #[schema(value_type = BTreeMap<String, Option<String>>)]
            pub labels: LabelPatch,
        }
        updated(upkeep)
        updated(restart)
        updated(hardware)
        {
            /// Disks to add or grow, besides the root disk. `null` deletes a disk with its data.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, Option<u64>>)]
            pub disks: BTreeMap<DiskName, Option<ByteSize>>,
            /// The pools of such disks. An existing disk is moved there.
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            #[schema(value_type = BTreeMap<String, String>)]
            pub disk_pools: BTreeMap<DiskName, PoolName>,
            /// The image in its CD drive: a template in ISO format. `null` removes it.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<String>)]
            pub cd: Option<Option<TemplateSelector>>,
            /// The same for its second CD drive, from the next start on.
            #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
            #[schema(value_type = Option<String>)]
            pub drivers_cd: Option<Option<TemplateSelector>>,
            /// All host bridges to which it is connected, in addition to the cluster's network.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<Vec<String>>)]
            pub bridges: Option<Vec<BridgeName>>,
            /// Gives it the `cpu_model`, `cpu_features`, `machine`, `multiqueue`, `generation_id` and `virtio_mem` of a new VM,
            /// except those that the request names.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub upgrade_hardware: bool,
            /// The time from now after which it is deleted, such as `2h`; `+2h`, which adds to its expiry; or `never`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<String>)]
            pub expires: Option<ExpiryChange>,
            /// Confirms new labels with which it loses its last firewall rule, an isolation or its last backup schedule; and
            /// a first card in the LAN, which its rules do not cover. Without this, they are refused with an error for this field.
            /// A dry run lists these losses.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub confirm_losses: bool,
        }
    }
}

/// `2h` or `never`; or `+2h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum ExpiryChange {
    FromNow(Life),
    /// Seconds to add to the present expiry.
    Later(u32),
}

impl FromStr for ExpiryChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let life = |text: &str| text.parse::<Life>().map_err(|why| why.to_string());
        let Some(more) = text.trim().strip_prefix('+') else { return life(text).map(Self::FromNow) };
        match life(more.trim())? {
            Life::Seconds(seconds) => Ok(Self::Later(seconds)),
            Life::Unlimited => Err("write never without a plus".to_owned()),
        }
    }
}

impl fmt::Display for ExpiryChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::FromNow(life) => life.fmt(f),
            Self::Later(seconds) => write!(f, "+{}", Life::Seconds(seconds)),
        }
    }
}

impl TryFrom<String> for ExpiryChange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ExpiryChange> for String {
    /// A node of 0.4 takes `+2h` for two hours from now, and would delete the VM early. With the space, it refuses the request.
    fn from(change: ExpiryChange) -> Self {
        change.to_string().replace('+', "+ ")
    }
}

/// A protection that a VM loses by a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// `rules`, `isolation`, `lan`, `backups` or `replica`.
    pub of: String,
    /// What follows from it, for people.
    pub text: String,
}

impl Loss {
    pub const RULES: &str = "rules";
    pub const ISOLATION: &str = "isolation";
    pub const LAN: &str = "lan";
    pub const BACKUPS: &str = "backups";
    pub const REPLICA: &str = "replica";
    /// The field of [`VmUpdate`] that a refusal names.
    pub const CONFIRMATION: &str = "confirm_losses";

    /// What a VM with rules loses by its first card in the LAN.
    pub fn of_lan(vm: impl std::fmt::Display) -> Self {
        let text = format!("this opens {vm} to the LAN, because its firewall rules do not cover a card there");
        Self { of: Self::LAN.to_owned(), text }
    }
}

/// Distinguishes `null` from a missing field, which serde alone treats alike.
pub(crate) fn given<'de, T: Deserialize<'de>, D: Deserializer<'de>>(d: D) -> Result<Option<T>, D::Error> {
    T::deserialize(d).map(Some)
}

/// The answer to `PATCH /vms/{name}?dry_run=true`: what would change. Nothing is changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmUpdatePreview {
    /// The VM as it would be.
    pub vm: Vm,
    /// The changes, field by field.
    pub changes: Vec<Change>,
    /// What needs `confirm_losses`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}

/// The answer to `PATCH /vms/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum VmUpdateAnswer {
    /// With `dry_run`: what would change.
    Preview(Box<VmUpdatePreview>),
    /// The VM in its new state.
    Changed(Box<Vm>),
}

/// The body of `POST /vms/{name}/rename`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmRename {
    /// Its new name.
    #[schema(value_type = String)]
    pub name: VmName,
}

/// The query of `POST /vms/{name}/stop` and `…/reboot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct GraceQuery {
    /// How many seconds the guest has to shut down before it is forced off: at most 86400 (a day). Zero forces it off
    /// immediately. Without it, the guest is never forced off, and the VM is `stopping` until the guest has shut down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(maximum = 86400)]
    pub grace: Option<u32>,
}

/// The query of `POST /vms/{name}/reinit`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReinitQuery {
    /// The template of the new root disk, or one version of it. By default it is the newest version of the VM's
    /// current template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub template: Option<TemplateSelector>,
    /// Only show what would happen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The query of `DELETE /vms/{name}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DeleteQuery {
    /// Only show what would happen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Delete the disks immediately, so that the deletion cannot be undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
    /// Also delete the files of disks outside the pools. This implies `now`, and is only for administrators.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disks: bool,
}

/// The query of `PATCH /vms/{name}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DryRunQuery {
    /// Only show what would happen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_removes_and_missing_field_keeps() {
        let update: VmUpdate =
            serde_json::from_str(r#"{"cd":null,"labels":{"a":null},"disks":{"data":null}}"#).unwrap();
        assert_eq!((update.cd.clone(), update.memory_max), (Some(None), None));
        assert_eq!(serde_json::to_string(&update).unwrap(), r#"{"labels":{"a":null},"disks":{"data":null},"cd":null}"#);
        assert_eq!(serde_json::from_str::<VmUpdate>("{}").unwrap(), VmUpdate::default());
        assert!(serde_json::from_str::<VmUpdate>(r#"{"cups":1}"#).is_err());
    }
}
