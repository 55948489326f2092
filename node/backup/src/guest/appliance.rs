//! Finds, mounts and reads file systems in libguestfs's appliance. Its answers are as little trusted as the guest's disk.
//!
//! The disks are read-only. What the appliance writes to replay a journal goes into a temporary file of its unit.

use std::{
    collections::BTreeMap,
    io::Read,
    os::unix::{ffi::OsStrExt as _, net::UnixStream},
    path::Path,
};

use super::{
    FOR_APPLIANCE, GuestFiles, LVM, Partition, Place, RAID, WHOLE_DISK,
    fish::{Fish, plain},
    nbd::Server,
    readers::Loan,
    tree::{FileSystem, Kind, Stat, Tree, joined, unreadable},
    unsupported,
};
use crate::{BackupError, Result};

const MEMORY_MIB: &[u8] = b"768";
/// The first disk, whose file systems are offered.
const DISK: &str = "/dev/sda";
/// The ends of the messages for a path that leads nowhere.
const NOT_FOUND: [&str; 4] =
    ["No such file or directory", "Not a directory", "Too many levels of symbolic links", "File name too long"];

#[derive(Debug)]
pub(super) struct Appliance {
    pub(super) fish: Fish,
    volumes: Vec<Volume>,
    /// The index of the one that is mounted.
    mounted: Option<usize>,
}

#[derive(Debug, Clone)]
struct Volume {
    /// What [`Place::volume`] calls it.
    name: String,
    /// What libguestfs calls it.
    device: String,
    kind: String,
    /// The partitions of the first disk that it is in; none for a RAID.
    partitions: Vec<u32>,
    /// For a subvolume of btrfs, the number of parts of its path.
    depth: usize,
    is_root: Option<bool>,
}

impl Appliance {
    /// `sockets` is a directory that the appliance's QEMU can reach.
    pub(super) fn start(stream: UnixStream, sockets: &Path, files: &GuestFiles, emulate: bool) -> Result<Self> {
        let failed = |error| BackupError::Other(format!("could not use {}: {error}", sockets.display()));
        let mut fish = Fish::new(stream).map_err(failed)?;
        // systemd chooses the unit's user.
        let user = fish.lines("!id -u", &[])?.last().and_then(|user| user.parse().ok());
        let user = user.ok_or_else(|| BackupError::Other("could not find the user of libguestfs".to_owned()))?;
        let server = Server::start(sockets, user, &files.disks, &fish.failure).map_err(failed)?;
        fish.run("set-memsize", &[MEMORY_MIB])?;
        if emulate {
            fish.run("set-backend-settings", &[b"force_tcg"])?;
        }
        let address = [b"server:unix:", server.socket.as_os_str().as_bytes()].concat();
        for index in 0..files.disks.len() {
            let export = index.to_string();
            fish.run("add", &[export.as_bytes(), b"readonly:true", b"format:raw", b"protocol:nbd", &address])?;
        }
        fish.run("run", &[])?;
        drop(server);
        let volumes = volumes(&mut fish, &files.partitions())?;
        Ok(Self { fish, volumes, mounted: None })
    }

    fn choose(&mut self, place: &Place) -> Result<usize> {
        let fits = |volume: &Volume| {
            place.partition.is_none_or(|number| volume.partitions.contains(&number))
                && place.volume.as_ref().is_none_or(|name| *name == volume.name)
        };
        let fitting = Vec::from_iter((0..self.volumes.len()).filter(|index| fits(&self.volumes[*index])));
        match fitting[..] {
            [] if self.volumes.is_empty() => return Err(unsupported("libguestfs finds none of them on the disk")),
            [] => return Err(BackupError::NoFile(format!("no such volume can be read; {}", self.choices()))),
            [only] => return Ok(only),
            _ => {}
        }
        let at_depth = |volumes: &[Volume], depth| {
            Vec::from_iter(fitting.iter().copied().filter(|index| volumes[*index].depth == depth))
        };
        // Systems are installed in a file system, or in a subvolume at its top. Deeper ones are snapshots and containers.
        let depths = if place.is_on_data_disk { 0..0 } else { 0..2 };
        for depth in depths {
            let mut roots = Vec::new();
            for index in at_depth(&self.volumes, depth) {
                if self.is_root(index)? {
                    roots.push(index);
                }
            }
            match roots[..] {
                [] => {}
                [only] => return Ok(only),
                _ => break,
            }
        }
        match at_depth(&self.volumes, 0)[..] {
            [only] => Ok(only),
            _ => Err(BackupError::NoFile(format!("choose a volume; {}", self.choices()))),
        }
    }

