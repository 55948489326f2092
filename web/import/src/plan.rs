//! Decides what the new VM gets: what the user chose, or else what the files say, or else a guess with its reason.

use super::{Device, Machine, Result, TPM, disk::Content, firmware, refuse};
use crate::Error;
use std::collections::BTreeMap;
use waifud_api::import::{BlockHeader, DiskFile, DiskFormat, ImportChoices as Choices, NamedDiskFile, VmImport};
use waifud_model::{
    change::DESCRIPTION_MAX,
    hardware::{CardModel, CpuModel, DiskBus, Firmware, GuestOs},
    labels::Labels,
    name::VmName,
    node::Arch,
    size::ByteSize,
    storage::ZFS_BLOCK,
    vm_value,
};

/// What a VM gets whose files do not say it. Most systems boot with this.
const CPUS: u32 = 2;
const MEMORY: ByteSize = ByteSize::gib(2);
const NOT_STATED: &str = "not in the files";
const MIB: u64 = 1 << 20;

#[derive(Debug, serde::Serialize)]
pub struct Plan {
    pub vm: VmImport,
    /// The reason for each setting that was guessed.
    guessed: BTreeMap<&'static str, String>,
    /// What cannot be kept, and what else the user should know.
    notes: Vec<String>,
    /// One line for each disk.
    #[serde(skip)]
    disks: Vec<String>,
}

impl Plan {
    /// Also puts the disks of `machine` into the order of the request.
    pub fn new(machine: &mut Machine, choices: Choices) -> Result<Self> {
        if let Some(name) = &choices.boot_disk {
            let Some(boot) = machine.disks.iter().position(|disk| disk.name == *name) else {
                let names: Vec<_> = machine.disks.iter().map(|disk| disk.name.as_str()).collect();
                return Err(Error::Usage(format!("there is no disk {name}, only {}", names.join(", "))));
            };
            machine.disks[..=boot].rotate_right(1);
        }
        let Some((boot, others)) = machine.disks.split_first() else {
            return Err(refuse(&machine.name, "the VM has no disk", "add one with --disk NAME=FILE"));
        };
        let mut guessed = BTreeMap::new();
        let cpus = decide(&mut guessed, "cpus", choices.cpus.or(machine.cpus), (CPUS, NOT_STATED.into()));
        let memory = machine.memory.map(|memory| round_up(memory.as_bytes(), MIB));
        let memory = decide(&mut guessed, "memory", choices.memory.or(memory), (MEMORY, NOT_STATED.into()));
        let firmware = match choices.firmware.or(machine.firmware) {
            Some(firmware) => firmware,
            None => {
                let (firmware, why) = firmware::guess(&boot.content.first_bytes()?);
                decide(&mut guessed, "firmware", None, (firmware, why.into()))
            }
        };
        // Guests from VMware and VirtualBox rarely have virtio's drivers, and those from QEMU mostly do.
        let is_from_qemu = machine.arch.is_none()
            && boot.controller == Device::Unknown
            && matches!(boot.content, Content::File(_, DiskFormat::Raw | DiskFormat::Qcow2, _));
        let (bus, model) = if is_from_qemu { Default::default() } else { (DiskBus::Sata, CardModel::E1000) };
        let controller = match &boot.controller {
            Device::Same(DiskBus::Ide) if others.len() > DiskBus::IDE_SLOTS.into() => {
                Device::Other(format!("IDE with {} disks", machine.disks.len()))
            }
            other => other.clone(),
        };
        let (same, why) = kept(&controller);
        let disk_bus = decide(&mut guessed, "disk_bus", choices.disk_bus.or(same), (bus, why));
        let (same, why) = kept(machine.cards.first().map_or(&Device::Unknown, |card| &card.model));
        let card_model = decide(&mut guessed, "card_model", choices.card_model.or(same), (model, why));
        // Only a named pool can be on ZFS. Elsewhere the size stays, because RAID and GPT keep data at a disk's end.
        let unit = if choices.pool.is_default() { 512 } else { ZFS_BLOCK };
        let file = |disk: &super::Disk| DiskFile {
            format: disk.content.format(),
            length: disk.content.length(),
            size: round_up(disk.size.max(MIB), unit),
        };
        let macs = machine.cards.iter().take(choices.bridges.len()).map(|card| card.mac);
        let macs = choices.macs.unwrap_or_else(|| macs.collect());
        let vlans = machine.cards.iter().take(choices.bridges.len()).map(|card| card.vlans.clone());
        let vlans = choices.vlans.unwrap_or_else(|| vlans.collect());
        // The chipset for IDE has no Secure Boot.
        let secure_boot = choices.secure_boot.unwrap_or(machine.secure_boot && disk_bus != DiskBus::Ide)
            && firmware == Firmware::Uefi;
        let os =
            if machine.is_windows && machine.arch == Some(Arch::X86_64) { GuestOs::Windows } else { GuestOs::Other };
        let (labels, description) = (labels(machine, &choices.labels), description(machine));
        let no_name = || Error::Usage(format!("{:?} gives no name: use --name", machine.name));
        let vm = vm_value! {
            VmImport {
                name: choices.name.or_else(|| VmName::like(&machine.name)).ok_or_else(no_name)?,
                cpus,
                memory,
                root: file(boot),
                disks: others.iter().map(|disk| NamedDiskFile { name: disk.name.clone(), file: file(disk) }).collect(),
                node: choices.node,
                arch: machine.arch,
                labels,
                description,
                protected: machine.protected,
                bridges: choices.bridges,
                stopped: choices.stopped,
                local_clock: machine.local_clock.unwrap_or(machine.is_windows),
                start_order: machine.start_order,
            } default hardware
        };
        let cpu_model = CpuModel::unspecified();
        let vm = VmImport { firmware, disk_bus, card_model, macs, cpu_model, pool: choices.pool, ..vm };
        let vm = VmImport { os, secure_boot, tpm: machine.tpm, vlans, boot_order: machine.boot_order.clone(), ..vm };
        let disks = machine.disks.iter().zip(vm.files()).map(|(disk, file)| match &disk.content {
            Content::File(source, ..) => format!("{}, {}, from {}", disk.name, file.size, source.name),
            Content::Empty => format!("{}, {}, empty", disk.name, file.size),
            Content::Extents(_) | Content::Backup(..) => format!("{}, {}", disk.name, file.size),
        });
        Ok(Self { notes: notes(machine, &vm), disks: disks.collect(), guessed, vm })
    }

