//! Single files out of a disk in a backup. Only the chunks that are needed are downloaded, and nothing is mounted.
//!
//! The guest controls every byte of its disk, so the disk is parsed only by safe Rust, and never by the host's kernel.

mod disk;
mod table;

use std::{cell::OnceCell, error::Error, fmt, io::Write, ops::Range, rc::Rc};

use ext4_view::{Ext4, Ext4Error, Ext4Read};

use self::disk::Disk;
use crate::{BackupError, Control, Repository, Result, restore::Backup};

const WHOLE_DISK: &str = "restore the backup as a new VM with --as, and take the files from there";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The number that Linux gives it; 0 for a disk without a partition table.
    pub number: u32,
    /// In bytes.
    pub size: u64,
    /// What it contains, such as `ext4`, `xfs`, `LVM` or `unknown`.
    pub kind: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// As the guest chose it: it may contain control characters. Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// `file`, `directory`, `link` or `other`.
    pub kind: &'static str,
    /// In bytes.
    pub size: u64,
}

/// The file systems on one disk of a backup. ext2, ext3 and ext4 can be read.
///
/// Paths start at the root of the partition, and links are followed within it. Without a partition, the one that has
/// `/etc` is used, or else the only one that can be read.
pub struct GuestFiles {
    disk: Rc<Disk>,
    volumes: Vec<Volume>,
}

struct Volume {
    partition: Partition,
    span: Range<u64>,
    /// Loading replays the journal, so it is done once.
    loaded: OnceCell<Ext4>,
}

impl fmt::Debug for GuestFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestFiles").field("partitions", &self.partitions()).finish_non_exhaustive()
    }
}

impl Repository {
    /// Opens the raw disk image `disk_file` of a backup. Takes no lock.
    pub fn files(&self, id: &str, disk_file: &str) -> Result<GuestFiles> {
        let control = Control::default();
        self.check_identity(&control)?;
        let disk = Rc::new(Disk::new(Backup::open(self, id, &control)?, disk_file)?);
        let mut volumes = Vec::new();
        for (number, span) in table::partitions(&disk)? {
            let partition =
                Partition { number, size: span.end - span.start, kind: table::probe(&disk, &span)?.to_owned() };
            volumes.push(Volume { partition, span, loaded: OnceCell::new() });
        }
        Ok(GuestFiles { disk, volumes })
    }
}

impl GuestFiles {
    /// All partitions, including those that cannot be read.
    pub fn partitions(&self) -> Vec<Partition> {
        self.volumes.iter().map(|volume| volume.partition.clone()).collect()
    }

    /// The entries of a directory, sorted by name. For any other path, its own entry.
    pub fn list(&self, partition: Option<u32>, path: &str) -> Result<Vec<Entry>> {
        self.with(partition, path, |files, path| {
            match files.metadata(path) {
                Ok(metadata) if metadata.is_dir() => {}
                Ok(_) | Err(Ext4Error::NotFound | Ext4Error::TooManySymlinks) => {
                    let name = path.rsplit('/').next().unwrap_or(path);
                    return Ok(vec![entry(name.as_bytes(), &files.symlink_metadata(path)?)]);
                }
                Err(error) => return Err(error),
            }
            let mut entries = Vec::new();
            for found in files.read_dir(path)? {
                let found = found?;
                let name = found.file_name();
                if name != "." && name != ".." {
                    entries.push(entry(name.as_ref(), &found.metadata()?));
                }
            }
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(entries)
        })
    }

    /// The size of a regular file. It fails for the same paths as [`Self::get`].
    pub fn size(&self, partition: Option<u32>, path: &str) -> Result<u64> {
        self.with(partition, path, |files, path| Ok(files.open(path)?.metadata().len()))
    }

    /// Writes the content of a regular file to `out`, and returns its size.
    pub fn get(&self, partition: Option<u32>, path: &str, out: &mut dyn Write) -> Result<u64> {
        self.with(partition, path, |files, path| {
            let mut file = files.open(path)?;
            let mut buffer = vec![0; 256 << 10];
            loop {
                // The file system returns one block at a time.
                let mut filled = 0;
                while let count @ 1.. = file.read_bytes(&mut buffer[filled..])? {
                    filled += count;
                }
                if filled == 0 {
                    return Ok(file.position());
                }
                out.write_all(&buffer[..filled]).map_err(|error| {
                    Ext4Error::Io(Box::new(BackupError::Source(format!("could not write {path}: {error}"))))
                })?;
            }
        })
    }