    fn is_root(&mut self, index: usize) -> Result<bool> {
        if let Some(known) = self.volumes[index].is_root {
            return Ok(known);
        }
        let is_root = self.mount(index)?.is_ok()
            && (self.stat(b"/etc", true)?.is_some() || self.stat(b"/Windows", true)?.is_some());
        Ok(*self.volumes[index].is_root.insert(is_root))
    }

    /// Links are followed within the file system only if it is mounted at the top.
    fn mount(&mut self, index: usize) -> Result<Result<(), String>> {
        if self.mounted == Some(index) {
            return Ok(Ok(()));
        }
        if self.mounted.take().is_some() {
            self.fish.run("umount-all", &[])?;
        }
        let Volume { device, kind, .. } = &self.volumes[index];
        // These have no modes, and would give everything to everyone.
        let options = match kind.as_str() {
            "vfat" => "ro,utf8,fmask=0177,dmask=0077",
            "ntfs" | "exfat" => "ro,fmask=0177,dmask=0077",
            _ => "ro",
        };
        let mounted = self.fish.attempt("mount-options", &[options.as_bytes(), device.as_bytes(), b"/"])?;
        Ok(mounted.map(|_| self.mounted = Some(index)))
    }

    fn stat(&mut self, path: &[u8], follow: bool) -> Result<Option<Stat>> {
        match self.fish.attempt(if follow { "statns" } else { "lstatns" }, &[path])? {
            Ok(fields) => parse_stat(&fields).map(Some).ok_or_else(|| unreadable(path, "libguestfs gave no status")),
            Err(why) if NOT_FOUND.iter().any(|end| why.ends_with(end)) => Ok(None),
            Err(why) => Err(unreadable(path, why)),
        }
    }

    fn choices(&self) -> String {
        let mut shown = Vec::from_iter(
            self.volumes
                .iter()
                .filter(|volume| volume.depth < 3)
                .take(40)
                .map(|Volume { name, kind, .. }| plain(&format!("{name} ({kind})"))),
        );
        shown.extend((shown.len() < self.volumes.len()).then(|| "and more subvolumes".to_owned()));
        format!("the disk has the volumes {}", shown.join(", "))
    }
}

/// Opens a file system of the first disk.
pub(super) fn open(mut loan: Loan, place: &Place) -> Result<Tree> {
    let appliance = loan.appliance()?;
    let index = appliance.choose(place)?;
    let name = plain(&appliance.volumes[index].name);
    let failed = |why| BackupError::Unsupported(format!("could not mount the volume {name}: {why}; {WHOLE_DISK}"));
    appliance.mount(index)?.map_err(failed)?;
    let among = (appliance.volumes.len() > 1).then(|| format!("the volume {name}; {}", appliance.choices()));
    Ok(Tree::new(loan, among))
}

impl FileSystem for Loan {
    fn stat(&mut self, path: &[u8], follow: bool) -> Result<Option<Stat>> {
        self.appliance()?.stat(path, follow)
    }

    fn entries(&mut self, path: &[u8]) -> Result<Vec<(Vec<u8>, Stat)>> {
        let names = self.appliance()?.fish.run("ls0", &[path, b"-"])?;
        let mut entries = Vec::new();
        for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
            let inside = joined(path, name);
            let stat = self.stat(&inside, false)?.ok_or_else(|| unreadable(&inside, "it is listed, but missing"))?;
            entries.push((name.to_vec(), stat));
        }
        Ok(entries)
    }

    fn link(&mut self, path: &[u8]) -> Result<Vec<u8>> {
        let line = self.appliance()?.fish.run("readlink", &[path])?;
        let target = line.strip_suffix(b"\n").unwrap_or(&line);
        // ntfs-3g begins the targets of junctions with the place where the appliance mounts.
        Ok(target.strip_prefix(b"/sysroot").filter(|rest| rest.starts_with(b"/")).unwrap_or(target).to_vec())
    }

    fn open(&mut self, path: &[u8], size: u64) -> Result<Box<dyn Read + '_>> {
        // libguestfs would take a path that begins with /dev/ for a device of the appliance.
        let path = [b"/.", path].concat();
        Ok(Box::new(self.appliance()?.fish.stream("download", &[&path, b"-"], size)?))
    }
}

