//! Reads the configuration of a Proxmox VM (`qm.conf(5)`), from its own file or from a backup.

use super::{
    Card, Device, GivenDisks, Machine, Result, TPM,
    disk::{Content, Disk},
    package::Package,
    span::Span,
    vma,
};
use std::collections::BTreeMap;
use waifud_model::{
    hardware::{DiskBus, Firmware},
    name::DiskName,
    node::Arch,
    size::ByteSize,
};

/// The kinds of drives. Without a boot order, the VM boots from the first one.
const DRIVES: [&str; 4] = ["virtio", "scsi", "sata", "ide"];

/// The settings that cannot be kept, without their numbers.
const LOST: [(&str, &str); 5] = [
    ("hostpci", "PCI devices of the host are not kept"),
    ("usb", "USB devices are not kept"),
    ("virtiofs", "directories that the host shares are not kept"),
    ("unused", "unused disks are not imported"),
    ("tpmstate", TPM),
];

/// The present settings of a VM.
struct Config<'a> {
    values: BTreeMap<&'a str, &'a str>,
    has_snapshots: bool,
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
        let disk = match given.get(&drive.name) {
            Some(path) => Disk::given(drive.name, path, drive.controller)?,
            None => Disk::new(drive.name.clone(), drive.find(file, package)?, drive.controller),
        };
        // A raw disk has no other sign of being cut off.
        if let Some(stated) = option(drive.value, "size").and_then(size).filter(|stated| *stated > disk.size) {
            return Err(file.refuse(
                format!("disk {} should have {stated} bytes, but its file has {}", disk.name, disk.size),
                "copy the disk again, or correct size= in the configuration",
            ));
        }
        machine.disks.push(disk);
    }
    Ok(machine)
}

/// A VM whose disks are in its backup, unless the user has named them.
pub(super) fn from_backup(file: Span, given: &GivenDisks) -> Result<Machine> {
    let header = vma::Header::read(&file)?;
    let config = Config::parse(&header.config);
    let mut machine = config.machine(&file)?;
    for Drive { name, controller, .. } in config.drives() {
        match (given.get(&name), header.devices.get(&format!("drive-{name}"))) {
            (Some(path), _) => machine.disks.push(Disk::given(name, path, controller)?),
            (None, Some(&(id, size))) => machine.disks.push(Disk::new(name, Content::Backup(id, size), controller)),
            (None, None) => {
                machine.notes.push(format!("disk {name} is not in the backup; add it with --disk {name}=FILE"))
            }
        }
    }
    Ok(Machine { backup: Some(file), ..machine })
}

/// An option in a list like `virtio=BC:24:11:00:00:01,bridge=vmbr0`.
fn option<'a>(list: &'a str, key: &str) -> Option<&'a str> {
    list.split(',').find_map(|part| part.trim().strip_prefix(key)?.strip_prefix('='))
}

/// The option whose key may be left out.
fn main_option<'a>(list: &'a str, key: &str) -> Option<&'a str> {
    list.split(',').find(|part| !part.contains('=')).or_else(|| option(list, key))
}

/// A size like `32G`.
fn size(text: &str) -> Option<u64> {
    let units = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)];
    units.iter().find_map(|(unit, bits)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(1 << bits))
}

impl<'a> Config<'a> {
    /// Sections with snapshots and pending changes follow the present settings.
    fn parse(text: &'a str) -> Self {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let present = lines.clone().take_while(|line| !line.starts_with('['));
        Self {
            values: present.filter_map(|line| line.split_once(':')).map(|(key, value)| (key, value.trim())).collect(),
            has_snapshots: lines.any(|line| line.starts_with("snaptime:")),
        }
    }

    fn get(&self, key: &str) -> Option<&'a str> {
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
        let number = |key: &str, default: u32| {
            let Some(value) = self.get(key) else { return Ok(default) };
            let number = main_option(value, "current").and_then(|number| number.parse().ok());
            number.ok_or_else(|| file.damaged(format!("{key}: {value:?} is not a number")))
        };
        Ok(Machine {
            name: self.get("name").unwrap_or_default().to_owned(),
            cpus: Some(number("vcpus", number("sockets", 1)?.saturating_mul(number("cores", 1)?))?),
            memory: Some(ByteSize::mib(number("memory", 512)?.into())),
            firmware: Some(if self.get("bios") == Some("ovmf") { Firmware::Uefi } else { Firmware::Bios }),
            arch: Some(if self.get("arch") == Some("aarch64") { Arch::Aarch64 } else { Arch::X86_64 }),
            cards: self.numbered("net").into_iter().map(|(_, value)| card(value)).collect(),
            notes: self.notes(),
            ..Machine::default()
        })
    }

