//! Compares a running guest with its record. Each difference comes with the live change that removes it, or with the reason why it
//! waits for the next start. Pure.

use super::{
    Adjust, Attempt, GuestTimeouts, Observed, Recent,
    prepare::{named, path_of},
};
use crate::reconcile::domain_spec;
use std::{collections::BTreeSet, fmt, time::Duration};
use waifud_hypervisor::{Live, LiveDisk, MEMORY_BLOCK};
use waifud_model::{
    hardware::DiskBus,
    observed::Waiting,
    size::ByteSize,
    vm::{ImageRef, Vm},
};

/// Most guests apply a live change within this time. No event reports that a balloon has reached its size.
const USUAL: Duration = Duration::from_secs(20);
/// How often to check during that time.
const PEEK: Duration = Duration::from_secs(2);

/// A difference between a running guest and its record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub waiting: Waiting,
    /// The field's name in the API.
    pub field: String,
    /// The guest's current value.
    pub now: String,
    /// The value in the record.
    pub wanted: String,
    /// How the guest gets the new value.
    pub way: Way,
}

/// How a change reaches the guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Way {
    Now(Adjust),
    AtStart(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    pub waiting: Waiting,
    /// The field's name in the API.
    pub field: String,
    /// The guest's current value.
    pub now: String,
    /// The value in the record.
    pub wanted: String,
    pub why: String,
}

#[derive(Debug, Default)]
pub(super) struct Remedy {
    pub(super) adjust: Vec<Adjust>,
    pub(super) pending: Vec<Pending>,
    /// When to check a requested change again.
    pub(super) look_again: Option<Duration>,
}

impl Remedy {
    fn look_within(&mut self, time: Duration) {
        self.look_again = Some(self.look_again.map_or(time, |soonest| soonest.min(time)));
    }
}

/// Splits the differences into those to apply now and those that wait, based on earlier attempts.
pub(super) fn remedy(vm: &Vm, seen: &Observed, live: &Live, recent: &Recent, timeouts: &GuestTimeouts) -> Remedy {
    let mut remedy = Remedy::default();
    for Difference { waiting, field, now, wanted, way } in differences(vm, seen, live) {
        if matches!(way, Way::Now(Adjust::Memory(_))) && has_idle_balloon(vm, seen, live, recent) {
            continue;
        }
        let why = match way {
            Way::AtStart(why) => why,
            Way::Now(adjust) => match recent.adjusted.get(&adjust) {
                Some(Attempt::Refused(why)) => {
                    // QEMU keeps the request, and a driver that is loaded later follows it.
                    if matches!(adjust, Adjust::Memory(_)) {
                        remedy.look_within(USUAL);
                    }
                    why.clone()
                }
                Some(Attempt::Requested(ago)) if *ago < timeouts.adjust_again => {
                    remedy.look_within(if *ago < USUAL { PEEK } else { timeouts.adjust_again - *ago });
                    "the change was requested, and the guest has not applied it yet".to_owned()
                }
                _ => {
                    remedy.adjust.push(adjust);
                    continue;
                }
            },
        };
        remedy.pending.push(Pending { waiting, field, now, wanted, why });
    }
    remedy
}

/// True if the guest still has all the memory that it booted with, and nobody has requested another size since. The
/// hypervisor requested the size of the record when it started the guest. The balloon driver complies once it runs. A
/// guest without that driver keeps the memory, which is allocated to it.
///
/// A daemon that was restarted does not know what was requested at the start. It assumes the record's size if the guest
/// domain was defined for this generation and no other size was requested since.
fn has_idle_balloon(vm: &Vm, seen: &Observed, live: &Live, recent: &Recent) -> bool {
    let was_requested = match recent.boot_memory {
        Some(memory) => memory == vm.spec.memory,
        None => {
            let defined = seen.domain.as_ref().and_then(|domain| domain.defined);
            defined == Some(vm.generation) && !recent.adjusted.contains_key(&Adjust::Memory(vm.spec.memory))
        }
    };
    was_requested && live.memory.current == live.memory.most && live.extras.plugged.is_none()
}

/// All differences between the running guest and its record.
pub fn differences(vm: &Vm, seen: &Observed, live: &Live) -> Vec<Difference> {
    let mut found = Found(Vec::new());
    cpus(vm, live, &mut found);
    memory(vm, live, &mut found);
    disks(vm, seen, live, &mut found);
    machine(vm, live, &mut found);
    if live.is_emulated && seen.has_kvm {
        let why = at_start("it started while its node had no KVM, and is many times slower");
        found.add(Waiting::Hardware, waifud_control::ports::ACCEL, "emulated", "KVM", why);
    }
    cd(vm, seen, live, &mut found);
    cards(vm, live, &mut found);
    cloud_init(vm, live, &mut found);
    extras(vm, seen, live, &mut found);
    found.0
}

struct Found(Vec<Difference>);

impl Found {
    fn add(
        &mut self,
        waiting: Waiting,
        field: impl Into<String>,
        now: impl fmt::Display,
        wanted: impl fmt::Display,
        way: Way,
    ) {
        let field = field.into();
        let now = now.to_string();
        let wanted = wanted.to_string();
        self.0.push(Difference { waiting, field, now, wanted, way });
    }
}

