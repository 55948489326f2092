//! Reads the configuration of a Proxmox VM (`qm.conf(5)`), from its own file or from a backup.

use super::{
    Card, Device, GivenDisks, Machine, Result,
    disk::{Content, Disk},
    package::Package,
    proxmox_notes, qcow2,
    span::Span,
    vma,
};
use std::collections::BTreeMap;
use waifud_api::import::{BlockHeader, DiskFormat};
use waifud_model::{
    hardware::{DiskBus, Firmware},
    name::DiskName,
    node::Arch,
    size::ByteSize,
};

/// The kinds of drives. Without a boot order, the VM boots from the first one.
pub(super) const DRIVES: [&str; 4] = ["virtio", "scsi", "sata", "ide"];

/// What a volume's file may have after the volume's name.
const EXTENSIONS: [&str; 4] = ["", ".raw", ".qcow2", ".vmdk"];

/// The present settings of a VM.
pub(super) struct Config<'a> {
    /// A line without a colon is a key without a value.
    pub(super) values: BTreeMap<&'a str, &'a str>,
    /// The lines of all sections.
    pub(super) later: Vec<&'a str>,
    /// The lines of its description, which are comments. A backup adds comments of its own.
    comments: Vec<&'a str>,
}

/// A setting such as `scsi0: local:vm-100-disk-0`, whose kind is `scsi`.
struct DriveSetting<'a> {
    kind: &'static str,
    key: &'a str,
    value: &'a str,
}

struct Drive<'a> {
    name: DiskName,
    /// Its volume and options, as in `local-lvm:vm-100-disk-0,size=32G`.
    value: &'a str,
    controller: Device<DiskBus>,
}

/// A VM whose disks are beside its configuration, unless the user has named them.
pub(super) fn from_config(file: &Span, package: &Package, given: &GivenDisks) -> Result<Machine> {
    let text = file.text()?;
    let config = Config::parse(&text);
    let mut machine = config.machine(file)?;
    for drive in config.drives() {
        let disk =
            drive.disk(given, || config.refuse_namesake(file, &drive).and_then(|()| drive.find(file, package)))?;
        let is_cut_off = |stated: &u64| *stated > disk.size && given.get(&drive.name) != Some(&None);
        // A raw disk has no other sign of being cut off.
        if let Some(stated) = option(drive.value, "size").and_then(size).filter(is_cut_off) {
            return Err(file.refuse(
                format!("disk {} should have {stated} bytes, but its file has {}", disk.name, disk.size),
                "copy the disk again, or correct size= in the configuration",
            ));
        }
        machine.disks.push(disk);
    }
    for (number, drive) in config.firmware_drives() {
        // Only a raw file is read, and only if no other volume could be meant.
        let found = || config.refuse_namesake(file, &drive).and_then(|()| drive.find(file, package));
        if let Ok(Disk { content: content @ Content::File(_, DiskFormat::Raw, _), .. }) = drive.disk(given, found) {
            machine.firmware_volumes.insert(number, content);
        }
    }
    Ok(machine)
}

/// A VM whose disks are in its backup, unless the user has named them.
pub(super) fn from_backup(file: Span, given: &GivenDisks) -> Result<Machine> {
    let header = vma::Header::read(&file)?;
    let config = Config::parse(&header.config);
    let mut machine = config.machine(&file)?;
    for drive in config.drives() {
        let name = &drive.name;
        let content = header.devices.get(&format!("drive-{name}")).map(|&(id, size)| Content::Backup(id, size));
        if content.is_some() || given.contains_key(name) {
            machine.disks.push(drive.disk(given, || Ok(content.unwrap_or(Content::Empty)))?);
        } else {
            machine.notes.push(format!("disk {name} is not in the backup; add it with --disk {name}=FILE"));
        }
    }
    for (number, Drive { name, .. }) in config.firmware_drives() {
        let device =
            [format!("drive-{name}"), format!("drive-{name}-backup")].iter().find_map(|name| header.devices.get(name));
        machine.firmware_volumes.extend(device.map(|&(id, size)| (number, Content::Backup(id, size))));
    }
    Ok(Machine { backup: Some(file), ..machine })
}

