//! The devices of this machine that guests can be given: what is there, and whether a named one is still the same.
//!
//! In: sysfs, `/proc` and udev's database. The daemon opens no device; libvirt hands them over. Everything here blocks.

mod abilities;
pub mod dirs;
mod disks;
pub mod pci;
mod usb;

pub use abilities::{abilities, secure_variables};
pub(crate) use disks::is_in_a_guest;
pub use usb::plug;

use std::{
    fs,
    path::{Path, PathBuf},
};
use waifud_api::{
    device::{DeviceChoice, FoundDevice},
    problem::ProblemCode,
};
use waifud_model::{
    host::{DeviceSource, Host},
    name::DeviceName,
};

#[derive(Debug, Clone)]
pub struct Found {
    source: DeviceSource,
    /// The words by which an administrator can choose it; the first one is shown.
    ids: Vec<String>,
    description: String,
    /// Its directories in sysfs. A device below one of them goes with it.
    places: Vec<PathBuf>,
    /// Why it cannot be given to a guest.
    obstacle: Option<String>,
}

fn text(path: impl AsRef<Path>) -> Option<String> {
    let text = fs::read_to_string(path).ok()?.trim().replace(char::is_control, "");
    Some(text).filter(|text| !text.is_empty())
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The entries of a directory, sorted; none if the machine lacks it.
fn entries(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// The same with its links resolved.
fn targets(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    entries(dir).iter().filter_map(|link| link.canonicalize().ok()).collect()
}

fn udev_property(device: &str, key: &str) -> Option<String> {
    let data = fs::read_to_string(Path::new("/run/udev/data").join(device)).ok()?;
    data.lines().find_map(|line| line.strip_prefix("E:")?.strip_prefix(key)?.strip_prefix('=')).map(str::to_owned)
}

/// How the node uses the device with this directory in sysfs, or anything behind it.
fn used_by_node(place: &Path) -> Option<String> {
    const UP: u32 = 1;
    let is_used = |interface: &PathBuf| {
        let flags = text(interface.join("flags")).and_then(|flags| u32::from_str_radix(flags.get(2..)?, 16).ok());
        flags.is_some_and(|flags| flags & UP != 0) || interface.join("master").exists()
    };
    let interface = targets("/sys/class/net").into_iter().filter(|path| path.starts_with(place)).find(is_used);
    let interface = interface.map(|path| format!("the node uses its network interface {}", name_of(&path)));
    interface.or_else(|| {
        targets("/sys/class/block").iter().filter(|path| path.starts_with(place)).find_map(|path| disks::usage(path))
    })
}

fn all() -> Vec<Found> {
    [pci::all(), usb::all(), disks::all()].concat()
}

/// The name that `host` has for this device, or for one that it goes with.
fn named<'a>(host: &'a Host, all: &[Found], found: &Found) -> Option<&'a DeviceName> {
    let overlap = |a: &PathBuf| found.places.iter().any(|b| a.starts_with(b) || b.starts_with(a));
    let goes_with =
        |source: &DeviceSource| all.iter().any(|other| other.source == *source && other.places.iter().any(overlap));
    let same = host.devices.iter().find(|(_, source)| **source == found.source);
    same.or_else(|| host.devices.iter().find(|(_, source)| goes_with(source))).map(|(name, _)| name)
}

/// All PCI devices, USB devices and disks.
pub fn scan(host: &Host) -> Vec<FoundDevice> {
    let all = all();
    let show = |found: &Found| {
        let (name, other) = match named(host, &all, found) {
            Some(name) if host.devices[name] != found.source => (None, Some(format!("it goes with the device {name}"))),
            name => (name.cloned(), None),
        };
        FoundDevice {
            kind: found.source.kind().to_owned(),
            id: found.ids[0].clone(),
            description: found.description.clone(),
            name,
            obstacle: other.or(found.obstacle.clone()),
        }
    };
    all.iter().map(show).collect()
}

/// What a name will stand for. `own_dirs` are the node's data directory and pools. The error says why it cannot be given.
pub fn choose(
    host: &Host,
    name: &DeviceName,
    choice: &DeviceChoice,
    own_dirs: &[PathBuf],
) -> Result<DeviceSource, (ProblemCode, String)> {
    if choice.kind == "dir" {
        let path = dirs::choose(&choice.id, own_dirs).map_err(|why| (ProblemCode::Invalid, why))?;
        if let Some(mount) = dirs::trusting_mount(&path) {
            return Err((ProblemCode::Invalid, format!("{}; {}", dirs::DANGER, dirs::remedy(&mount))));
        }
        return Ok(DeviceSource::Dir(path));
    }
    let all = all();
    let is_it = |found: &&Found| {
        found.source.kind() == choice.kind && found.ids.iter().any(|id| id.eq_ignore_ascii_case(&choice.id))
    };
    let found = match all.iter().filter(is_it).collect::<Vec<_>>()[..] {
        [] => return Err((ProblemCode::Invalid, format!("it has no {} device {}", choice.kind, choice.id))),
        [found] => found,
        ref several => {
            let ids: Vec<_> = several.iter().map(|found| found.ids[0].as_str()).collect();
            return Err((
                ProblemCode::Invalid,
                format!("it has {} of them; choose one of {}", ids.len(), ids.join(", ")),
            ));
        }
    };
    if let Some(other) = named(host, &all, found).filter(|other| *other != name) {
        return Err((ProblemCode::InUse, format!("it belongs to the device {other} already")));
    }
    found.obstacle.clone().map_or_else(|| Ok(found.source.clone()), |why| Err((ProblemCode::InUse, why)))
}

/// Why a guest must not start with this device. A USB device that is absent is only left out.
pub fn obstacle(source: &DeviceSource) -> Option<String> {
    let all = match source {
        DeviceSource::Pci(_) => pci::all(),
        DeviceSource::Disk(path) => return disks::obstacle(path),
        DeviceSource::Dir(path) => return dirs::obstacle(path),
        DeviceSource::Usb { .. } => return None,
    };
    match all.into_iter().find(|found| found.source == *source) {
        Some(found) => found.obstacle,
        None => Some(pci::missing_iommu().unwrap_or_else(|| {
            format!("it was {source}, and has been removed, replaced or renumbered; find it with waifuctl device scan, and add it again with --replace")
        })),
    }
}