    /// Leaves out what a cluster takes only from feature level 5 on.
    pub fn keep_to_fourth_level(&mut self) {
        if std::mem::take(&mut self.vm.protected) {
            self.notes.push(format!("its protection is not kept; afterwards, run waifuctl protect {}", self.vm.name));
        }
    }

    /// The plan for people: titles, each with any number of lines.
    pub fn lines(&self, place: &str) -> Vec<(&'static str, Vec<String>)> {
        let vm = &self.vm;
        let setting = |key: &str, value: &dyn std::fmt::Display| match self.guessed.get(key) {
            Some(why) => vec![format!("{value} (guessed: {why})")],
            None => vec![value.to_string()],
        };
        let bridges = vm.bridges.iter().enumerate().map(|(card, bridge)| {
            let vlans = vm.vlans.of(card).map(|vlans| format!(":{vlans}")).unwrap_or_default();
            let address =
                vm.macs.of(card).map_or_else(|| "a new address".to_owned(), |mac| format!("the address {mac}"));
            format!("{bridge}{vlans}, with {address}")
        });
        let only_if = |condition: bool, text: &str| Vec::from_iter(condition.then(|| text.to_owned()));
        vec![
            ("name", vec![vm.name.to_string()]),
            ("labels", vm.labels.iter().map(|(key, value)| format!("{key}={value}")).collect()),
            ("description", vm.description.lines().take(1).map(str::to_owned).collect()),
            ("protection", only_if(vm.protected, "against deletion")),
            ("node", vec![place.to_owned()]),
            ("pool", only_if(!vm.pool.is_default(), vm.pool.as_str())),
            ("cpus", setting("cpus", &vm.cpus)),
            ("memory", setting("memory", &vm.memory)),
            ("firmware", setting("firmware", &vm.firmware)),
            ("disk bus", setting("disk_bus", &vm.disk_bus)),
            ("card model", setting("card_model", &vm.card_model)),
            ("clock", only_if(vm.local_clock, "the node's local time")),
            ("system", only_if(!vm.os.is_other(), "Windows, with Hyper-V's interfaces")),
            ("security", [only_if(vm.secure_boot, "Secure Boot"), only_if(vm.tpm, "a TPM 2.0")].concat()),
            ("boot order", only_if(!vm.boot_order.is_usual(), &vm.boot_order.to_string())),
            (
                "start order",
                Vec::from_iter(
                    vm.start_order
                        .map(|place| format!("{place}, after the VMs that were imported with a lower number")),
                ),
            ),
            ("root disk", self.disks.iter().take(1).cloned().collect()),
            ("other disks", self.disks.iter().skip(1).cloned().collect()),
            ("networks", std::iter::once("the cluster's, on a new card".to_owned()).chain(bridges).collect()),
            ("notes", self.notes.clone()),
        ]
    }
}