fn at_start(why: impl Into<String>) -> Way {
    Way::AtStart(why.into())
}

fn cpus(vm: &Vm, live: &Live, found: &mut Found) {
    let now = live.cpus.current;
    let wanted = vm.spec.cpus;
    if now == wanted {
        return;
    }
    let way = if wanted <= live.cpus.most {
        Way::Now(Adjust::Cpus(wanted))
    } else {
        at_start(format!("the guest was started with room for {} CPUs", live.cpus.most))
    };
    found.add(Waiting::Cpus, "cpus", now, wanted, way);
}

fn memory(vm: &Vm, live: &Live, found: &mut Found) {
    let now = live.memory;
    let wanted = vm.spec.memory;
    if now.current != wanted {
        let way = if wanted <= now.most {
            Way::Now(Adjust::Memory(wanted))
        } else {
            at_start(format!("the guest was started with room for {}; --memory-max sets how much", now.most))
        };
        found.add(Waiting::Memory, "memory", exact(now.current), exact(wanted), way);
    }
    // A lower maximum than the guest has matters only if the record sets one explicitly.
    let room = vm.spec.memory_promised();
    let matters = room > now.most || vm.spec.hardware.memory_max.is_some();
    let has_room = match live.extras.plugged {
        Some(_) => (room..room + MEMORY_BLOCK).contains(&now.most),
        None => room == now.most,
    };
    // Without headroom, the maximum only repeats the memory.
    if !has_room && matters && (wanted <= now.most || now.current < now.most) {
        found.add(
            Waiting::Memory,
            "memory_max",
            exact(now.most),
            exact(room),
            at_start("the guest's maximum memory is set when it starts"),
        );
    }
}

/// Clients send this text to take a change back, so it must not be rounded.
fn exact(size: ByteSize) -> String {
    let usual = size.to_string();
    if usual.parse().ok() == Some(size) { usual } else { format!("{} MiB", size.as_bytes() >> 20) }
}

fn disks(vm: &Vm, seen: &Observed, live: &Live, found: &mut Found) {
    let plugged = |slot: Option<u8>| live.disks.iter().find(move |disk| disk.slot == slot);
    let grow = |disk: &LiveDisk, size| match seen.user_disks.contains(&disk.path) {
        true => at_start("the disk grows when it has moved into its pool"),
        false => Way::Now(Adjust::Grow(disk.slot, size)),
    };
    if let Some(root) = plugged(None)
        && root.size < vm.spec.disk
    {
        found.add(Waiting::Disks, "disk", root.size, vm.spec.disk, grow(root, vm.spec.disk));
    }
    for (slot, disk) in live.disks.iter().filter_map(|disk| Some((disk.slot?, disk))) {
        let is_at = |d| path_of(d, seen).or(named(d, seen)) == Some(&disk.path);
        let is_wanted = vm.spec.hardware.disks.iter().any(|d| d.slot == slot && is_at(d));
        if !is_wanted {
            let name = seen.disks.iter().find(|(_, path)| **path == disk.path).map(|(here, _)| here.name.to_string());
            let field = format!("disks.{}", name.unwrap_or_else(|| slot.to_string()));
            found.add(Waiting::Disks, field, disk.size, "none", Way::Now(Adjust::Detach(slot)));
        }
    }
    for disk in &vm.spec.hardware.disks {
        let field = format!("disks.{}", disk.name);
        // A disk without a path has yet to be created, or is missing.
        let Some(path) = path_of(disk, seen) else { continue };
        match plugged(Some(disk.slot)) {
            None => {
                found.add(Waiting::Disks, field, "none", disk.size, Way::Now(Adjust::Attach(disk.slot)));
            }
            Some(there) if there.path != path => {
                let why = at_start("the guest still has another disk in its place");
                found.add(Waiting::Disks, field, "none", disk.size, why);
            }
            Some(there) if there.size < disk.size => {
                found.add(Waiting::Disks, field, there.size, disk.size, grow(there, disk.size));
            }
            Some(_) => {}
        }
    }
}

fn machine(vm: &Vm, live: &Live, found: &mut Found) {
    let wanted = &vm.spec.hardware;
    let why = || at_start("the guest's hardware is set when it starts");
    if live.firmware != wanted.firmware {
        found.add(Waiting::Hardware, "firmware", live.firmware, wanted.firmware, why());
    }
    if live.cpu_model != wanted.cpu_model {
        found.add(Waiting::Hardware, "cpu_model", &live.cpu_model, &wanted.cpu_model, why());
    }
    if live.disk_bus != wanted.disk_bus {
        found.add(Waiting::Hardware, "disk_bus", live.disk_bus, wanted.disk_bus, why());
    }
    if live.card_model != wanted.card_model && (wanted.cluster_card || !live.cards.is_empty()) {
        found.add(Waiting::Hardware, "card_model", live.card_model, wanted.card_model, why());
    }
    if live.boot_order != wanted.boot_order {
        found.add(Waiting::Hardware, "boot_order", &live.boot_order, &wanted.boot_order, why());
    }
    // `newest` is no particular type, so that any will do until the next start. IDE comes with a chipset of its own.
    if !wanted.machine.is_newest() && wanted.disk_bus != DiskBus::Ide && live.machine != wanted.machine {
        found.add(Waiting::Hardware, "machine", live.machine, wanted.machine, why());
    }
}