/// The file systems that are on the first disk, wholly or in part. `list-filesystems` would take longer than the boot.
fn volumes(fish: &mut Fish, table: &[Partition]) -> Result<Vec<Volume>> {
    let volume = |name, device, kind, partitions| Volume { name, device, kind, partitions, depth: 0, is_root: None };
    let mut found = Vec::from_iter(table.iter().map(|Partition { number, kind, .. }| {
        let device = if *number == 0 { DISK.to_owned() } else { format!("{DISK}{number}") };
        volume(number.to_string(), device, kind.clone(), vec![*number])
    }));
    let has = |kind| table.iter().any(|partition| partition.kind == kind);
    let mut inner: Vec<(String, Vec<u32>)> = Vec::new();
    if has(RAID) {
        inner.extend(fish.lines("list-md-devices", &[])?.into_iter().map(|device| (device, Vec::new())));
    }
    if has(RAID) || has(LVM) {
        let physical = found.iter().filter(|volume| volume.kind == LVM);
        let physical = physical.map(|volume| (volume.device.clone(), volume.partitions.clone()));
        let groups = partitions_of_groups(fish, &Vec::from_iter(physical.chain(inner.clone())))?;
        for device in fish.lines("lvs", &[])? {
            let partitions = device.split('/').nth(2).and_then(|group| groups.get(group)).cloned();
            inner.extend(partitions.map(|partitions| (device, partitions)));
        }
    }
    for (device, partitions) in inner {
        let kind = fish.attempt("vfs-type", &[device.as_bytes()])?.unwrap_or_default();
        found.push(volume(device.trim_start_matches("/dev/").to_owned(), device, plain(&kind), partitions));
    }
    found.retain(|volume| volume.kind.starts_with("ext") || FOR_APPLIANCE.contains(&volume.kind.as_str()));

    let mut volumes = Vec::new();
    for whole in found {
        volumes.push(whole.clone());
        if whole.kind != "btrfs" {
            continue;
        }
        // If this fails, mounting it will say why.
        let listed = fish.attempt("btrfs-subvolume-list", &[whole.device.as_bytes()])?.unwrap_or_default();
        for path in listed.lines().filter_map(|line| line.strip_prefix("  btrfssubvolume_path: ")) {
            let (name, device) = (format!("{}/{path}", whole.name), format!("btrfsvol:{}/{path}", whole.device));
            volumes.push(Volume { name, device, depth: path.split('/').count(), ..whole.clone() });
        }
    }
    Ok(volumes)
}

/// LVM's groups that have one of `devices`, each with the partitions of those.
///
/// The appliance's kernel names the disks in any order. libguestfs corrects that in its arguments, but not in what `pvs-full` prints.
fn partitions_of_groups(fish: &mut Fish, devices: &[(String, Vec<u32>)]) -> Result<BTreeMap<String, Vec<u32>>> {
    let mut by_id = BTreeMap::new();
    for (device, partitions) in devices {
        by_id.extend(fish.attempt("pvuuid", &[device.as_bytes()])?.map(|id| (id.trim().to_owned(), partitions)));
    }
    let mut groups = BTreeMap::<_, Vec<u32>>::new();
    for group in fish.lines("vgs", &[])? {
        for partitions in fish.lines("vgpvuuids", &[group.as_bytes()])?.iter().filter_map(|id| by_id.get(id.trim())) {
            groups.entry(group.clone()).or_default().extend(partitions.iter());
        }
    }
    Ok(groups)
}

fn parse_stat(text: &str) -> Option<Stat> {
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")?.parse::<i64>().ok());
    let mode = u32::try_from(field("st_mode")?).ok()?;
    let kind = match mode >> 12 {
        0o10 => Kind::File,
        0o04 => Kind::Directory,
        0o12 => Kind::Link,
        _ => Kind::Other,
    };
    Some(Stat {
        kind,
        size: field("st_size")?.try_into().ok()?,
        mode: mode & 0o7777,
        owner: field("st_uid")?.try_into().ok()?,
        group: field("st_gid")?.try_into().ok()?,
        modified: field("st_mtime_sec")?.try_into().unwrap_or(0),
    })
}
