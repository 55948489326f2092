//! Describes the plain settings of VMs, so that a client can offer all of them without knowing each.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;
use waifud_model::{
    failover::FailoverPolicy,
    hardware::{CardModel, DiskBus, Firmware, GuestOs},
    settings::{self, TakesEffect},
    vm::RestartPolicy,
    vm_settings,
};

/// A field that VMs, and the requests that create and change them, have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmSetting {
    /// The name of the field.
    pub name: String,
    /// What it means.
    pub help: String,
    /// The value of a VM that lacks the field: a text, a number, or true or false.
    pub default: Value,
    /// All its values, if there are only a few.
    pub choices: Vec<String>,
    /// Whether a running guest may get a change only at its next start.
    pub waits: bool,
    /// The feature level that it needs.
    pub since: u32,
}

/// The values of the settings that the panel offers as a list. Others are typed.
fn choices(name: &str) -> Vec<String> {
    fn texts<T: ToString>(all: impl IntoIterator<Item = T>) -> Vec<String> {
        all.into_iter().map(|one| one.to_string()).collect()
    }
    match name {
        "failover" => texts([FailoverPolicy::Manual, FailoverPolicy::Automatic]),
        "restart" => texts([RestartPolicy::OnFailure, RestartPolicy::Always, RestartPolicy::Never]),
        "firmware" => texts([Firmware::Bios, Firmware::Uefi]),
        "os" => texts(GuestOs::ALL),
        "disk_bus" => texts(DiskBus::ALL),
        "card_model" => texts(CardModel::ALL),
        _ => Vec::new(),
    }
}

macro_rules! rows {
    ({} $($group:ident { $($(#[doc = $help:literal])* $name:ident $row:tt)* })*) => {
        [$($((stringify!($name), concat!($($help),*), json!(settings::default::$name())),)*)*]
    };
}

impl VmSetting {
    pub fn all() -> Vec<Self> {
        let describe = |(name, help, default): (&str, &str, Value)| {
            let setting = settings::find(name)?;
            let (waits, since) = (setting.takes != TakesEffect::AtOnce, setting.since);
            Some(Self {
                name: name.to_owned(),
                help: help.trim().to_owned(),
                default,
                choices: choices(name),
                waits,
                since,
            })
        };
        let rows = vm_settings! { (rows) {} };
        rows.into_iter().filter_map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm_change::VmUpdate;

    #[test]
    fn updates_take_every_default_and_choice() {
        for VmSetting { name, help, default, choices, .. } in VmSetting::all() {
            assert!(help.ends_with('.'), "{help}");
            for value in choices.into_iter().map(Value::from).chain([default]) {
                let update: VmUpdate = serde_json::from_value(json!({ &name: value })).unwrap();
                assert_ne!(update, VmUpdate::default(), "{name}");
            }
        }
    }
}
