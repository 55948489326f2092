//! Changes to a VM's specification. A [`VmChange`] lists the fields to change; all others stay as they are. The
//! functions are pure, so that apply and a dry run give the same result.

use crate::{
    cloud_init::Datasource,
    expiry::Expiry,
    failover::FailoverPolicy,
    hardware::{BRIDGES_MAX, DISKS_MAX, DataDisk, DiskBus, Firmware, features},
    host::DEVICES_MAX,
    import::NEEDS_A_POOL,
    labels::{self, LabelPatch},
    level,
    name::{BridgeName, DiskName, PoolName},
    reject::Reject,
    settings,
    size::ByteSize,
    vm::{ImageRef, Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// Longest description, in bytes: one paragraph.
pub const DESCRIPTION_MAX: usize = 1024;
/// Most VMs after which one starts.
pub const AFTER_MAX: usize = 16;
const VIDEO_MEMORY: RangeInclusive<ByteSize> = ByteSize::mib(16)..=ByteSize::mib(256);
/// libvirt writes rules for each further address of a guest.
const FURTHER_MAX: usize = 32;
/// A lower rate is most likely a number without its unit, and would make the guest seem to hang.
const RATES: RangeInclusive<ByteSize> = ByteSize::bytes(64 << 10)..=ByteSize::gib(100);

/// A change to an optional value. `Option<Option<T>>` would not do: some encodings cannot tell its two empty cases
/// apart.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Patch<T> {
    #[default]
    Keep,
    Clear,
    Set(T),
}

impl<T: Clone> Patch<T> {
    pub const fn is_keep(&self) -> bool {
        matches!(self, Self::Keep)
    }

    pub fn applied(&self, before: Option<T>) -> Option<T> {
        match self {
            Self::Keep => before,
            Self::Clear => None,
            Self::Set(value) => Some(value.clone()),
        }
    }
}

impl<T> From<Option<Option<T>>> for Patch<T> {
    fn from(given: Option<Option<T>>) -> Self {
        match given {
            None => Self::Keep,
            Some(None) => Self::Clear,
            Some(Some(value)) => Self::Set(value),
        }
    }
}

crate::vm_struct! {
    #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
    #[serde(default)]
    pub struct VmChange {
        {
            pub cpus: Option<u32>,
            pub memory: Option<ByteSize>,
            /// The most memory the VM can be given while it runs.
            pub memory_max: Patch<ByteSize>,
            /// Size of the root disk; it can only grow.
            pub disk: Option<ByteSize>,
            /// Labels to add or change, and (where the value is none) to remove.
            pub labels: LabelPatch,
        }
        changed(upkeep)
        changed(restart)
        changed(hardware)
        {
            /// Data disks to add or grow, and (where the size is none) to delete with their data.
            pub disks: BTreeMap<DiskName, Option<ByteSize>>,
            pub cd: Patch<ImageRef>,
            /// The complete list of host bridges that the VM has a network card on.
            pub bridges: Option<Vec<BridgeName>>,
            /// The pools of data disks that are added or moved.
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            pub disk_pools: BTreeMap<DiskName, PoolName>,
            #[serde(skip_serializing_if = "Patch::is_keep")]
            pub drivers_cd: Patch<ImageRef>,
            /// Gives each CPU a socket of its own.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub split_socket: bool,
            #[serde(skip_serializing_if = "Patch::is_keep")]
            pub expiry: Patch<Expiry>,
        }
    }
}

/// Sets the plain settings of `$to` that `$change` contains.
#[macro_export]
macro_rules! set_plain {
    ({ $change:expr, $to:expr } $($name:ident)*) => {
        $(if let Some(value) = &$change.$name {
            $to.$name = Clone::clone(value);
        })*
    };
}

/// The names of the plain settings that `$change` contains.
macro_rules! plain_names {
    ({ $change:expr } $($name:ident)*) => {
        [$($change.$name.as_ref().map(|_| stringify!($name))),*]
    };
}

fn bad<T>(field: impl Into<String>, why: impl Into<String>) -> Result<T, Reject> {
    Err(Reject::BadSpec { field: field.into(), why: why.into() })
}

impl VmChange {
    /// The VM's specification after the change. Refuses to shrink a disk, to change a missing one, to exceed a limit, and
    /// to delete a disk of a protected VM.
    pub fn applied(&self, vm: &Vm) -> Result<VmSpec, Reject> {
        let mut spec = vm.spec.clone();
        spec.cpus = self.cpus.unwrap_or(spec.cpus);
        spec.memory = self.memory.unwrap_or(spec.memory);
        if let Some(disk) = self.disk {
            grown("disk", spec.disk, disk)?;
            spec.disk = disk;
        }
        spec.labels = self.labels.applied(&spec.labels)?;
        crate::vm_setting_names! { (set_plain) { self, spec } general }
        (spec.failover, spec.max_loss) = (vm.spec.failover, vm.spec.max_loss);
        self.failover.into_iter().for_each(|wanted| spec.set_failover(wanted));
        self.max_loss.into_iter().for_each(|wanted| spec.set_max_loss(wanted));
        // A VM that a person has kept does not become a job again with its next expiry.
        spec.origins.is_job &= self.expiry != Patch::Clear && (self.expiry.is_keep() || vm.expiry.is_some());
        let hardware = &mut spec.hardware;
        crate::vm_setting_names! { (set_plain) { self, hardware } hardware }
        hardware.memory_max = self.memory_max.applied(hardware.memory_max);
        hardware.cd = self.cd.applied(hardware.cd.take());
        hardware.drivers_cd = self.drivers_cd.applied(hardware.drivers_cd.take());
        hardware.one_socket &= !self.split_socket;
        // The name of a model alone means what it did before there were features.
        if self.cpu_features.is_none() && hardware.cpu_model != vm.spec.hardware.cpu_model {
            hardware.cpu_features = Default::default();
        }
        if let Some(bridges) = &self.bridges {
            if self.vlans.is_none() {
                hardware.vlans = hardware.vlans.following(&hardware.bridges, bridges);
            }
            if self.macs.is_none() {
                hardware.macs = hardware.macs.following(&hardware.bridges, bridges);
            }
            hardware.bridges.clone_from(bridges);
        }
        for (name, size) in &self.disks {
            self.disk(&mut spec, vm, name, *size)?;
        }
        assign_pools(&mut spec, &self.disk_pools)?;
        user_disks_keep_their_size(&vm.spec, &spec)?;
        check(&spec)?;
        Ok(spec)
    }

    /// Removes the maximum memory of a VM that gets more memory than that, unless the change sets another maximum. Most
    /// maximums were chosen by the cluster, so they must not stand in the way of people who never set one.
    pub fn outgrow_memory_max(&mut self, spec: &VmSpec) {
        let outgrows = self.memory.zip(spec.hardware.memory_max).is_some_and(|(memory, most)| memory > most);
        if outgrows && self.memory_max == Patch::Keep {
            self.memory_max = Patch::Clear;
        }
    }

    /// The feature level that the change needs because of the settings that it contains.
    pub fn level(&self) -> u32 {
        let names = crate::vm_setting_names! { (plain_names) { self } all };
        let least = if self.failover == Some(FailoverPolicy::ByRules) { level::FIFTH } else { level::BASE };
        names.into_iter().flatten().filter_map(settings::find).map(|setting| setting.since).fold(least, u32::max)
    }

    fn disk(&self, spec: &mut VmSpec, vm: &Vm, name: &DiskName, size: Option<ByteSize>) -> Result<(), Reject> {
        let field = || format!("disks.{name}");
        let disks = &mut spec.hardware.disks;
        let there = disks.iter().position(|disk| disk.name == *name);
        match (there, size) {
            (Some(_), None) if spec.protected => return Err(Reject::Protected(vm.id)),
            (Some(at), None) => {
                disks.remove(at);
                spec.hardware.disk_pools.remove(name);
            }
            (Some(at), Some(size)) => {
                grown(&field(), disks[at].size, size)?;
                disks[at].size = size;
            }
            (None, Some(size)) => {
                let Some(slot) = spec.hardware.free_slot() else {
                    return bad(field(), format!("there are {DISKS_MAX} disks already, and no more are possible"));
                };
                let born = vm.generation.next();
                spec.hardware.disks.push(DataDisk { name: name.clone(), slot, size, born });
                spec.hardware.disks.sort_by_key(|disk| disk.slot);
                spec.hardware.disk_pools.insert(name.clone(), spec.hardware.pool_for_new_disks());
            }
            (None, None) => {
                let names: Vec<_> = disks.iter().map(|disk| disk.name.as_str()).collect();
                let has = if names.is_empty() { "no further disk".to_owned() } else { names.join(", ") };
                return bad(field(), format!("there is no such disk; the VM has {has}"));
            }
        }
        Ok(())
    }
}

/// Puts data disks into pools.
pub fn assign_pools(spec: &mut VmSpec, pools: &BTreeMap<DiskName, PoolName>) -> Result<(), Reject> {
    if let Some(name) = pools.keys().find(|name| spec.hardware.disk(name).is_none()) {
        return bad(format!("disk_pools.{name}"), "there is no such disk");
    }
    spec.hardware.disk_pools.extend(pools.clone());
    spec.hardware.disk_pools.retain(|_, pool| !pool.is_default());
    Ok(())
}

fn user_disks_keep_their_size(before: &VmSpec, after: &VmSpec) -> Result<(), Reject> {
    if after.hardware.pool.is_outside() && after.disk != before.disk {
        return bad("disk", NEEDS_A_POOL);
    }
    let grows = |disk: &&DataDisk| before.hardware.disk(&disk.name).is_some_and(|old| old.size != disk.size);
    match after.hardware.disks.iter().filter(grows).find(|disk| after.hardware.pool_of(&disk.name).is_outside()) {
        Some(disk) => bad(format!("disks.{}", disk.name), NEEDS_A_POOL),
        None => Ok(()),
    }
}

fn grown(field: &str, have: ByteSize, wanted: ByteSize) -> Result<(), Reject> {
    if wanted < have {
        return bad(field, format!("it has {have}, and disks never shrink: give at least {have}"));
    }
    Ok(())
}

/// Checks a description or a note.
pub fn check_text(field: &str, text: &str) -> Result<(), Reject> {
    if text.len() > DESCRIPTION_MAX || text.chars().any(|c| c.is_control() && c != '\n') {
        return bad(field, format!("at most {DESCRIPTION_MAX} bytes, without control characters"));
    }
    Ok(())
}

/// The other datasources fetch their documents through the cluster's network.
pub fn check_cluster_card(spec: &VmSpec) -> Result<(), Reject> {
    match spec.cloud_init.datasource {
        Datasource::NoCloud => Ok(()),
        _ if spec.hardware.cluster_card => Ok(()),
        other => bad("cluster_card", format!("the datasource {other} needs the cluster's card; no_cloud does not")),
    }
}

/// Checks the rules for a VM's hardware that hold on every node and for every caller. The error names the field, the limit,
/// and an acceptable value.
pub fn check(spec: &VmSpec) -> Result<(), Reject> {
    let hardware = &spec.hardware;
    if let Some(most) = hardware.memory_max
        && (most < spec.memory || !most.as_bytes().is_multiple_of(ByteSize::mib(1).as_bytes()))
    {
        let (memory, next) = (spec.memory, most.max(spec.memory).rounded_up());
        return bad("memory_max", format!("{most} given; at least the memory, {memory}, in whole MiB, such as {next}"));
    }
    if hardware.cpu_model.is_unspecified() {
        return bad("cpu_model", "a model is needed");
    }
    features::flaw(hardware.cpu_model.baseline(), &hardware.cpu_features)
        .map_or(Ok(()), |why| bad("cpu_features", why))?;
    check_text("description", &spec.description)?;
    if !spec.spread.is_empty() && labels::check(&spec.spread, "").is_err() {
        return bad("spread", "give only the key of a label, such as app for the label app=web");
    }
    if hardware.disks.len() > DISKS_MAX {
        return bad("disks", format!("{} given; at most {DISKS_MAX}", hardware.disks.len()));
    }
    for (at, disk) in hardware.disks.iter().enumerate() {
        let field = || format!("disks.{}", disk.name);
        if disk.size < ByteSize::mib(1) || !disk.size.as_bytes().is_multiple_of(512) {
            let (given, next) = (disk.size.as_bytes(), disk.size.rounded_up());
            return bad(field(), format!("{given} bytes given; at least 1 MiB, a multiple of 512, such as {next}"));
        }
        let twice = |other: &DataDisk| other.name == disk.name || other.slot == disk.slot;
        if usize::from(disk.slot) >= DISKS_MAX || hardware.disks[..at].iter().any(twice) {
            return bad(field(), "its name or its slot is another disk's too");
        }
    }
    if hardware.disk_bus == DiskBus::Ide && hardware.disks.iter().any(|disk| disk.slot >= DiskBus::IDE_SLOTS) {
        return bad("disk_bus", format!("ide has room for only the first {} data disks; use sata", DiskBus::IDE_SLOTS));
    }
    if hardware.bridges.len() > BRIDGES_MAX {
        return bad("bridges", format!("{} given; at most {BRIDGES_MAX}", hardware.bridges.len()));
    }
    hardware.macs.flaw(hardware.bridges.len()).map_or(Ok(()), |why| bad("macs", why))?;
    hardware.vlans.excess(hardware.bridges.len()).map_or(Ok(()), |why| bad("vlans", why))?;
    check_cluster_card(spec)?;
    if !spec.outside.is_all() && !hardware.bridges.is_empty() {
        let why = "the firewall does not cover a card in the LAN, so a VM can have only one of a bridge and this limit";
        return bad("outside", why);
    }
    if !spec.outside.is_all() && !spec.further_addresses.is_empty() {
        let why =
            "a shared address has the rights of the VM that holds it, so a VM can have only one of them and this limit";
        return bad("outside", why);
    }
    if hardware.secure_boot && hardware.firmware != Firmware::Uefi {
        return bad("firmware", "Secure Boot needs uefi; for a BIOS, switch secure_boot off too");
    }
    if hardware.secure_boot && hardware.disk_bus == DiskBus::Ide {
        return bad("disk_bus", "the chipset for ide has no Secure Boot; use sata");
    }
    if hardware.secure_boot && hardware.inherited.loader.as_ref().is_some_and(|loader| !loader.secure) {
        return bad("secure_boot", "the build of UEFI that it was imported with has no Secure Boot");
    }
    let is_video = |size: ByteSize| size.as_bytes().is_power_of_two() && VIDEO_MEMORY.contains(&size);
    if !hardware.video_memory.get().is_none_or(is_video) {
        return bad("video_memory", "give 16M, 32M, 64M, 128M or 256M");
    }
    for (field, rate) in [("disk_rate", hardware.disk_rate), ("net_rate", hardware.net_rate)] {
        if rate.get().is_some_and(|rate| !RATES.contains(&rate) || !rate.as_bytes().is_multiple_of(1024)) {
            return bad(field, format!("{rate} given; from 64K to 100G in a second, in whole KiB"));
        }
    }
    for (field, count, most) in [
        ("devices", hardware.devices.len(), DEVICES_MAX),
        ("start_after", spec.start_after.len(), AFTER_MAX),
        ("backup_without", spec.backup_without.len(), DEVICES_MAX),
        ("further_addresses", spec.further_addresses.len(), FURTHER_MAX),
    ] {
        if count > most {
            return bad(field, format!("{count} given; at most {most}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ids::Generation, vm::samples};

    fn name(text: &str) -> DiskName {
        DiskName::new(text).unwrap()
    }

    fn change(change: VmChange) -> Result<VmSpec, Reject> {
        change.applied(&samples::vm())
    }

    #[test]
    fn unnamed_fields_stay_unchanged() {
        assert_eq!(change(VmChange::default()), Ok(samples::vm().spec));
        let spec = change(VmChange { cpus: Some(4), ..VmChange::default() }).unwrap();
        assert_eq!(spec, VmSpec { cpus: 4, ..samples::vm().spec });
    }

    #[test]
    fn disks_keep_their_slots_when_others_change() {
        let disks = |list: &[(&str, Option<u64>)]| VmChange {
            disks: list.iter().map(|(n, gib)| (name(n), gib.map(ByteSize::gib))).collect(),
            ..VmChange::default()
        };
        let mut vm = samples::vm();
        let slots = |vm: &Vm| -> Vec<_> {
            vm.spec.hardware.disks.iter().map(|d| format!("{} {} {} {}", d.slot, d.name, d.size, d.born)).collect()
        };
        vm.spec = disks(&[("a", Some(1)), ("b", Some(2))]).applied(&vm).unwrap();
        assert_eq!(slots(&vm), ["0 a 1 GiB 2", "1 b 2 GiB 2"]);
        vm.spec = disks(&[("a", None), ("b", Some(3))]).applied(&vm).unwrap();
        assert_eq!(slots(&vm), ["1 b 3 GiB 2"]);
        vm.generation = Generation(4);
        vm.spec = disks(&[("c", Some(1))]).applied(&vm).unwrap();
        assert_eq!(slots(&vm), ["0 c 1 GiB 5", "1 b 3 GiB 2"]);
        for bad in [disks(&[("b", Some(1))]), disks(&[("x", None)])] {
            assert!(matches!(bad.applied(&vm), Err(Reject::BadSpec { .. })));
        }
        vm.spec.protected = true;
        assert_eq!(disks(&[("b", None)]).applied(&vm), Err(Reject::Protected(vm.id)));
    }

    #[test]
    fn limit_errors_name_the_field() {
        let small = change(VmChange { disk: Some(ByteSize::gib(1)), ..VmChange::default() });
        assert!(matches!(small, Err(Reject::BadSpec { field, .. }) if field == "disk"));
        let less = change(VmChange { memory_max: Patch::Set(ByteSize::mib(64)), ..VmChange::default() });
        assert!(matches!(less, Err(Reject::BadSpec { field, .. }) if field == "memory_max"));
    }

    #[test]
    fn vm_can_outgrow_its_maximum_memory() {
        let mut vm = samples::vm();
        vm.spec.hardware.memory_max = Some(ByteSize::gib(1));
        let more = |gib| VmChange { memory: Some(ByteSize::gib(gib)), ..VmChange::default() };
        assert!(more(2).applied(&vm).is_err());
        let outgrown = |mut change: VmChange| {
            change.outgrow_memory_max(&vm.spec);
            change.memory_max
        };
        assert_eq!([outgrown(more(1)), outgrown(more(2))], [Patch::Keep, Patch::Clear]);
        let explicit = VmChange { memory_max: Patch::Set(ByteSize::gib(4)), ..more(2) };
        assert_eq!(outgrown(explicit), Patch::Set(ByteSize::gib(4)));
    }
}
