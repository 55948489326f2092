//! Makes the specification of a VM from a foreign domain, and finds what it cannot keep.

use super::{Findings, cards, disks, extras, losses};
use crate::{DomainDetails, DomainState, Element, ForeignDomain};
use waifud_model::{
    change::DESCRIPTION_MAX,
    hardware::{Firmware, Hardware, MachineType, Q35},
    import::Loader,
    level,
    name::VmName,
    node::Arch,
    size::ByteSize,
    vm::{ImageRef, VmSpec},
};

/// What a node can give to a guest.
#[derive(Debug, Clone, Copy)]
pub struct Host<'a> {
    pub arch: Arch,
    pub threads: u32,
    /// The cluster's network. The MAC addresses that belong to it are reserved.
    pub cidr: ipnet::Ipv4Net,
    pub name: &'a str,
    pub feature_level: u32,
}

/// The VM that a domain would become.
#[derive(Debug)]
pub struct Reading {
    /// The domain's name in the form of a VM's, if it has a letter or a digit.
    pub name: Option<VmName>,
    /// Without backing files, which the XML need not name. Not usable if there are obstacles.
    pub spec: VmSpec,
    pub findings: Findings,
}

pub fn read(domain: &ForeignDomain, details: &DomainDetails, host: Host<'_>) -> Reading {
    let mut xml = domain.xml.clone();
    let mut found = Findings::default();
    state(domain, details, &mut found);
    let mut spec = VmSpec::new(0, ByteSize::ZERO, ByteSize::ZERO, ImageRef::none());
    extras::take(&mut xml, host.name, &mut spec.hardware, &mut found);
    let mut devices = xml.find("devices").into_iter().flat_map(|devices| &devices.children);
    spec.hardware.multiqueue = devices.any(|device| device.get("driver@queues").is_some());
    spec.hardware.generation_id = xml.find("genid").is_some();
    xml.remove(&["genid"]);
    if host.feature_level >= level::FIFTH && xml.get("devices/memory@model") == Some("virtio-mem") {
        spec.hardware.virtio_mem = true;
        xml.remove(&["maxMemory"]);
        xml.find_mut("devices").into_iter().for_each(|devices| devices.remove(&["memory"]));
        xml.find_mut("cpu").into_iter().for_each(|cpu| cpu.remove(&["numa"]));
    }
    let xml = &xml;
    spec.cpus = cpus(xml, host, &mut found);
    // libvirt reports KiB.
    let memory = |name| Some(ByteSize::mib(xml.text(name)?.trim().parse::<u64>().ok()?.div_ceil(1024)));
    spec.memory = memory("currentMemory").or(memory("memory")).unwrap_or_default();
    spec.hardware.memory_max = memory("memory").filter(|most| *most > spec.memory);
    spec.autostart = domain.autostart;
    spec.description = description(xml);
    // Its CD drive is of a kind that every system knows.
    spec.hardware.installed = true;
    spec.hardware.neutral_uuid = true;
    machine(xml, host, &mut spec.hardware, &mut found);
    firmware(xml, &mut spec.hardware, &mut found);
    let empty = Element::default();
    let devices = xml.find("devices").unwrap_or(&empty);
    disks::read(domain, details, &mut spec, &mut found);
    cards::read(devices, details, host, &mut spec.hardware, &mut found);
    losses::find(xml, devices, &mut found);
    Reading { name: VmName::like(&domain.name), spec, findings: found }
}

fn description(xml: &Element) -> String {
    let text = xml.text("description").or(xml.text("title")).unwrap_or_default();
    let mut text = text.replace('\t', " ").replace(|c: char| c.is_control() && c != '\n', "").trim().to_owned();
    text.truncate(text.floor_char_boundary(DESCRIPTION_MAX));
    text
}

