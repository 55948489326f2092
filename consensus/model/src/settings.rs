//! The settings of a VM: each is defined once.
//!
//! [`vm_settings!`](crate::vm_settings) is the table of the plain settings. A plain setting has one value, which
//! programs copy and compare without understanding it. From the table, [`vm_struct!`](crate::vm_struct) makes the
//! fields of every struct that describes a VM, in the log and in the API, and [`vm_value!`](crate::vm_value) copies
//! them. So adding a plain setting means adding a row.
//!
//! [`SETTINGS`] lists all settings, also those with rules of their own such as sizes, labels and disks. Events, and
//! the comparison of documents with VMs, follow this list.
//!
//! The log and the API keep separate structs, because the log must accept unknown fields and the API must refuse them.

mod fields;
mod table;

use crate::{
    level,
    name::BridgeName,
    size::ByteSize,
    vm::{ImageRef, VmSpec},
};
use Scoped::{Free, Limited, Tighter};
use serde::Serialize;
use std::fmt;

/// When a running guest gets a new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TakesEffect {
    /// Immediately, because the guest is not affected.
    AtOnce,
    /// While it runs if the guest supports it, otherwise at the next start.
    LiveOrNextStart,
    NextStart,
}

/// Whether a token with a scope may change a setting.
#[derive(Debug, Clone, Copy)]
pub enum Scoped {
    Free,
    /// As far as its scope and its [limits](crate::limits) allow, which have a rule for this setting.
    Limited,
    /// It protects other VMs, so the token can only set or lower this number.
    Tighter(fn(&VmSpec) -> Option<u64>),
}

#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// Its name, as in the API.
    pub name: &'static str,
    /// When a running guest gets a new value.
    pub takes: TakesEffect,
    pub scoped: Scoped,
    /// The feature level that a value other than the default needs.
    pub since: u32,
    pub value: Value,
}

/// How to read a setting from a specification.
#[derive(Debug, Clone, Copy)]
pub enum Value {
    One(fn(&VmSpec) -> DisplayValue),
    /// Several values with a name each.
    Named(fn(&VmSpec) -> Vec<(String, DisplayValue)>),
    /// Part of the cloud-init data, which has a command and events of its own.
    CloudInit,
}

/// The text form of a value. Sizes are rounded in it, so two that look the same may differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DisplayValue {
    text: String,
    bytes: Option<u64>,
}

impl DisplayValue {
    fn text(value: impl fmt::Display) -> Self {
        Self { text: value.to_string(), bytes: None }
    }

    fn size(size: ByteSize) -> Self {
        Self { text: size.to_string(), bytes: Some(size.as_bytes()) }
    }

    fn optional(value: Option<impl fmt::Display>) -> Self {
        value.map_or_else(|| Self::text("none"), Self::text)
    }
}

impl fmt::Display for DisplayValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

const fn one(name: &'static str, takes: TakesEffect, scoped: Scoped, read: fn(&VmSpec) -> DisplayValue) -> Setting {
    Setting { name, takes, scoped, since: level::BASE, value: Value::One(read) }
}

const fn named(
    name: &'static str,
    takes: TakesEffect,
    scoped: Scoped,
    read: fn(&VmSpec) -> Vec<(String, DisplayValue)>,
) -> Setting {
    Setting { name, takes, scoped, since: level::BASE, value: Value::Named(read) }
}

const fn cloud_init(name: &'static str) -> Setting {
    Setting { name, takes: TakesEffect::NextStart, scoped: Free, since: level::BASE, value: Value::CloudInit }
}

/// The level in a row of the table, if it has one.
const fn level_in(row: &[u32]) -> u32 {
    match row {
        [since, ..] => *since,
        [] => level::BASE,
    }
}

fn labels(spec: &VmSpec) -> Vec<(String, DisplayValue)> {
    spec.labels.iter().map(|(key, value)| (key.to_owned(), DisplayValue::text(value))).collect()
}

fn disks(spec: &VmSpec) -> Vec<(String, DisplayValue)> {
    spec.hardware.disks.iter().map(|disk| (disk.name.to_string(), DisplayValue::size(disk.size))).collect()
}

fn disk_pools(spec: &VmSpec) -> Vec<(String, DisplayValue)> {
    spec.hardware.disk_pools.iter().map(|(disk, pool)| (disk.to_string(), DisplayValue::text(pool))).collect()
}

fn bridges(spec: &VmSpec) -> DisplayValue {
    let names: Vec<_> = spec.hardware.bridges.iter().map(BridgeName::as_str).collect();
    DisplayValue::text(names.join(" "))
}

fn image(image: &ImageRef) -> String {
    format!("{}@{}", image.template, image.version)
}

