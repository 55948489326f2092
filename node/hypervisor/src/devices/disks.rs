//! Whole disks. They are named by their links in `/dev/disk/by-id`, because `sdb` may be another disk after a reboot.

use super::{Found, entries, name_of, targets, text, udev_property, used_by_node};
use std::path::{Path, PathBuf};
use waifud_model::{host::DeviceSource, size::ByteSize};

const BY_ID: &str = "/dev/disk/by-id";
const SECTOR: u64 = 512;

/// The directory in sysfs of the disk behind a link.
fn place(link: &Path) -> Option<PathBuf> {
    Path::new("/sys/block").join(name_of(&link.canonicalize().ok()?)).canonicalize().ok()
}

pub(super) fn all() -> Vec<Found> {
    let links: Vec<_> = entries(BY_ID).into_iter().filter_map(|link| Some((place(&link)?, link))).collect();
    let found = |place: PathBuf| {
        let own = links.iter().filter(|(of, _)| *of == place).map(|(_, link)| link);
        let mut ids: Vec<_> = own.flat_map(|link| [link.display().to_string(), name_of(link)]).collect();
        let source = DeviceSource::Disk(ids.first()?.clone());
        ids.push(format!("/dev/{}", name_of(&place)));
        let size = ByteSize::bytes(text(place.join("size"))?.parse::<u64>().ok()?.saturating_mul(SECTOR));
        let model = text(place.join("device/model")).map(|model| format!(", {model}")).unwrap_or_default();
        let description = format!("{}, {size}{model}", name_of(&place));
        Some(Found { source, ids, description, obstacle: used_by_node(&place), places: vec![place] })
    };
    targets("/sys/block").into_iter().filter(|place| place.join("device").exists()).filter_map(found).collect()
}

pub(super) fn obstacle(link: &str) -> Option<String> {
    place(Path::new(link)).map_or_else(|| Some(format!("{link} is not there")), |place| used_by_node(&place))
}

/// Whether a QEMU of this machine has the disk or one of its partitions open. QEMU's own locks do not prevent a second one, because
/// libvirt gives each its own device files.
pub(crate) fn is_in_a_guest(link: &str) -> bool {
    let Some(disk) = place(Path::new(link)) else { return false };
    let is_qemu =
        |process: &PathBuf| text(process.join("comm")).is_some_and(|name| name.starts_with("qemu") || name == "kvm");
    let files = entries("/proc").into_iter().filter(is_qemu).flat_map(|process| entries(process.join("fd")));
    files
        .filter_map(|file| file.read_link().ok().filter(|path| path.starts_with("/dev")))
        .filter_map(|path| Path::new("/sys/class/block").join(name_of(&path)).canonicalize().ok())
        .any(|open| open.starts_with(&disk))
}

/// How the node uses the disk or partition with this directory in sysfs.
pub(super) fn usage(place: &Path) -> Option<String> {
    let name = name_of(place);
    let number = text(place.join("dev"))?;
    let device = format!("/dev/{name}");
    let table = |path| std::fs::read_to_string(path).unwrap_or_default();
    let mounts = table("/proc/self/mountinfo");
    let mounted = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>()).find_map(|fields| {
        (*fields.get(2)? == number || fields.contains(&device.as_str())).then_some(fields.get(4).copied()?)
    });
    let property = |key| udev_property(&format!("b{number}"), key);
    let pool = property("ID_FS_LABEL").filter(|pool| {
        property("ID_FS_TYPE").as_deref() == Some("zfs_member") && Path::new("/proc/spl/kstat/zfs").join(pool).exists()
    });
    let is_in_btrfs = entries("/sys/fs/btrfs").iter().any(|system| system.join("devices").join(&name).exists());
    let uses = [
        mounted.map(|at| format!("has mounted {device} at {at}")),
        entries(place.join("holders")).first().map(|holder| format!("has built {} on {device}", name_of(holder))),
        table("/proc/swaps").split_whitespace().any(|word| word == device).then(|| format!("swaps to {device}")),
        pool.map(|pool| format!("has {device} in its ZFS pool {pool}")),
        is_in_btrfs.then(|| format!("has {device} in a btrfs file system")),
        (property("ID_FS_TYPE").as_deref() == Some("ceph_bluestore"))
            .then(|| format!("has an OSD of Ceph on {device}")),
    ];
    uses.into_iter().flatten().next().map(|what| format!("the node {what}"))
}