fn state(domain: &ForeignDomain, details: &DomainDetails, found: &mut Findings) {
    let obstacles = [
        (domain.marked, "it belongs to another waifud cluster; waifuctl disk list --unclaimed shows its disks"),
        (!domain.persistent, "it has no definition; give it one with virsh define"),
        (domain.saved, "its memory is saved, and would be lost; start it first"),
    ];
    found.obstacles.extend(obstacles.into_iter().filter(|(is, _)| *is).map(|(_, why)| why.to_owned()));
    match domain.state {
        DomainState::Off(_) => {}
        DomainState::Paused(_) => {
            found.changes.push("its paused guest is resumed, shut down and started again".to_owned())
        }
        _ => found.changes.push("its guest is shut down and started again".to_owned()),
    }
    if details.snapshots > 0 {
        found
            .losses
            .push(format!("libvirt's list of its {} snapshots; their data stays in the files", details.snapshots));
    }
}

fn cpus(xml: &Element, host: Host<'_>, found: &mut Findings) -> u32 {
    let most = xml.text("vcpu");
    let cpus = xml.get("vcpu@current").or(most.as_deref()).and_then(|count| count.trim().parse().ok()).unwrap_or(1);
    if cpus > host.threads {
        found.changes.push(format!("it has {} CPUs instead of {cpus}, because the node has no more", host.threads));
    }
    if let Some(model) = xml.text("cpu/model")
        && xml.get("cpu@mode").is_none_or(|mode| mode == "custom")
    {
        found.changes.push(format!("its CPU model is host instead of {model}"));
    }
    if xml.find("cpu/topology").is_some() && cpus > 1 {
        found
            .changes
            .push("each CPU is a socket of its own; Windows Home uses only one, and Windows Pro two".to_owned());
    }
    cpus.min(host.threads)
}

fn machine(xml: &Element, host: Host<'_>, hardware: &mut Hardware, found: &mut Findings) {
    let arch = xml.get("os/type@arch").unwrap_or_default();
    let machine = xml.get("os/type@machine").unwrap_or_default();
    if arch != host.arch.to_string() && (arch, host.arch) != ("i686", Arch::X86_64) {
        found.obstacles.push(format!("its architecture is {arch}, and the node's is {}", host.arch));
    } else if machine.contains("q35") {
        hardware.machine = MachineType(Q35::parse(machine));
    } else if machine.starts_with("pc") {
        hardware.inherited.old_chipset = true;
    } else if !machine.starts_with("virt") {
        found.obstacles.push(format!("waifud has no machine type like {machine}"));
    }
    hardware.inherited.local_clock = xml.get("clock@offset") == Some("localtime");
    hardware.inherited.hyperv = xml.find("features/hyperv").is_some();
    if let Some(offset) = xml.get("clock@offset").filter(|offset| !matches!(*offset, "utc" | "localtime")) {
        found.changes.push(format!("its hardware clock shows UTC instead of libvirt's offset {offset}"));
    }
    if xml.find("os/kernel").is_some() {
        found.obstacles.push("it boots a kernel from the host; install a boot loader on its disk".to_owned());
    }
}

pub(super) fn has_uefi(xml: &Element) -> bool {
    xml.get("os@firmware") == Some("efi") || xml.get("os/loader@type") == Some("pflash")
}

fn firmware(xml: &Element, hardware: &mut Hardware, found: &mut Findings) {
    let code = xml.text("os/loader");
    if !has_uefi(xml) {
        found.changes.extend(code.map(|code| format!("it starts with QEMU's BIOS instead of {code}")));
        return;
    }
    hardware.firmware = Firmware::Uefi;
    let is_raw = ["os/loader@format", "os/nvram@format"].iter().all(|path| xml.get(path).is_none_or(|is| is == "raw"));
    if !is_raw || xml.find("os/nvram/source").is_some() {
        found.obstacles.push("its firmware or its UEFI variables are not in a raw file".to_owned());
    }
    let secure = xml.get("os/loader@secure") == Some("yes");
    let template = xml.get("os/nvram@template").map(str::to_owned);
    hardware.inherited.loader = code.map(|code| Loader { code, template, secure });
    if hardware.inherited.loader.is_none() && !hardware.secure_boot {
        found.changes.push("its definition names no build of UEFI, so it gets one without Secure Boot".to_owned());
    }
}
