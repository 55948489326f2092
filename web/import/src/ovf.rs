//! Reads an OVF descriptor (DMTF DSP0243), with the extensions of VMware and VirtualBox.

use super::{
    Card, Device, GivenDisks, Machine, Result,
    disk::{CONVERT, Content, Disk},
    manifest::Manifest,
    numbered, ovf_notes,
    package::Package,
    span::Span,
    xml::Element,
};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeMap, io::Read, path::Path};
use waifud_model::{
    hardware::{CardModel, DISKS_MAX, DiskBus, Firmware},
    node::Arch,
    size::ByteSize,
    vm::Mac,
};

/// The values of `ResourceType`, from `CIM_ResourceAllocationSettingData`.
mod kind {
    pub(super) const CPU: &str = "3";
    pub(super) const MEMORY: &str = "4";
    pub(super) const IDE: &str = "5";
    pub(super) const CARD: &str = "10";
    pub(super) const DISK: &str = "17";
    pub(super) const LOGICAL_DISK: &str = "31";
}

/// The files of the package, which are checked when they are opened.
struct Files {
    package: Package,
    manifest: Option<Manifest>,
    /// Those that the manifest lacks.
    unlisted: Vec<String>,
}

pub(super) fn read(package: Package, path: &str, file: &Span, given: &GivenDisks) -> Result<Machine> {
    let name = Path::new(Path::new(path).file_name().unwrap_or_default());
    let manifest = package.manifest(name)?;
    let mut files =
        Files { package, manifest: manifest.as_ref().map(Manifest::read).transpose()?, unlisted: Vec::new() };
    files.verify(&name.to_string_lossy(), file)?;
    let document = Element::parse(&file.text()?).map_err(|error| file.damaged(error))?;
    let system = match document.all("VirtualSystem")[..] {
        [system] => system,
        [] => return Err(file.refuse("it describes no VM in OVF 1 or 2", "import the file of its disk")),
        ref all => return Err(file.refuse(format!("it describes {} VMs", all.len()), "export one VM at a time")),
    };
    let items = items(&document, system);
    let mut machine = Machine {
        name: system.text_of("Name").or(system.attribute("id")).unwrap_or_default().to_owned(),
        firmware: firmware(system),
        arch: Some(arch(system)),
        is_windows: is_windows(system),
        local_clock: system.all("RTC").first().and_then(|clock| clock.attribute("localOrUTC")).map(|is| is != "UTC"),
        secure_boot: ["bootOptions.efiSecureBootEnabled", "uefi.secureBoot.enabled"]
            .iter()
            .any(|key| is_true(setting(system, key))),
        tpm: items.iter().any(|item| subtype(item) == "vmware.vtpm")
            || system
                .all("TrustedPlatformModule")
                .iter()
                .any(|module| module.attribute("type").is_some_and(|kind| kind != "None")),
        disks: disks(file, &document, &items, given, &mut files)?,
        cards: cards(system, &items),
        notes: ovf_notes::of(&document, system, &items),
        ..Machine::default()
    };
    if let Some(root) = root_disk(system, &items) {
        machine.disks[..=root].rotate_right(1);
    }
    let quantity = |item: &Element| item.text_of("VirtualQuantity")?.parse::<u64>().ok();
    machine.cpus = of_kind(&items, &[kind::CPU]).next_back().and_then(|item| quantity(item)?.try_into().ok());
    machine.memory = of_kind(&items, &[kind::MEMORY]).next_back().and_then(|item| {
        quantity(item)?.checked_mul(unit(item.text_of("AllocationUnits").unwrap_or("MB"))?).map(ByteSize::bytes)
    });
    if files.manifest.is_none() {
        machine.notes.push("there is no manifest, so the files are not checked against digests".to_owned());
    }
    machine.notes.extend(files.unlisted.iter().map(|name| format!("the manifest has no digest of {name}")));
    Ok(machine)
}

/// The hardware of the default configuration. An appliance may offer several, such as small and large.
fn items<'a>(document: &Element, system: &'a Element) -> Vec<&'a Element> {
    let offered: Vec<_> =
        document.all("DeploymentOptionSection").into_iter().flat_map(|section| section.all("Configuration")).collect();
    let chosen = offered.iter().find(|one| is_true(one.attribute("default"))).or(offered.first());
    let chosen = chosen.and_then(|one| one.attribute("id"));
    let applies = |item: &&Element| {
        item.attribute("configuration").is_none_or(|ids| ids.split_whitespace().any(|id| Some(id) == chosen))
            && item.attribute("bound").is_none_or(|bound| bound == "normal")
    };
    let sections = system.all("VirtualHardwareSection");
    sections.into_iter().take(1).flat_map(|section| &section.children).filter(applies).collect()
}

pub(super) fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"))
}

fn of_kind<'a>(items: &[&'a Element], kinds: &[&str]) -> impl DoubleEndedIterator<Item = &'a Element> {
    items.iter().copied().filter(move |item| item.text_of("ResourceType").is_some_and(|kind| kinds.contains(&kind)))
}

