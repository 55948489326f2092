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

use crate::{
    level,
    name::BridgeName,
    size::ByteSize,
    vm::{ImageRef, VmSpec},
};
use serde::Serialize;
use std::fmt;

/// The table of the plain settings, in three groups. Calls the macro `$then` with `$with` and all rows.
///
/// | column | meaning |
/// |---|---|
/// | `type` | the type; its text form is its `Display` |
/// | `json` | the JSON type in the API's description: `bool`, `String`, or an enum of `waifud_api::schema` |
/// | `default` | the value of a new VM |
/// | `missing` | the function that returns the default, which serde calls for a missing field |
/// | `omitted` | the function that tells serde to leave a value out of a request |
/// | `takes` | when a running guest gets a new value |
/// | `since` | the feature level that the setting came with; the first level if there is none |
///
/// A value with `since` is left out of the log while it is the default, so that nodes of an older version store the
/// same bytes. Its `omitted` must therefore be true for the default and for nothing else.
#[macro_export]
macro_rules! vm_settings {
    (($($then:tt)+) $with:tt) => {
        $($then)+! { $with
            // Settings of the record. New ones go to the end.
            upkeep {
                /// A description, at most 1024 bytes. An empty one removes it.
                description {
                    type: String, json: String, default: String::new(), takes: AtOnce,
                    missing: "waifud_model::settings::default::description", omitted: "String::is_empty",
                }
                /// If true, the VM cannot be deleted or recreated, and none of its disks can be deleted.
                protected {
                    type: bool, json: bool, default: false, takes: AtOnce,
                    missing: "waifud_model::settings::default::protected", omitted: "std::ops::Not::not",
                }
                /// Whether it starts when its host starts; true by default.
                autostart {
                    type: bool, json: bool, default: true, takes: AtOnce,
                    missing: "waifud_model::settings::default::autostart", omitted: "Clone::clone",
                }
                /// Labels that its node must have, such as `disk=nvme,room=a`. A change does not move the VM.
                node_labels {
                    type: $crate::labels::RequiredLabels, json: String,
                    default: $crate::labels::RequiredLabels::default(), takes: AtOnce,
                    missing: "waifud_model::settings::default::node_labels",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// The key of one of its labels. Where possible, it is placed apart from VMs with the same value of
                /// that label. A change does not move the VM.
                spread {
                    type: String, json: String, default: String::new(), takes: AtOnce,
                    missing: "waifud_model::settings::default::spread", omitted: "String::is_empty",
                    since: $crate::level::THIRD,
                }
                /// `automatic` lets another node start it when its node is lost. All its disks must be on Ceph. The
                /// default is `manual`.
                failover {
                    type: $crate::failover::FailoverPolicy, json: String,
                    default: $crate::failover::FailoverPolicy::Manual, takes: AtOnce,
                    missing: "waifud_model::settings::default::failover",
                    omitted: "waifud_model::failover::FailoverPolicy::is_manual", since: $crate::level::THIRD,
                }
                /// Names of VMs, separated by commas. While one of them is starting, it waits for at most five minutes.
                start_after {
                    type: $crate::name::Names<$crate::name::VmName>, json: String,
                    default: Default::default(), takes: AtOnce,
                    missing: "waifud_model::settings::default::start_after",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
            }
            // A group of its own, because stored records have it before the others, and events after them.
            restart {
                /// What to do when the guest stops by itself.
                restart {
                    type: $crate::vm::RestartPolicy, json: RestartPolicy, default: $crate::vm::RestartPolicy::OnFailure,
                    takes: AtOnce, missing: "waifud_model::settings::default::restart",
                    omitted: "waifud_model::settings::never",
                }
            }
            // Settings that the guest sees as its hardware. New ones go to the end.
            hardware {
                /// The firmware; `bios` by default.
                firmware {
                    type: $crate::hardware::Firmware, json: Firmware, default: $crate::hardware::Firmware::Bios,
                    takes: NextStart, missing: "waifud_model::settings::default::firmware",
                    omitted: "waifud_model::settings::never",
                }
                /// The CPU model that the guest sees: `host`, a model that libvirt knows (`virsh cpu-models`), or a
                /// baseline such as `x86-64-v3`. By default, a new VM gets the highest baseline that all nodes have.
                cpu_model {
                    type: $crate::hardware::CpuModel, json: String, default: $crate::hardware::CpuModel::default(),
                    takes: NextStart, missing: "waifud_model::hardware::CpuModel::unspecified",
                    omitted: "waifud_model::hardware::CpuModel::is_unspecified",
                }
                /// The machine type that the guest keeps, such as `pc-q35-7.2`, or `newest` for that of its node at
                /// each start. By default, a new VM gets the newest one that all nodes have.
                machine {
                    type: $crate::hardware::MachineType, json: String,
                    default: $crate::hardware::MachineType::default(), takes: NextStart,
                    missing: "waifud_model::settings::default::machine",
                    omitted: "waifud_model::hardware::MachineType::is_newest", since: $crate::level::SECOND,
                }
                /// The pool of the root disk, and of new data disks. A change moves the root disk.
                pool {
                    type: $crate::name::PoolName, json: String, default: $crate::name::PoolName::default(),
                    takes: AtOnce, missing: "waifud_model::settings::default::pool",
                    omitted: "waifud_model::name::PoolName::is_default", since: $crate::level::SECOND,
                }
                /// The MAC addresses of the network cards on bridges, in their order and separated by commas. `auto`
                /// stands for an address that waifud assigns.
                macs {
                    type: $crate::hardware::CardMacs, json: String, default: $crate::hardware::CardMacs::default(),
                    takes: LiveOrNextStart, missing: "waifud_model::settings::default::macs",
                    omitted: "waifud_model::hardware::CardMacs::is_empty", since: $crate::level::SECOND,
                }
                /// The bus of the disks: `virtio` (the default), `scsi`, `sata` or `ide`.
                disk_bus {
                    type: $crate::hardware::DiskBus, json: String, default: $crate::hardware::DiskBus::Virtio,
                    takes: NextStart, missing: "waifud_model::settings::default::disk_bus",
                    omitted: "waifud_model::hardware::DiskBus::is_virtio", since: $crate::level::SECOND,
                }
                /// The model of the network cards: `virtio` (the default), `e1000e`, `e1000`, `rtl8139` or `vmxnet3`.
                card_model {
                    type: $crate::hardware::CardModel, json: String, default: $crate::hardware::CardModel::Virtio,
                    takes: NextStart, missing: "waifud_model::settings::default::card_model",
                    omitted: "waifud_model::hardware::CardModel::is_virtio", since: $crate::level::SECOND,
                }
                /// Where the guest looks for a system to start: some of `disk`, `cd` and `network`, separated by commas.
                /// The default is `disk,cd`.
                boot_order {
                    type: $crate::hardware::BootOrder, json: String, default: $crate::hardware::BootOrder::default(),
                    takes: NextStart, missing: "waifud_model::settings::default::boot_order",
                    omitted: "waifud_model::hardware::BootOrder::is_usual", since: $crate::level::THIRD,
                }
                /// `windows` gives the guest Hyper-V's interfaces and a clock in local time. A new VM also gets Secure Boot
                /// and a TPM. The default is `other`.
                os {
                    type: $crate::hardware::GuestOs, json: String,
                    default: Default::default(), takes: NextStart,
                    missing: "waifud_model::settings::default::os",
                    omitted: "waifud_model::hardware::GuestOs::is_other", since: $crate::level::THIRD,
                }
                /// Whether UEFI starts only what is signed with Microsoft's keys. It needs the firmware `uefi`.
                secure_boot {
                    type: bool, json: bool, default: false, takes: NextStart,
                    missing: "waifud_model::settings::default::secure_boot", omitted: "std::ops::Not::not",
                    since: $crate::level::THIRD,
                }
                /// Whether the guest has a TPM 2.0. Its contents are kept while this is off.
                tpm {
                    type: bool, json: bool, default: false, takes: NextStart,
                    missing: "waifud_model::settings::default::tpm", omitted: "std::ops::Not::not",
                    since: $crate::level::THIRD,
                }
                /// The time zone of the guest's hardware clock, such as `Europe/Berlin`. Without one, it shows UTC.
                time_zone {
                    type: $crate::hardware::TimeZone, json: String,
                    default: Default::default(), takes: NextStart,
                    missing: "waifud_model::settings::default::time_zone",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// Whether the guest can run VMs itself. In place of a baseline, it then sees its host's CPU.
                nested {
                    type: bool, json: bool, default: false, takes: NextStart,
                    missing: "waifud_model::settings::default::nested", omitted: "std::ops::Not::not",
                    since: $crate::level::THIRD,
                }
                /// The memory of the video card: `16M` (the default), `32M` for a 4K screen, and so on up to `256M`.
                video_memory {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: NextStart,
                    missing: "waifud_model::settings::default::video_memory",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// The most bytes that all its disks read and write in a second, such as `100M`.
                disk_rate {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    missing: "waifud_model::settings::default::disk_rate",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// The most operations of all its disks in a second; 0 means no limit.
                disk_iops {
                    type: u32, json: u32,
                    default: 0, takes: LiveOrNextStart,
                    missing: "waifud_model::settings::default::disk_iops",
                    omitted: "waifud_model::settings::is_zero", since: $crate::level::THIRD,
                }
                /// The most bytes that each network card sends, and receives, in a second, such as `10M`.
                net_rate {
                    type: $crate::size::OptionalSize, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    missing: "waifud_model::settings::default::net_rate",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// The VLANs of the network cards on bridges, in their order and separated by commas: `20` is untagged,
                /// `+30-39` are tagged, `20+30-39` is both, and `none` stands for a card without.
                vlans {
                    type: $crate::hardware::CardVlans, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    missing: "waifud_model::settings::default::vlans",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
                /// Names of devices of its node, separated by commas.
                devices {
                    type: $crate::name::Names<$crate::name::DeviceName>, json: String,
                    default: Default::default(), takes: LiveOrNextStart,
                    missing: "waifud_model::settings::default::devices",
                    omitted: "waifud_model::settings::is_blank", since: $crate::level::THIRD,
                }
            }
        }
    };
}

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

#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// Its name, as in the API.
    pub name: &'static str,
    /// When a running guest gets a new value.
    pub takes: TakesEffect,
    /// The feature level that it came with.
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

const fn one(name: &'static str, takes: TakesEffect, read: fn(&VmSpec) -> DisplayValue) -> Setting {
    Setting { name, takes, since: level::FIRST, value: Value::One(read) }
}

const fn named(name: &'static str, takes: TakesEffect, read: fn(&VmSpec) -> Vec<(String, DisplayValue)>) -> Setting {
    Setting { name, takes, since: level::FIRST, value: Value::Named(read) }
}

const fn cloud_init(name: &'static str) -> Setting {
    Setting { name, takes: TakesEffect::NextStart, since: level::FIRST, value: Value::CloudInit }
}

/// The level in a row of the table, if it has one.
const fn level_in(row: &[u32]) -> u32 {
    match row {
        [since, ..] => *since,
        [] => level::FIRST,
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
            takes: $u_takes:ident, missing: $u_missing:tt, omitted: $u_omitted:tt, $(since: $u_since:expr,)? })* }
        restart { $($(#[$r_doc:meta])* $r:ident { type: $r_type:ty, json: $r_json:ident, default: $r_default:expr,
            takes: $r_takes:ident, missing: $r_missing:tt, omitted: $r_omitted:tt, $(since: $r_since:expr,)? })* }
        hardware { $($(#[$h_doc:meta])* $h:ident { type: $h_type:ty, json: $h_json:ident, default: $h_default:expr,
            takes: $h_takes:ident, missing: $h_missing:tt, omitted: $h_omitted:tt, $(since: $h_since:expr,)? })* }
    ) => {
        /// All settings, in the order in which events list them.
        pub const SETTINGS: &[Setting] = &[
            one("cpus", TakesEffect::LiveOrNextStart, |spec| DisplayValue::text(spec.cpus)),
            one("memory", TakesEffect::LiveOrNextStart, |spec| DisplayValue::size(spec.memory)),
            one("memory_max", TakesEffect::NextStart, |spec| DisplayValue::optional(spec.hardware.memory_max)),
            one("disk", TakesEffect::LiveOrNextStart, |spec| DisplayValue::size(spec.disk)),
            named("labels", TakesEffect::AtOnce, labels),
            $(Setting {
                since: level_in(&[$($u_since)?]),
                ..one(stringify!($u), TakesEffect::$u_takes, |spec| DisplayValue::text(&spec.$u))
            },)*
            $(Setting {
                since: level_in(&[$($r_since)?]),
                ..one(stringify!($r), TakesEffect::$r_takes, |spec| DisplayValue::text(&spec.$r))
            },)*
            $(Setting {
                since: level_in(&[$($h_since)?]),
                ..one(stringify!($h), TakesEffect::$h_takes, |spec| DisplayValue::text(&spec.hardware.$h))
            },)*
            one("cd", TakesEffect::LiveOrNextStart, |spec| DisplayValue::optional(spec.hardware.cd.as_ref().map(image))),
            Setting {
                since: level::THIRD,
                ..one("drivers_cd", TakesEffect::NextStart, |spec| DisplayValue::optional(spec.hardware.drivers_cd.as_ref().map(image)))
            },
            one("bridges", TakesEffect::LiveOrNextStart, bridges),
            named("disks", TakesEffect::LiveOrNextStart, disks),
            Setting { since: level::SECOND, ..named("disk_pools", TakesEffect::AtOnce, disk_pools) },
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
    fn differs(&self, a: &VmSpec, b: &VmSpec) -> bool {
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
    levels.fold(if spec.hardware.one_socket { level::THIRD } else { level::FIRST }, u32::max)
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