/// The user's labels, and the tags that can be labels too.
fn labels(machine: &Machine, chosen: &Labels) -> Labels {
    machine.tags.iter().fold(chosen.clone(), |labels, tag| {
        let all = [(tag.as_str(), "true")].into_iter().chain(labels.iter());
        let all: BTreeMap<_, _> = all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        all.try_into().unwrap_or(labels)
    })
}

fn description(machine: &Machine) -> String {
    let text = machine.description.trim().replace(|c: char| c.is_control() && c != '\n', " ");
    text[..text.floor_char_boundary(DESCRIPTION_MAX)].to_owned()
}

/// The known value, or else the guess, whose reason is noted.
fn decide<T>(
    guessed: &mut BTreeMap<&'static str, String>,
    key: &'static str,
    known: Option<T>,
    guess: (T, String),
) -> T {
    known.unwrap_or_else(|| {
        guessed.insert(key, guess.1);
        guess.0
    })
}

/// The device if it can be kept, and otherwise the reason for a guess.
fn kept<T: Copy>(device: &Device<T>) -> (Option<T>, String) {
    match device {
        Device::Same(same) => (Some(*same), String::new()),
        Device::Other(name) => (None, format!("{name} is not available here")),
        Device::Unknown => (None, NOT_STATED.to_owned()),
    }
}

fn round_up(bytes: u64, unit: u64) -> ByteSize {
    ByteSize::bytes(bytes.checked_next_multiple_of(unit).unwrap_or(u64::MAX))
}

fn notes(machine: &Machine, vm: &VmImport) -> Vec<String> {
    let mut notes = machine.notes.clone();
    let lost = machine.tags.iter().filter(|tag| vm.labels.get(tag).is_none());
    notes.extend(lost.map(|tag| format!("the tag {tag:?} cannot be a label")));
    if machine.description.trim().len() > DESCRIPTION_MAX {
        notes.push(format!("its description is cut to {DESCRIPTION_MAX} bytes"));
    }
    for (number, card) in (1..).zip(&machine.cards).skip(vm.bridges.len()) {
        let mac = card.mac.map(|mac| format!(" ({mac})")).unwrap_or_default();
        notes.push(format!("network card {number}{mac} is not kept: each --bridge keeps one"));
    }
    if machine.disks.iter().any(|disk| disk.controller != machine.disks[0].controller) {
        notes.push("all disks get the same bus, so the guest may see some under other names".to_owned());
    }
    if vm.tpm && !machine.firmware_volumes.contains_key(&BlockHeader::TPM) {
        notes.push(TPM.to_owned());
    }
    if machine.secure_boot && !vm.secure_boot {
        notes.push("Secure Boot is not kept".to_owned());
    }
    if vm.firmware == Firmware::Uefi && !machine.firmware_volumes.contains_key(&BlockHeader::VARIABLES) {
        notes.push("UEFI's boot entries are not kept: the disk needs a boot loader in EFI/BOOT".to_owned());
    }
    notes
}
