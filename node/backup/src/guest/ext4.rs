//! Reads ext2, ext3 and ext4 in this process, which needs no appliance to boot.

use std::{
    error::Error,
    io::{self, Read},
    ops::Range,
    sync::Arc,
};

use ext4_view::{Ext4, Ext4Error, Ext4Read, File, FileType, Metadata};

use super::{
    disk::Disk,
    tree::{FileSystem, Kind, Stat, unreadable},
};
use crate::{BackupError, Result};

pub(super) struct Ext4Reader(Ext4);

impl Ext4Reader {
    /// Replays the journal, in memory.
    pub(super) fn load(disk: &Arc<Disk>, span: Range<u64>) -> Result<Self> {
        let loaded = Ext4::load(Box::new(Window { disk: disk.clone(), span }));
        loaded.map(Self).map_err(|error| of_target(&error).unwrap_or(BackupError::Unsupported(error.to_string())))
    }
}

impl FileSystem for Ext4Reader {
    fn stat(&mut self, path: &[u8], follow: bool) -> Result<Option<Stat>> {
        match if follow { self.0.metadata(path) } else { self.0.symlink_metadata(path) } {
            Ok(metadata) => Ok(Some(stat(&metadata))),
            Err(
                Ext4Error::NotFound | Ext4Error::NotADirectory | Ext4Error::TooManySymlinks | Ext4Error::MalformedPath,
            ) => Ok(None),
            Err(error) => Err(failed(path, &error)),
        }
    }

    fn entries(&mut self, path: &[u8]) -> Result<Vec<(Vec<u8>, Stat)>> {
        let read = || {
            let mut entries = Vec::new();
            for found in self.0.read_dir(path)? {
                let found = found?;
                let name = found.file_name();
                if name != "." && name != ".." {
                    entries.push((name.as_ref().to_vec(), stat(&found.metadata()?)));
                }
            }
            Ok(entries)
        };
        read().map_err(|error| failed(path, &error))
    }

    fn link(&mut self, path: &[u8]) -> Result<Vec<u8>> {
        self.0.read_link(path).map(|target| target.as_ref().to_vec()).map_err(|error| failed(path, &error))
    }

    fn open(&mut self, path: &[u8], _: u64) -> Result<Box<dyn Read + '_>> {
        Ok(Box::new(Content { file: self.0.open(path).map_err(|error| failed(path, &error))?, path: path.to_vec() }))
    }
}

struct Content {
    file: File,
    path: Vec<u8>,
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_bytes(buffer).map_err(|error| io::Error::other(failed(&self.path, &error)))
    }
}

fn stat(metadata: &Metadata) -> Stat {
    let kind = match metadata.file_type() {
        FileType::Regular => Kind::File,
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Link,
        _ => Kind::Other,
    };
    Stat {
        kind,
        size: metadata.len(),
        mode: u32::from(metadata.mode()) & 0o7777,
        owner: metadata.uid(),
        group: metadata.gid(),
        modified: metadata.modified().seconds().try_into().unwrap_or(0),
    }
}

fn failed(path: &[u8], error: &Ext4Error) -> BackupError {
    of_target(error).unwrap_or_else(|| unreadable(path, error))
}

/// The error with which a chunk could not be read.
fn of_target(error: &Ext4Error) -> Option<BackupError> {
    let Ext4Error::Io(cause) = error else { return None };
    cause.downcast_ref().cloned()
}

/// One partition, as the file system's reader sees it.
struct Window {
    disk: Arc<Disk>,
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
