//! Random access to a disk in a backup, with a cache of the chunks that were used last.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;

use crate::{
    Result,
    restic::Id,
    restore::{Backup, Extent},
};

/// 32 MiB: enough for the directories, inodes and extents on the way to a file.
const CACHED_CHUNKS: usize = 8;

pub(super) struct Disk {
    pub(super) size: u64,
    extents: Vec<Extent>,
    backup: Arc<Mutex<Backup>>,
    /// The chunk that was used last comes first. It is locked before the backup.
    cache: Mutex<VecDeque<(Id, Vec<u8>)>>,
}

impl Disk {
    pub(super) fn new(shared: &Arc<Mutex<Backup>>, name: &str) -> Result<Self> {
        let backup = shared.lock();
        let file = backup.file(name)?;
        Ok(Self { size: file.size, extents: backup.extents(file)?, backup: shared.clone(), cache: Mutex::default() })
    }

    /// Bytes beyond the end of the disk read as zeros.
    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        buffer.fill(0);
        let end = offset.saturating_add(buffer.len() as u64);
        let first = self.extents.partition_point(|extent| extent.span.end <= offset);
        let mut cache = self.cache.lock();
        for extent in self.extents[first..].iter().take_while(|extent| extent.span.start < end) {
            let position = cache.iter().position(|(id, _)| *id == extent.id);
            let content = match position.and_then(|position| cache.remove(position)) {
                Some((_, content)) => content,
                None => self.backup.lock().chunk_unlocked(extent)?,
            };
            let start = offset.max(extent.span.start);
            let length = (end.min(extent.span.end) - start) as usize;
            buffer[(start - offset) as usize..][..length]
                .copy_from_slice(&content[(start - extent.span.start) as usize..][..length]);
            cache.truncate(CACHED_CHUNKS - 1);
            cache.push_front((extent.id, content));
        }
        Ok(())
    }

    pub(super) fn bytes<const N: usize>(&self, offset: u64) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read(offset, &mut bytes).map(|()| bytes)
    }
}