pub(super) fn subtype(item: &Element) -> String {
    item.text_of("ResourceSubType").unwrap_or_default().to_lowercase()
}

/// The bytes in a unit such as `byte * 2^20` (DMTF DSP0004, annex C), or `MegaBytes` as VirtualBox writes it.
fn unit(text: &str) -> Option<u64> {
    match text.to_lowercase().replace(' ', "").as_str() {
        "byte" | "bytes" => Some(1),
        "kilobytes" | "kb" => Some(1 << 10),
        "megabytes" | "mb" => Some(1 << 20),
        "gigabytes" | "gb" => Some(1 << 30),
        other => {
            let (base, power) = other.strip_prefix("byte*")?.split_once('^')?;
            base.parse::<u64>().ok()?.checked_pow(power.parse().ok()?)
        }
    }
}

/// A setting of VMware.
fn setting<'a>(system: &'a Element, key: &str) -> Option<&'a str> {
    ["Config", "ExtraConfig"].iter().find_map(|name| system.all_by(name, "key").get(key)?.attribute("value"))
}

fn firmware(system: &Element) -> Option<Firmware> {
    let of_virtualbox = system.all("Machine").first().map(|machine| {
        machine.all("Firmware").first().and_then(|firmware| firmware.attribute("type")).unwrap_or("bios")
    });
    let name = setting(system, "firmware").or(of_virtualbox)?;
    Some(if name.to_lowercase().starts_with("efi") { Firmware::Uefi } else { Firmware::Bios })
}

fn arch(system: &Element) -> Arch {
    let is_arm = system.all("OperatingSystemSection").iter().any(|section| {
        section.attribute("osType").is_some_and(|name| name.starts_with("arm"))
            || section.text_of("OSType").is_some_and(|name| name.ends_with("_arm64"))
    });
    if is_arm { Arch::Aarch64 } else { Arch::X86_64 }
}

fn cards(system: &Element, items: &[&Element]) -> Vec<Card> {
    let card = |model: &str, mac: Option<&str>| {
        let model = match model.to_lowercase().as_str() {
            "" => Device::Unknown,
            "82540em" | "82543gc" | "82545em" => Device::Same(CardModel::E1000),
            // A descriptor may list several that the guest can use.
            names => {
                let known = names.split_whitespace().find_map(|name| name.parse().ok());
                known.map_or_else(|| Device::Other(model.to_owned()), Device::Same)
            }
        };
        let digits = mac.unwrap_or_default().replace([':', '-'], "");
        Card { model, mac: hex::decode(digits).ok().and_then(|bytes| bytes.try_into().ok()).map(Mac), vlans: None }
    };
    // Only its own section has the addresses and the real models of VirtualBox.
    let adapters = system.all("Adapter").into_iter().filter(|adapter| is_true(adapter.attribute("enabled")));
    let own: Vec<_> =
        adapters.map(|one| card(one.attribute("type").unwrap_or("PCnet"), one.attribute("MACAddress"))).collect();
    if !own.is_empty() {
        return own;
    }
    of_kind(items, &[kind::CARD]).map(|item| card(&subtype(item), item.text_of("Address"))).collect()
}

fn is_windows(system: &Element) -> bool {
    system.all("OperatingSystemSection").iter().any(|section| {
        let names = [section.attribute("osType"), section.text_of("OSType"), section.text_of("Description")];
        names.into_iter().flatten().any(|name| name.to_lowercase().trim_start_matches("microsoft ").starts_with("win"))
    })
}

/// The place of the disk that VMware's boot order names, or else of the one with the lowest address on the first controller.
fn root_disk(system: &Element, items: &[&Element]) -> Option<usize> {
    let disks: Vec<_> = of_kind(items, &[kind::DISK, kind::LOGICAL_DISK]).collect();
    let place = |id| disks.iter().position(|disk| disk.text_of("InstanceID") == Some(id));
    let named = system.all("BootOrderSection").into_iter().find_map(|section| place(section.attribute("instanceId")?));
    let beside_first = (0..disks.len()).filter(|at| disks[*at].text_of("Parent") == disks[0].text_of("Parent"));
    let address = |at: &usize| disks[*at].text_of("AddressOnParent").and_then(|number| number.parse().ok());
    named.or_else(|| beside_first.min_by_key(|at| address(at).unwrap_or(u32::MAX)))
}

fn controller(item: &Element) -> Device<DiskBus> {
    match subtype(item).as_str() {
        _ if item.text_of("ResourceType") == Some(kind::IDE) => Device::Same(DiskBus::Ide),
        "ahci" | "vmware.sata.ahci" => Device::Same(DiskBus::Sata),
        "virtioscsi" | "virtio-scsi" => Device::Same(DiskBus::Scsi),
        "" => Device::Unknown,
        other => Device::Other(format!("the controller {other}")),
    }
}