/// An option in a list like `virtio=BC:24:11:00:00:01,bridge=vmbr0`.
pub(super) fn option<'a>(list: &'a str, key: &str) -> Option<&'a str> {
    list.split(',').find_map(|part| part.trim().strip_prefix(key)?.strip_prefix('='))
}

/// The option whose key may be left out.
pub(super) fn main_option<'a>(list: &'a str, key: &str) -> Option<&'a str> {
    list.split(',').find(|part| !part.contains('=')).or_else(|| option(list, key))
}

/// A key without its number.
pub(super) fn kind(key: &str) -> &str {
    key.trim_end_matches(|c: char| c.is_ascii_digit())
}

pub(super) fn volume(drive: &str) -> &str {
    main_option(drive, "file").or_else(|| option(drive, "volume")).unwrap_or_default()
}

/// The name of a drive's volume, without its storage and directory.
fn leaf(drive: &str) -> &str {
    volume(drive).rsplit(['/', ':']).next().unwrap_or_default()
}

/// A size like `32G`.
fn size(text: &str) -> Option<u64> {
    let units = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)];
    units.iter().find_map(|(unit, bits)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(1 << bits))
}

impl<'a> Config<'a> {
    /// Sections with snapshots and pending changes follow the present settings.
    fn parse(text: &'a str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let is_present = |line: &&str| !line.starts_with('[');
        let pairs = lines.clone().take_while(is_present).map(|line| line.split_once(':').unwrap_or((line, "")));
        let comments = text.lines().take_while(is_present).filter_map(|line| line.strip_prefix('#'));
        Self {
            values: pairs.map(|(key, value)| (key, value.trim())).collect(),
            later: lines.skip_while(is_present).collect(),
            comments: comments.filter(|line| !line.starts_with("qmdump#") && !line.starts_with("vzdump#")).collect(),
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.values.get(key).copied()
    }

    /// The settings `KIND0`, `KIND1` and so on, in this order.
    fn numbered(&self, kind: &str) -> Vec<(&'a str, &'a str)> {
        let number = |key: &str| key.strip_prefix(kind)?.parse::<u32>().ok();
        let found = self.values.iter().filter_map(|(key, value)| Some((number(key)?, (*key, *value))));
        found.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Everything but the disks. A missing setting has Proxmox's default.
    fn machine(&self, file: &Span) -> Result<Machine> {
        if self.get("rootfs").is_some() {
            return Err(file.refuse("this is a container, not a VM", "give a file from /etc/pve/qemu-server"));
        }
        if self.get("lock") == Some("suspended") {
            return Err(
                file.refuse("the VM is hibernated, and its memory would be lost", "resume it, and shut it down")
            );
        }
        let number = |key: &str, default: u32| {
            let Some(value) = self.get(key) else { return Ok(default) };
            let number = main_option(value, "current").and_then(|number| number.parse().ok());
            number.ok_or_else(|| file.damaged(format!("{key}: {value:?} is not a number")))
        };
        let description = self.get("description").map_or_else(|| self.comments.join("\n"), str::to_owned);
        let tags = self.get("tags").unwrap_or_default().split([';', ',', ' ']).filter(|tag| !tag.is_empty());
        Ok(Machine {
            name: self.get("name").unwrap_or_default().to_owned(),
            description: percent_encoding::percent_decode_str(&description).decode_utf8_lossy().into_owned(),
            tags: tags.map(str::to_owned).collect(),
            protected: self.get("protection").is_some_and(|is| !proxmox_notes::is_off(is)),
            cpus: Some(number("vcpus", number("sockets", 1)?.saturating_mul(number("cores", 1)?))?),
            memory: Some(ByteSize::mib(number("memory", 512)?.into())),
            firmware: Some(if self.get("bios") == Some("ovmf") { Firmware::Uefi } else { Firmware::Bios }),
            arch: Some(if self.get("arch") == Some("aarch64") { Arch::Aarch64 } else { Arch::X86_64 }),
            cards: self.numbered("net").into_iter().map(|(_, value)| card(value)).collect(),
            // The names of all versions of Windows begin like this, and no others.
            is_windows: self.get("ostype").is_some_and(|name| name.starts_with('w')),
            local_clock: self.get("localtime").map(|is| !proxmox_notes::is_off(is)),
            secure_boot: self.get("efidisk0").and_then(|disk| option(disk, "pre-enrolled-keys")) == Some("1"),
            tpm: self.get("tpmstate0").is_some(),
            boot_order: self.boot_kinds().join(",").parse().unwrap_or_default(),
            start_order: self.get("startup").and_then(|startup| main_option(startup, "order")?.parse().ok()),
            notes: proxmox_notes::of(self),
            ..Machine::default()
        })
    }

    /// Proxmox numbers volumes for each storage, so a name does not tell whose file it is.
    fn refuse_namesake(&self, file: &Span, drive: &Drive<'_>) -> Result<()> {
        let stem = |value| EXTENSIONS.iter().rev().find_map(|end| leaf(value).strip_suffix(end)).unwrap_or_default();
        let is_volume = |key: &str| DRIVES.iter().chain(&["efidisk", "tpmstate", "unused"]).any(|of| *of == kind(key));
        let mut others = self.values.iter().filter(|(key, _)| is_volume(key) && **key != drive.name.as_str());
        let Some((other, _)) = others.find(|(_, value)| stem(value) == stem(drive.value)) else { return Ok(()) };
        let (name, volume) = (&drive.name, volume(drive.value));
        Err(file.refuse(
            format!("the volumes of {name} and {other} are both called {}", stem(drive.value)),
            format!("name the file: --disk {name}=FILE; on Proxmox, pvesm path {volume} prints it"),
        ))
    }

    fn all_drives(&self) -> impl Iterator<Item = DriveSetting<'a>> {
        DRIVES
            .into_iter()
            .flat_map(|kind| self.numbered(kind).into_iter().map(move |(key, value)| DriveSetting { kind, key, value }))
    }

    pub(super) fn boot_order(&self) -> impl Iterator<Item = &'a str> {
        self.get("boot").and_then(|boot| option(boot, "order")).or(self.get("bootdisk")).unwrap_or_default().split(';')
    }

    /// Its CDs are not imported, but one may be inserted later.
    fn boot_kinds(&self) -> Vec<&'static str> {
        let kinds = self.boot_order().filter_map(|key| match (kind(key), option(self.get(key)?, "media")) {
            ("net", _) => Some("network"),
            (_, Some("cdrom")) => Some("cd"),
            _ => Some("disk"),
        });
        kinds.chain(["disk", "cd"]).collect()
    }

