//! Reads the files of a backup. Every chunk is checked against its hash, and chunks of zeros are never downloaded.

use std::{io, ops::Range};

use crate::{
    BackupError, Control, Repository, Result,
    parallel::in_order,
    restic::{
        CHUNK, Id, ZEROS,
        index::{BlobKind, Index},
        is_zero,
        lock::Lock,
        rustic::{self, File},
    },
};

/// The largest file that [`Repository::read`] returns.
const READ_MAX: u64 = 256 << 20;

/// A chunk that is not all zeros, and its place in a file.
#[derive(Debug, Clone)]
pub(crate) struct Extent {
    pub(crate) id: Id,
    pub(crate) span: Range<u64>,
}

pub(crate) struct Backup {
    repository: Repository,
    index: Index,
    files: Vec<File>,
}

impl Backup {
    pub(crate) fn open(repository: &Repository, id: &str, control: &Control) -> Result<Self> {
        // The snapshot comes first: the index that is read after it contains all its blobs.
        let tree = repository.snapshot(id, control)?.tree();
        let open = || {
            let index = Index::load(repository, control)?;
            let files = rustic::decode_tree(&index.read(repository, BlobKind::Tree, tree, control)?)?;
            Ok(Self { repository: repository.clone(), index, files })
        };
        match open() {
            // Without a lock, a prune may have moved the tree.
            Err(BackupError::Damaged(_)) => open(),
            opened => opened,
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.files.iter().map(|file| file.name.clone())
    }

    pub(crate) fn file(&self, name: &str) -> Result<&File> {
        self.files.iter().find(|file| file.name == name).ok_or_else(|| {
            let names = Vec::from_iter(self.names());
            BackupError::NoFile(format!("the backup has no file {name}; it has {}", names.join(", ")))
        })
    }

    pub(crate) fn extents(&self, file: &File) -> Result<Vec<Extent>> {
        let hole = Id::of_zeros(CHUNK);
        let mut extents = Vec::new();
        let mut offset = 0;
        for &id in &file.chunks {
            let length = if id == hole { CHUNK } else { self.index.length(id)? };
            let span = offset..offset + length;
            offset = span.end;
            if id != hole && (span.end != file.size || id != Id::of_zeros(length)) {
                extents.push(Extent { id, span });
            }
        }
        if offset != file.size {
            let File { name, size, .. } = file;
            return Err(BackupError::Damaged(format!(
                "{name} has {offset} bytes instead of {size}; use another backup"
            )));
        }
        Ok(extents)
    }

    pub(crate) fn chunk(&self, extent: &Extent, control: &Control) -> Result<Vec<u8>> {
        let content = self.index.read(&self.repository, BlobKind::Data, extent.id, control)?;
        if content.len() as u64 != extent.span.end - extent.span.start {
            return Err(BackupError::Damaged(format!("the index has a wrong length for chunk {}", extent.id)));
        }
        Ok(content)
    }

    /// Like [`Self::chunk`] for a reader without a lock, under which a prune may move chunks to other packs.
    pub(crate) fn chunk_unlocked(&mut self, extent: &Extent) -> Result<Vec<u8>> {
        let control = Control::default();
        match self.chunk(extent, &control) {
            Err(BackupError::Damaged(_)) => {
                self.index = Index::load(&self.repository, &control)?;
                self.chunk(extent, &control)
            }
            read => read,
        }
    }
}

impl Repository {
    /// The content of a file of at most 256 MiB; none if the backup has no such file. Takes no lock.
    pub fn read(&self, id: &str, file: &str) -> Result<Option<Vec<u8>>> {
        let control = Control::default();
        self.check_identity(&control)?;
        let mut backup = Backup::open(self, id, &control)?;
        let Ok(found) = backup.file(file) else { return Ok(None) };
        if found.size > READ_MAX {
            return Err(BackupError::Other(format!("{file} has {} bytes, too many to read into memory", found.size)));
        }
        let mut content = vec![0; found.size as usize];
        for extent in backup.extents(found)? {
            content[extent.span.start as usize..extent.span.end as usize]
                .copy_from_slice(&backup.chunk_unlocked(&extent)?);
        }
        Ok(Some(content))
    }

    /// The names and sizes of the files of a backup. Takes no lock.
    pub fn contents(&self, id: &str) -> Result<Vec<(String, u64)>> {
        let control = Control::default();
        self.check_identity(&control)?;
        Ok(Backup::open(self, id, &control)?.files.into_iter().map(|file| (file.name, file.size)).collect())
    }

    /// Calls `write(offset, data)` for the parts of a file that are not zeros, in ascending order and with at most one
    /// chunk each. The destination must read as zeros everywhere else. Takes a shared lock if the target can be written.
    pub fn restore(
        &self,
        id: &str,
        file: &str,
        write: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
        control: &Control,
    ) -> Result<()> {
        self.check_identity(control)?;
        let _lock = Lock::for_reading(self, control)?;
        let backup = Backup::open(self, id, control)?;
        let extents = backup.extents(backup.file(file)?)?;
        control.begin(extents.iter().map(|extent| extent.span.end - extent.span.start).sum());
        let download = |(): &mut (), extent: &Extent, control: &Control| {
            backup
                .chunk(extent, control)
                .inspect_err(|error| self.note_bad_chunk(error, extent.id, &backup.index, control))
        };
        in_order(&extents, 1, control, download, |extent, content| {
            control.check()?;
            for run in runs_of_data(&content) {
                let offset = extent.span.start + run.start as u64;
                write(offset, &content[run]).map_err(|error| {
                    BackupError::Source(format!("could not write {file} at byte {offset}: {error}"))
                })?;
            }
            control.advance(content.len() as u64);
            Ok(())
        })
    }
}

/// The blocks that are not all zeros, with neighbours joined.
fn runs_of_data(content: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for (number, block) in content.chunks(ZEROS.len()).enumerate().filter(|(_, block)| !is_zero(block)) {
        let start = number * ZEROS.len();
        match runs.last_mut() {
            Some(run) if run.end == start => run.end += block.len(),
            _ => runs.push(start..start + block.len()),
        }
    }
    runs
}
