//! Files out of a disk in a backup. Only the chunks that are needed are downloaded.
//!
//! The guest controls every byte of its disk, so the host's kernel never parses it. Partition tables, ext2, ext3 and ext4 are
//! read by safe Rust. Everything else is read by the kernel of libguestfs's small VM, the *appliance*.
//!
//! ```text
//!   GuestFiles ─► tree ─┬─► ext4 ────────────────────────────────────────────────────► disk ─► repository
//!                       └─► appliance ─► fish ─► waifud-reader@.service ─► QEMU ─► nbd ─┘
//! ```

mod appliance;
mod disk;
mod ext4;
mod fish;
mod nbd;
mod readers;
mod table;
mod tree;

pub use readers::Readers;
pub use tree::{Entry, Kind, Tree};

use std::{fmt, ops::Range, sync::Arc};

use parking_lot::Mutex;

use self::{disk::Disk, ext4::Ext4Reader, tree::FileSystem};
use crate::{BackupError, Control, Repository, Result, restore::Backup};

const WHOLE_DISK: &str = "restore the backup as a new VM with --as, and take the files from there";

/// What only the appliance reads, and what only it looks into.
const FOR_APPLIANCE: [&str; 5] = ["xfs", "btrfs", "ntfs", "vfat", "exfat"];
const LVM: &str = "LVM";
const RAID: &str = "RAID member";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The number that Linux gives it; 0 for a disk without a partition table.
    pub number: u32,
    /// In bytes.
    pub size: u64,
    /// What it contains, such as `ext4`, `xfs`, `LVM` or `unknown`.
    pub kind: String,
}

/// Names a file system of a disk. Where several fit, the one that has `/etc` or `/Windows` is meant.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Place {
    pub partition: Option<u32>,
    /// A logical volume as `GROUP/NAME`, a subvolume of btrfs as `PARTITION/PATH`, or a RAID such as `md127`.
    pub volume: Option<String>,
    /// The system's own volume may continue on a data disk, so the appliance does not prefer it there.
    pub is_on_data_disk: bool,
}

/// The file systems on one disk of a backup.
pub struct GuestFiles {
    /// Names the backup and the disk.
    key: String,
    /// That disk comes first. A volume may continue on the others.
    disks: Vec<Arc<Disk>>,
    partitions: Vec<(Partition, Range<u64>)>,
}

impl fmt::Debug for GuestFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestFiles").field("partitions", &self.partitions).finish_non_exhaustive()
    }
}

impl Repository {
    /// Opens the raw disk image `disk_file` of a backup. Takes no lock.
    pub fn files(&self, id: &str, disk_file: &str) -> Result<GuestFiles> {
        let control = Control::default();
        self.check_identity(&control)?;
        let backup = Backup::open(self, id, &control)?;
        let others = Vec::from_iter(backup.names().filter(|name| name.ends_with(".raw") && name != disk_file));
        let backup = Arc::new(Mutex::new(backup));
        let names = [disk_file].into_iter().chain(others.iter().map(String::as_str));
        let disks = names.map(|name| Disk::new(&backup, name).map(Arc::new)).collect::<Result<Vec<_>>>()?;
        let mut partitions = Vec::new();
        for (number, span) in table::partitions(&disks[0])? {
            let kind = table::probe(&disks[0], &span)?.to_owned();
            partitions.push((Partition { number, size: span.end - span.start, kind }, span));
        }
        Ok(GuestFiles { key: format!("{id}/{disk_file}"), disks, partitions })
    }
}

impl GuestFiles {
    /// All partitions, including those that cannot be read.
    pub fn partitions(&self) -> Vec<Partition> {
        self.partitions.iter().map(|(partition, _)| partition.clone()).collect()
    }

    /// Opens a file system, without the appliance if possible. `emulate` keeps the appliance from using KVM.
    pub fn open(&self, place: &Place, readers: &Readers, emulate: bool) -> Result<Tree> {
        let is_named = |partition: &Partition| place.partition.is_none_or(|number| number == partition.number);
        let named = Vec::from_iter(self.partitions.iter().filter(|(partition, _)| is_named(partition)));
        if let Some(number) = place.partition.filter(|_| named.is_empty()) {
            return Err(BackupError::NoFile(format!("the disk has no partition {number}; it has {}", self.choices())));
        }
        let mut needs_appliance = named
            .iter()
            .any(|(partition, _)| FOR_APPLIANCE.iter().chain(&[LVM, RAID]).any(|kind| *kind == partition.kind));
        let mut found = format!("the disk has {}", self.choices());
        let mut ours = Vec::new();
        for (partition, span) in named.iter().filter(|(partition, _)| partition.kind.starts_with("ext")) {
            let loaded = Ext4Reader::load(&self.disks[0], span.clone());
            match loaded.and_then(|mut files| Ok((files.stat(b"/etc", true)?.is_some(), files))) {
                Ok((is_root, files)) => ours.push((partition, is_root, files)),
                // Linux knows more features of ext4.
                Err(BackupError::Unsupported(why)) => {
                    found = format!("{partition}: {why}");
                    needs_appliance = true;
                }
                Err(error) => return Err(error),
            }
        }
        let has_root = ours.iter().any(|(_, is_root, _)| *is_root);
        if let Some(volume) = place.volume.as_ref().filter(|_| !needs_appliance) {
            return Err(BackupError::NoFile(format!("the disk has no volume {volume}; it has {}", self.choices())));
        }
        if needs_appliance && (place.volume.is_some() || !has_root) {
            return appliance::open(readers.lend(self, emulate, &found)?, place);
        }
        ours.retain(|(_, is_root, _)| *is_root == has_root);
        match ours.pop() {
            Some((partition, _, files)) if ours.is_empty() => {
                let elsewhere = format!("partition {}; {found}", partition.number);
                Ok(Tree::new(files, (self.partitions.len() > 1).then_some(elsewhere)))
            }
            Some(_) => Err(BackupError::NoFile(format!("choose a partition; {found}"))),
            None => Err(unsupported(&found)),
        }
    }

    fn choices(&self) -> String {
        if self.partitions.is_empty() {
            return "an empty partition table".to_owned();
        }
        Vec::from_iter(self.partitions.iter().map(|(partition, _)| partition.to_string())).join(", ")
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { number: 0, kind, .. } => write!(f, "one volume without a partition table ({kind})"),
            Self { number, kind, size } => write!(f, "partition {number} ({kind}, {} MiB)", size >> 20),
        }
    }
}

fn unsupported(found: &str) -> BackupError {
    BackupError::Unsupported(format!(
        "files can be read only from ext4, XFS, btrfs, NTFS and FAT, but {found}; {WHOLE_DISK}"
    ))
}