    /// The volumes of UEFI and the TPM that fit the versions here, with their numbers in blocks.
    fn firmware_drives(&self) -> Vec<(u32, Drive<'a>)> {
        let kinds =
            [(BlockHeader::VARIABLES, "efidisk0", "efitype", "4m"), (BlockHeader::TPM, "tpmstate0", "version", "v2.0")];
        let drive = |(number, key, setting, fitting)| {
            let value = self.get(key).filter(|value| option(value, setting) == Some(fitting))?;
            Some((number, Drive { name: DiskName::new(key).ok()?, value, controller: Device::Unknown }))
        };
        kinds.into_iter().filter_map(drive).collect()
    }

    /// The drives with disks, the boot disk first.
    fn drives(&self) -> Vec<Drive<'a>> {
        let with_disk = self.all_drives().filter(|drive| option(drive.value, "media") != Some("cdrom"));
        let drives = with_disk.filter_map(|DriveSetting { kind, key, value }| {
            let controller = match (kind, self.get("scsihw").unwrap_or("lsi")) {
                ("scsi", model) if !model.starts_with("virtio") => Device::Other(format!("the controller {model}")),
                _ => Device::Same(kind.parse().ok()?),
            };
            Some(Drive { name: key.parse().ok()?, value, controller })
        });
        let mut drives: Vec<_> = drives.collect();
        if let Some(boot) = self.boot_order().find_map(|key| drives.iter().position(|drive| drive.name.as_str() == key))
        {
            drives[..=boot].rotate_right(1);
        }
        drives
    }
}