fn disks(
    descriptor: &Span,
    document: &Element,
    items: &[&Element],
    given: &GivenDisks,
    files: &mut Files,
) -> Result<Vec<Disk>> {
    let declared = document.all_by("Disk", "diskId");
    let references = document.all_by("File", "id");
    let by_id: BTreeMap<_, _> = items.iter().filter_map(|item| Some((item.text_of("InstanceID")?, *item))).collect();
    let mut disks = Vec::new();
    for item in of_kind(items, &[kind::DISK, kind::LOGICAL_DISK]) {
        if disks.len() > DISKS_MAX {
            let why = format!("the VM has more than {} disks", DISKS_MAX + 1);
            return Err(descriptor.refuse(why, "export it with fewer disks"));
        }
        // `ovf:/disk/ID` or `ovf:/file/ID`. VirtualBox leaves out the scheme.
        let resource = item.text_of("HostResource").unwrap_or_default();
        let unknown = || descriptor.damaged(format!("a drive has the disk {resource:?}, which it does not describe"));
        let (section, id) = resource.rsplit_once('/').ok_or_else(unknown)?;
        let (file, capacity) = match declared.get(id) {
            _ if section.ends_with("file") => (Some(id), None),
            Some(disk) if disk.attribute("parentRef").is_some() => {
                return Err(descriptor.refuse(format!("disk {id} has only the changes to another one"), CONVERT));
            }
            Some(disk) => (disk.attribute("fileRef").filter(|id| !id.is_empty()), capacity(document, disk)),
            None => return Err(unknown()),
        };
        let content = || match file {
            Some(id) => files.content(references.get(id).ok_or_else(unknown)?, capacity),
            None if capacity.is_some() => Ok(Content::Empty),
            None => Err(descriptor.damaged(format!("disk {id} has neither a file nor a size"))),
        };
        let parent = item.text_of("Parent").and_then(|id| by_id.get(id));
        let name = numbered(disks.len() + 1)?;
        let least = capacity.filter(|_| !given.contains_key(&name)).unwrap_or(0);
        let disk = Disk::chosen(name, given, parent.map_or(Device::Unknown, |one| controller(one)), content)?;
        disks.push(Disk { size: disk.size.max(least), ..disk });
    }
    Ok(disks)
}

/// The size of a disk. It may be given as `${KEY}`, the default of a property.
fn capacity(document: &Element, disk: &Element) -> Option<u64> {
    let mut count = disk.attribute("capacity")?;
    if let Some(key) = count.strip_circumfix("${", '}') {
        count = document.all_by("Property", "key").get(key)?.attribute("value")?;
    }
    count.parse::<u64>().ok()?.checked_mul(unit(disk.attribute("capacityAllocationUnits").unwrap_or("byte"))?)
}

impl Files {
    fn verify(&mut self, name: &str, file: &Span) -> Result<()> {
        if let Some(manifest) = &self.manifest
            && !manifest.verify(name, file)?
        {
            self.unlisted.push(name.to_owned());
        }
        Ok(())
    }

    /// A reference is a URL, but most exporters do not escape it.
    fn find(&mut self, reference: &str) -> Result<Option<Span>> {
        for name in [reference, &percent_decode_str(reference).decode_utf8_lossy()] {
            if let Some(file) = self.package.find(name)? {
                return self.verify(name, &file).map(|()| Some(file));
            }
        }
        Ok(None)
    }

    fn open(&mut self, reference: &str) -> Result<Span> {
        self.find(reference)?.ok_or_else(|| self.package.missing(reference))
    }

    /// A file that was split into `NAME.000000000` and so on.
    fn join(&mut self, name: &str) -> Result<Span> {
        let mut chunks = vec![self.open(&format!("{name}.{:09}", 0))?];
        while let Some(chunk) = self.find(&format!("{name}.{:09}", chunks.len()))? {
            chunks.push(chunk);
        }
        Span::collect(name, Chunks(chunks.into_iter().peekable()))
    }

    /// The content of a `File` element, for a disk of this size.
    fn content(&mut self, element: &Element, capacity: Option<u64>) -> Result<Content> {
        let name = element.attribute("href").unwrap_or_default();
        let mut file = if element.attribute("chunkSize").is_some() { self.join(name)? } else { self.open(name)? };
        if element.attribute("compression").is_some() {
            file = file.unpacked()?;
        }
        match Content::detect(&file, &mut |name| self.open(name))? {
            Some(content) => Ok(content),
            None if Some(file.len) == capacity => Ok(Content::raw(file)),
            None => Err(file.damaged("it is neither a vmdk nor a qcow2 file, nor a raw disk of the stated size")),
        }
    }
}

/// Reads one file after the other.
struct Chunks(std::iter::Peekable<std::vec::IntoIter<Span>>);

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.0.next_if(|chunk| chunk.len == 0).is_some() {}
        self.0.peek_mut().map_or(Ok(0), |chunk| chunk.read(buffer))
    }
}