/// Makes everything that lists the plain settings at run time.
macro_rules! lists {
    ({}
        upkeep { $($(#[$u_doc:meta])* $u:ident { type: $u_type:ty, json: $u_json:ident, default: $u_default:expr,
            takes: $u_takes:ident, scoped: $u_scoped:expr, missing: $u_missing:tt, omitted: $u_omitted:tt, $(optional: $u_level:ident,)? })* }
        restart { $($(#[$r_doc:meta])* $r:ident { type: $r_type:ty, json: $r_json:ident, default: $r_default:expr,
            takes: $r_takes:ident, scoped: $r_scoped:expr, missing: $r_missing:tt, omitted: $r_omitted:tt, $(optional: $r_level:ident,)? })* }
        hardware { $($(#[$h_doc:meta])* $h:ident { type: $h_type:ty, json: $h_json:ident, default: $h_default:expr,
            takes: $h_takes:ident, scoped: $h_scoped:expr, missing: $h_missing:tt, omitted: $h_omitted:tt, $(optional: $h_level:ident,)? })* }
    ) => {
        /// All settings, in the order in which events list them.
        pub const SETTINGS: &[Setting] = &[
            one("cpus", TakesEffect::LiveOrNextStart, Limited, |spec| DisplayValue::text(spec.cpus)),
            one("memory", TakesEffect::LiveOrNextStart, Limited, |spec| DisplayValue::size(spec.memory)),
            one("memory_max", TakesEffect::NextStart, Limited, |spec| DisplayValue::optional(spec.hardware.memory_max)),
            one("disk", TakesEffect::LiveOrNextStart, Limited, |spec| DisplayValue::size(spec.disk)),
            named("labels", TakesEffect::AtOnce, Limited, labels),
            $(Setting {
                since: level_in(&[$(level::$u_level)?]),
                ..one(stringify!($u), TakesEffect::$u_takes, $u_scoped, |spec| DisplayValue::text(&spec.$u))
            },)*
            $(Setting {
                since: level_in(&[$(level::$r_level)?]),
                ..one(stringify!($r), TakesEffect::$r_takes, $r_scoped, |spec| DisplayValue::text(&spec.$r))
            },)*
            $(Setting {
                since: level_in(&[$(level::$h_level)?]),
                ..one(stringify!($h), TakesEffect::$h_takes, $h_scoped, |spec| DisplayValue::text(&spec.hardware.$h))
            },)*
            one("cd", TakesEffect::LiveOrNextStart, Free, |spec| DisplayValue::optional(spec.hardware.cd.as_ref().map(image))),
            one("drivers_cd", TakesEffect::NextStart, Free, |spec| DisplayValue::optional(spec.hardware.drivers_cd.as_ref().map(image))),
            one("bridges", TakesEffect::LiveOrNextStart, Limited, bridges),
            named("disks", TakesEffect::LiveOrNextStart, Limited, disks),
            named("disk_pools", TakesEffect::AtOnce, Free, disk_pools),
            cloud_init("ssh_keys"),
            cloud_init("user_data"),
            cloud_init("network_config"),
            cloud_init("datasource"),
            cloud_init("imds"),
        ];

        /// The default of each plain setting.
        pub mod default {
            $(
                #[doc = concat!("The default of `", stringify!($u), "`.")]
                pub fn $u() -> $u_type {
                    $u_default
                }
            )*
            $(
                #[doc = concat!("The default of `", stringify!($r), "`.")]
                pub fn $r() -> $r_type {
                    $r_default
                }
            )*
            $(
                #[doc = concat!("The default of `", stringify!($h), "`.")]
                pub fn $h() -> $h_type {
                    $h_default
                }
            )*
        }
    };
}

crate::vm_settings! { (lists) {} }

impl Setting {
    /// Whether two specifications differ in it. Always false for cloud-init data.
    pub fn differs(&self, a: &VmSpec, b: &VmSpec) -> bool {
        match self.value {
            Value::One(read) => read(a) != read(b),
            Value::Named(read) => read(a) != read(b),
            Value::CloudInit => false,
        }
    }
}

/// The feature level that a specification needs because of its settings: one that has its default needs none.
pub fn level_of(spec: &VmSpec) -> u32 {
    let plain = VmSpec::new(spec.cpus, spec.memory, spec.disk, spec.image.clone());
    let levels = SETTINGS.iter().filter(|setting| setting.differs(&plain, spec)).map(|setting| setting.since);
    levels.fold(if spec.origins.is_empty() && !spec.hardware.is_app { level::BASE } else { level::FIFTH }, u32::max)
}

/// The first [`Scoped::Tighter`] setting that a change raises or removes.
pub fn loosened(before: &VmSpec, after: &VmSpec) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| matches!(setting.scoped, Tighter(most) if most(after).unwrap_or(u64::MAX) > most(before).unwrap_or(u64::MAX)))
}

/// The setting with that name. A named value, such as `disks.data`, belongs to the setting before the point.
pub fn find(field: &str) -> Option<&'static Setting> {
    let name = field.split('.').next()?;
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// For settings that requests always contain.
pub const fn never<T>(_: &T) -> bool {
    false
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
pub const fn is_zero(value: &u32) -> bool {
    *value == 0
}

/// True if the value's text is empty, so that answers leave it out.
pub fn is_blank(value: &impl fmt::Display) -> bool {
    value.to_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_setting_is_listed_once() {
        let names: BTreeSet<_> = SETTINGS.iter().map(|setting| setting.name).collect();
        assert_eq!(names.len(), SETTINGS.len());
        assert_eq!(find("disks.data").map(|setting| setting.name), Some("disks"));
        assert_eq!(find("autostart").map(|setting| setting.takes), Some(TakesEffect::AtOnce));
        assert!(find("running").is_none());
    }

    #[test]
    fn sizes_that_look_the_same_may_differ() {
        let sizes = [1, 2].map(|more| ByteSize::gib(1) + ByteSize::mib(more)).map(DisplayValue::size);
        assert_eq!(sizes[0].to_string(), sizes[1].to_string());
        assert_ne!(sizes[0], sizes[1]);
    }
}