/// A card like `virtio=BC:24:11:00:00:01,bridge=vmbr0`, or `model=virtio,macaddr=BC:24:11:00:00:01`.
fn card(value: &str) -> Card {
    let mut pairs = value.split(',').filter_map(|part| part.split_once('='));
    let with_mac = pairs.find_map(|(key, mac)| Some((key, mac.parse().ok()?)));
    let model = with_mac.map(|(key, _)| key).filter(|key| *key != "macaddr").or_else(|| main_option(value, "model"));
    // There are variants such as `e1000-82545em`.
    let known = |model: &str| model.split('-').next()?.parse().ok();
    Card {
        model: model.map_or(Device::Unknown, |model| known(model).map_or(Device::Other(model.into()), Device::Same)),
        mac: with_mac.map(|(_, mac)| mac),
        vlans: match (option(value, "tag"), option(value, "trunks")) {
            (tag, Some(trunks)) => format!("{}+{}", tag.unwrap_or("1"), trunks.replace(';', "+")).parse().ok(),
            (tag, None) => tag.and_then(|tag| tag.parse().ok()),
        },
    }
}

impl Drive<'_> {
    fn disk(&self, given: &GivenDisks, find: impl FnOnce() -> Result<Content>) -> Result<Disk> {
        let disk = Disk::chosen(self.name.clone(), given, self.controller.clone(), find)?;
        // Proxmox keeps qcow2 on LVM too. A guest can write any header to a raw disk, but not to its configuration.
        let is_qcow2 = option(self.value, "format") == Some("qcow2") || leaf(self.value).ends_with(".qcow2");
        match &disk.content {
            Content::File(file, DiskFormat::Raw, _) if is_qcow2 && file.has_at(0, qcow2::MAGIC)? => {
                let content = Content::File(file.clone(), DiskFormat::Qcow2, qcow2::size(file)?);
                Ok(Disk::new(disk.name, content, disk.controller))
            }
            _ => Ok(disk),
        }
    }

    /// The file that is named like its volume. The volume's own path is never opened.
    fn find(&self, config: &Span, package: &Package) -> Result<Content> {
        let (volume, leaf) = (volume(self.value), leaf(self.value));
        for name in EXTENSIONS.map(|extension| format!("{leaf}{extension}")) {
            let Some(file) = package.find(&name)? else { continue };
            // A guest can write any header to a raw disk, so only the name decides, as in Proxmox.
            if !name.ends_with(".qcow2") && !name.ends_with(".vmdk") {
                return Ok(Content::raw(file));
            }
            let content = Content::detect(&file, &mut |name| package.open(name))?;
            return content.ok_or_else(|| file.damaged("it does not have the format that its name says"));
        }
        let name = &self.name;
        if volume.starts_with("/dev/") {
            let hint = format!(
                "leave it out with --without-disk {name}, or copy it into the VM: --disk {name}={volume}. To pass it through afterwards: waifuctl device add {name} --node NODE --disk {volume}"
            );
            return Err(config.refuse(format!("{name} is a disk of the host"), hint));
        }
        Err(config.refuse(
            format!("there is no file {leaf} beside it, for disk {name}"),
            format!("copy the disk there, or name it: --disk {name}=FILE; on Proxmox, pvesm path {volume} prints it"),
        ))
    }
}
