//! Compares two specifications of a VM and lists the changed settings for its events. It must not decide whether a
//! change is allowed.

use super::events::Changes;
use waifud_model::{
    expiry::{Expiry, Life},
    settings::{SETTINGS, Value},
    vm::VmSpec,
};

/// Compares all settings. For a new VM, this also lists its settings that differ from an empty specification.
pub(super) fn diff(old: &VmSpec, new: &VmSpec) -> Changes {
    let changes = SETTINGS.iter().fold(Changes::none(), |changes, setting| match setting.value {
        Value::One(read) => changes.diff(setting.name, &read(old), &read(new)),
        Value::Named(read) => changes.named(setting.name, &read(old), &read(new)),
        Value::CloudInit => changes,
    });
    // A new value says enough.
    let origins = [
        ("origin_of_failover", old.failover == new.failover, old.origins.failover, new.origins.failover),
        ("origin_of_max_loss", old.max_loss == new.max_loss, old.origins.max_loss, new.origins.max_loss),
    ];
    let origins = origins.into_iter().filter(|(_, has_same_value, ..)| *has_same_value);
    let changes = origins.fold(changes, |changes, (field, _, old, new)| changes.diff(field, &old, &new));
    // This is no setting: only an upgrade of the hardware changes it.
    let is_split = old.hardware.one_socket && !new.hardware.one_socket;
    if is_split { changes.diff("sockets", &"one", &"one for each CPU") } else { changes }
}

/// A new expiry is shown as the time from the event to it.
pub(super) fn expiry_diff(before: Option<Expiry>, after: Option<Expiry>) -> Changes {
    let life = after.map_or(Life::Unlimited, |expiry| Life::Seconds(expiry.seconds));
    if before == after { Changes::none() } else { Changes::none().set("expires", life) }
}