fn cd(vm: &Vm, seen: &Observed, live: &Live, found: &mut Found) {
    let wanted = vm.spec.hardware.cd.as_ref();
    // An image that has yet to be fetched cannot be inserted.
    if live.cd == seen.cd || (wanted.is_some() && seen.cd.is_none()) {
        return;
    }
    let now = if live.cd.is_some() { "another image" } else { "empty" };
    let name = |image: &ImageRef| format!("{}@{}", image.template, image.version.short());
    let wanted = wanted.map_or_else(|| "empty".to_owned(), name);
    found.add(Waiting::Cd, "cd", now, wanted, Way::Now(Adjust::Cd));
}

fn cards(vm: &Vm, live: &Live, found: &mut Found) {
    let wanted = domain_spec::cards(vm);
    for card in live.cards.iter().filter(|card| !wanted.iter().any(|wanted| wanted.mac == card.mac)) {
        found.add(Waiting::Network, "bridges", &card.bridge, "none", Way::Now(Adjust::DetachCard(card.mac)));
    }
    for (number, card) in (0..).zip(&wanted) {
        let vlans = card.vlans.as_ref().map(ToString::to_string).unwrap_or_default();
        match live.cards.iter().find(|there| there.mac == card.mac) {
            None => found.add(Waiting::Network, "bridges", "none", &card.bridge, Way::Now(Adjust::AttachCard(number))),
            Some(there) if there.bridge != card.bridge.as_str() => {
                let way = Way::Now(Adjust::MoveCard(number));
                found.add(Waiting::Network, "bridges", &there.bridge, &card.bridge, way);
            }
            Some(there) if there.vlans != vlans => {
                found.add(
                    Waiting::Network,
                    "vlans",
                    or_none(&there.vlans),
                    or_none(&vlans),
                    Way::Now(Adjust::MoveCard(number)),
                );
            }
            Some(_) => {}
        }
    }
}

fn or_none(text: &str) -> &str {
    if text.is_empty() { "none" } else { text }
}

fn extras(vm: &Vm, seen: &Observed, live: &Live, found: &mut Found) {
    let has = &live.extras.fixed;
    let wanted = domain_spec::fixed(vm, &seen.devices.sources);
    for field in has.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
        let default = match field.as_str() {
            "cluster_card" => "true",
            "multiqueue" | "generation_id" | "virtio_mem" | "any_mac" => "false",
            _ => "none",
        };
        let [now, wanted] = [has, &wanted].map(|of| of.get(field).map_or(default, String::as_str));
        if now != wanted {
            found.add(Waiting::Hardware, field, now, wanted, at_start("the guest's hardware is set when it starts"));
        }
    }
    let limit = domain_spec::disk_limit(vm);
    let rate = domain_spec::net_rate(vm);
    if let Some(other) = live.extras.disk_limits.iter().find(|has| **has != limit) {
        found.add(Waiting::Disks, "disk_rate", other, limit, Way::Now(Adjust::DiskLimit(limit)));
    }
    if let Some(other) = live.extras.net_rates.iter().find(|has| **has != rate) {
        found.add(
            Waiting::Network,
            "net_rate",
            ByteSize::bytes(*other),
            ByteSize::bytes(rate),
            Way::Now(Adjust::NetRate(rate)),
        );
    }
    let (has, wanted) = (&live.extras.further_addresses, vm.further_addresses());
    if let Some(has) = has.as_ref().filter(|has| **has != wanted) {
        let [has, wanted] = [has, &wanted].map(|all| or_none(&all.to_string()).to_owned());
        found.add(Waiting::Network, "further_addresses", has, wanted, Way::Now(Adjust::Addresses));
    }
    for adjust in seen.devices.usb_changes(live) {
        found.add(Waiting::Hardware, "devices", "other USB devices", &vm.spec.hardware.devices, Way::Now(adjust));
    }
}

fn cloud_init(vm: &Vm, live: &Live, found: &mut Found) {
    let has_seed = vm.spec.has_seed_disk() || domain_spec::answer_file(vm).is_some();
    let is_same = domain_spec::is_same_source(&live.smbios, vm) && live.seed == has_seed;
    if is_same || domain_spec::predates_seed(&live.smbios, vm) {
        return;
    }
    let why = at_start("cloud-init learns its data source from the firmware when the guest starts");
    let source = vm.spec.cloud_init.datasource;
    let with = |seed| if seed { "with a network-config" } else { "without a network-config" };
    if live.seed == has_seed {
        found.add(Waiting::CloudInit, "datasource", &live.smbios.product, source, why);
    } else {
        found.add(Waiting::CloudInit, "network_config", with(live.seed), with(has_seed), why);
    }
}