    fn with<T>(
        &self,
        partition: Option<u32>,
        path: &str,
        work: impl FnOnce(&Ext4, &str) -> Result<T, Ext4Error>,
    ) -> Result<T> {
        let volume = self.choose(partition)?;
        let path = format!("/{}", path.trim_matches('/'));
        work(self.load(volume)?, &path).map_err(|error| match error {
            Ext4Error::NotFound | Ext4Error::NotADirectory if self.volumes.len() > 1 => BackupError::NoFile(format!(
                "{path} does not exist in partition {}; the disk has {}",
                volume.partition.number,
                self.choices()
            )),
            Ext4Error::NotFound | Ext4Error::NotADirectory => {
                BackupError::NoFile(format!("{path} does not exist in the backup"))
            }
            Ext4Error::IsADirectory => BackupError::NoFile(format!("{path} is a directory; name a file in it")),
            Ext4Error::Io(_) | Ext4Error::Corrupt(_) | Ext4Error::Incompatible(_) | Ext4Error::Encrypted => {
                unreadable(&path, error)
            }
            error => BackupError::NoFile(format!("could not read {path}: {error}")),
        })
    }

    fn choose(&self, partition: Option<u32>) -> Result<&Volume> {
        if let Some(number) = partition {
            let found = self.volumes.iter().find(|volume| volume.partition.number == number);
            return found.ok_or_else(|| {
                BackupError::NoFile(format!("the disk has no partition {number}; it has {}", self.choices()))
            });
        }
        let readable: Vec<&Volume> = self.volumes.iter().filter(|volume| volume.is_ext()).collect();
        match readable[..] {
            [] => return Err(unsupported(&format!("the disk has {}", self.choices()))),
            [only] => return Ok(only),
            _ => {}
        }
        let mut roots = Vec::new();
        for volume in readable {
            match self.load(volume).and_then(|files| files.exists("/etc").map_err(|error| unreadable("/etc", error))) {
                Ok(true) => roots.push(volume),
                Ok(false) | Err(BackupError::Unsupported(_)) => {}
                Err(error) => return Err(error),
            }
        }
        match roots[..] {
            [only] => Ok(only),
            _ => Err(BackupError::NoFile(format!("choose a partition; the disk has {}", self.choices()))),
        }
    }

    fn load<'a>(&self, volume: &'a Volume) -> Result<&'a Ext4> {
        if let Some(files) = volume.loaded.get() {
            return Ok(files);
        }
        if !volume.is_ext() {
            return Err(unsupported(&format!("this is {}", volume.name())));
        }
        let window = Window { disk: self.disk.clone(), span: volume.span.clone() };
        let files = Ext4::load(Box::new(window)).map_err(|error| unreadable(&volume.name(), error))?;
        Ok(volume.loaded.get_or_init(|| files))
    }

    fn choices(&self) -> String {
        if self.volumes.is_empty() {
            return "an empty partition table".to_owned();
        }
        self.volumes.iter().map(Volume::name).collect::<Vec<_>>().join(", ")
    }
}

impl Volume {
    fn is_ext(&self) -> bool {
        self.partition.kind.starts_with("ext")
    }

    fn name(&self) -> String {
        match &self.partition {
            Partition { number: 0, kind, .. } => format!("one volume without a partition table ({kind})"),
            Partition { number, kind, size } => format!("partition {number} ({kind}, {} MiB)", size >> 20),
        }
    }
}

fn entry(name: &[u8], metadata: &ext4_view::Metadata) -> Entry {
    let kind = match metadata.file_type() {
        ext4_view::FileType::Regular => "file",
        ext4_view::FileType::Directory => "directory",
        ext4_view::FileType::Symlink => "link",
        _ => "other",
    };
    Entry { name: String::from_utf8_lossy(name).into_owned(), kind, size: metadata.len() }
}

fn unsupported(found: &str) -> BackupError {
    BackupError::Unsupported(format!(
        "single files can be read only from ext2, ext3 and ext4, but {found}; {WHOLE_DISK}"
    ))
}

fn unreadable(what: &str, error: Ext4Error) -> BackupError {
    if let Ext4Error::Io(cause) = &error
        && let Some(ours) = cause.downcast_ref::<BackupError>()
    {
        return ours.clone();
    }
    BackupError::Unsupported(format!("could not read {what}: {error}; {WHOLE_DISK}"))
}

/// One partition, as the file system's reader sees it.
struct Window {
    disk: Rc<Disk>,
    span: Range<u64>,
}

impl Ext4Read for Window {
    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        if offset.saturating_add(buffer.len() as u64) > self.span.end - self.span.start {
            return Err("the file system is larger than its partition".into());
        }
        Ok(self.disk.read(self.span.start + offset, buffer)?)
    }
}