    fn notes(&self) -> Vec<String> {
        let secure_boot = self.get("efidisk0").and_then(|disk| option(disk, "pre-enrolled-keys")) == Some("1");
        let has_cloud_init = self.all_drives().any(|(_, _, value)| value.contains("cloudinit"));
        let others = [
            (secure_boot, "Secure Boot is not kept"),
            (self.has_snapshots, "snapshots are not imported"),
            (self.get("args").is_some(), "the arguments for QEMU are not kept"),
            (has_cloud_init, "the cloud-init drive is not kept; the guest gets its data from the cluster"),
        ];
        let lost = LOST.map(|(kind, note)| (!self.numbered(kind).is_empty(), note));
        let notes = lost.into_iter().chain(others).filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
        let vlans = self.numbered("net").into_iter().filter_map(|(key, value)| {
            Some(format!("the VLAN tag {} of {key} is not kept: use a bridge in that VLAN", option(value, "tag")?))
        });
        notes.chain(vlans).collect()
    }

    fn all_drives(&self) -> impl Iterator<Item = (&'static str, &'a str, &'a str)> {
        DRIVES.into_iter().flat_map(|kind| self.numbered(kind).into_iter().map(move |(key, value)| (kind, key, value)))
    }

    /// The drives with disks, the boot disk first.
    fn drives(&self) -> Vec<Drive<'a>> {
        let with_disk = self.all_drives().filter(|(.., value)| option(value, "media") != Some("cdrom"));
        let drives = with_disk.filter_map(|(kind, key, value)| {
            let controller = match (kind, self.get("scsihw").unwrap_or("lsi")) {
                ("scsi", model) if !model.starts_with("virtio") => Device::Other(format!("the controller {model}")),
                _ => Device::Same(kind.parse().ok()?),
            };
            Some(Drive { name: key.parse().ok()?, value, controller })
        });
        let mut drives: Vec<_> = drives.collect();
        let order = self.get("boot").and_then(|boot| option(boot, "order")).or(self.get("bootdisk"));
        let mut order = order.unwrap_or_default().split(';');
        if let Some(boot) = order.find_map(|key| drives.iter().position(|drive| drive.name.as_str() == key)) {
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
    }
}

impl Drive<'_> {
    /// The file that is named like its volume. The volume's own path is never opened.
    fn find(&self, config: &Span, package: &Package) -> Result<Content> {
        let volume = main_option(self.value, "file").or_else(|| option(self.value, "volume")).unwrap_or_default();
        let leaf = volume.rsplit(['/', ':']).next().unwrap_or_default();
        for name in ["", ".raw", ".qcow2", ".vmdk"].map(|extension| format!("{leaf}{extension}")) {
            let Some(file) = package.find(&name)? else { continue };
            // A guest can write any header to a raw disk, so only the name decides, as in Proxmox.
            if !name.ends_with(".qcow2") && !name.ends_with(".vmdk") {
                return Ok(Content::raw(file));
            }
            let content = Content::detect(&file, &mut |name| package.open(name))?;
            return content.ok_or_else(|| file.damaged("it does not have the format that its name says"));
        }
        let name = &self.name;
        Err(config.refuse(
            format!("there is no file {leaf} beside it, for disk {name}"),
            format!("copy the disk there, or name it: --disk {name}=FILE; on Proxmox, pvesm path {volume} prints it"),
        ))
    }
}
