//! Makes a backup. The snapshot file is written last, so a backup either is complete or does not exist.
//!
//! Every range that may hold data is read and hashed, unless a [parent](crate::parent) has it. Holes are neither read nor
//! hashed.

use parking_lot::Mutex;
use std::{collections::BTreeSet, fmt, io, mem, ops::Range, os::unix::fs::FileExt, time::Duration};

use crate::{
    BackupError, Control, Repository, Result, Stored,
    parallel::in_order,
    parent::{Parent, Unchanged},
    restic::{
        CHUNK, Id, ZEROS, chunk_numbers,
        index::{BlobKind, Index},
        is_zero,
        lock::Lock,
        pack::{Compression, Packer},
        rustic::{self, File, Snapshot, Timestamp},
    },
    storage::Kind,
};

/// How long writing the snapshot file may take. It is not cancelled, because the caller must learn whether it exists.
const SAVING: Duration = Duration::from_secs(90);

/// The tag of a backup that has read everything, because a chunk differed from its parent although it had not changed.
pub const CORRECTED: &str = "corrected";

#[derive(Debug)]
pub struct NewBackup {
    /// The name of the VM. restic shows it as the host.
    pub host: String,
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// [`crate::TAG`] is added to these.
    pub tags: Vec<String>,
    /// They lie at the root of the snapshot.
    pub files: Vec<NewFile>,
    /// The id of the backup that [`NewFile::changed`] refers to.
    pub parent: Option<String>,
}

/// A disk or a document.
pub struct NewFile {
    /// A file name without a slash.
    pub name: String,
    /// The size in bytes, with holes.
    pub size: u64,
    /// The sorted ranges that may hold data. All else is stored as zeros and never read: no range means an empty disk.
    pub data: Vec<Range<u64>>,
    /// The ranges outside which it equals the parent's file with this name, if that is known.
    pub changed: Option<Vec<Range<u64>>>,
    /// Is asked for at most 4 MiB at a time, by one thread at a time.
    pub reader: Box<dyn ReadAt>,
}

/// Random access to the content of a file.
pub trait ReadAt: Send {
    /// Fills `buffer` with the bytes from `offset` on. A short read is an error, which fails the backup.
    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl ReadAt for Vec<u8> {
    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = self.get(offset as usize..).and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

impl ReadAt for std::fs::File {
    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        FileExt::read_exact_at(self, buffer, offset)
    }
}

impl NewFile {
    pub fn of_bytes(name: &str, bytes: Vec<u8>) -> Self {
        Self::whole(name, bytes.len() as u64, Box::new(bytes))
    }

    /// A file that has no holes, and is read completely.
    pub fn whole(name: &str, size: u64, reader: Box<dyn ReadAt>) -> Self {
        Self { name: name.to_owned(), size, data: std::iter::once(0..size).collect(), changed: None, reader }
    }
}

impl fmt::Debug for NewFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewFile").field("name", &self.name).field("size", &self.size).finish_non_exhaustive()
    }
}

impl Repository {
    /// Makes a backup, under a shared lock. Only chunks that the repository lacks are sent. After a failure no backup exists,
    /// unless only the target's last answer was lost.
    pub fn store(&self, new: NewBackup, control: &Control) -> Result<Stored> {
        check(&new.files)?;
        self.write_backup(new, control, |new, index, packer| {
            let parent = new.parent.as_ref().map(|id| Parent::load(self, index, id, new.time_ms, control));
            let mut parent = parent.transpose()?.flatten();
            let mut sources = mem::take(&mut new.files);
            loop {
                let unchanged = |file| parent.as_ref().map(|parent| parent.unchanged(file, index)).unwrap_or_default();
                let unchanged: Vec<_> = sources.iter().map(unchanged).collect();
                match store_files(&mut sources, &unchanged, packer, control)? {
                    Some(files) => return Ok(files),
                    None => parent = None,
                }
                new.tags.push(CORRECTED.to_owned());
            }
        })
    }

    /// Makes a backup of the files whose chunks `fill` adds.
    pub(crate) fn write_backup(
        &self,
        mut new: NewBackup,
        control: &Control,
        fill: impl FnOnce(&mut NewBackup, &Index, &Packer<'_>) -> Result<Vec<File>>,
    ) -> Result<Stored> {
        let time = i64::try_from(new.time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.ok_or_else(|| BackupError::Other("the time of the backup is invalid".to_owned()))?;
        self.check_identity(control)?;
        let lock = Lock::shared(self, control)?;
        let index = Index::load(self, control)?;
        let packer = Packer::new(self, &index, &lock);
        let pack = || {
            let files = fill(&mut new, &index, &packer)?;
            let tree = rustic::encode_tree(&files, time)?;
            let id = Id::of(&tree);
            packer.add(BlobKind::Tree, id, &tree, &mut Compression::default(), control)?;
            Ok(Snapshot::new(&new, time, id, &files, packer.finish(control)?))
        };
        let snapshot = pack().inspect_err(|error| {
            if matches!(error, BackupError::Full(_))
                && let Err(error) = packer.discard(control)
            {
                tracing::info!(%error, "the data of a failed backup stays until the repository is pruned");
            }
        })?;
        self.check_identity(control)?;
        lock.confirm(control)?;
        control.check()?;
        let id = self.save(Kind::Snapshot, &snapshot, &Control::within(SAVING))?;
        snapshot.describe(id).ok_or_else(|| BackupError::NoBackup(id.to_string()))
    }
}

/// Wrong ranges would make a backup that every check calls good.
fn check(files: &[NewFile]) -> Result<()> {
    let mut names = BTreeSet::new();
    for NewFile { name, size, data, .. } in files {
        if matches!(name.as_str(), "" | "." | "..") || name.contains(['/', '\0']) || !names.insert(name) {
            return Err(BackupError::Source(format!("{name:?} is not a valid and unique name for a file of a backup")));
        }
        if !data.iter().flat_map(|range| [range.start, range.end]).chain([*size]).is_sorted() {
            return Err(BackupError::Source(format!(
                "the data ranges of {name} overlap, are unsorted or exceed its size"
            )));
        }
    }
    Ok(())
}

#[derive(Default)]
struct Buffers {
    chunk: Vec<u8>,
    compression: Compression,
}

/// Returns none if a chunk that was compared differs from the parent's.
fn store_files(
    sources: &mut [NewFile],
    unchanged: &[Unchanged],
    packer: &Packer<'_>,
    control: &Control,
) -> Result<Option<Vec<File>>> {
    control.begin(sources.iter().zip(unchanged).map(|(file, unchanged)| bytes_to_read(file, unchanged)).sum());
    let mut files = Vec::new();
    for (source, unchanged) in sources.iter_mut().zip(unchanged) {
        let file = store_file(source, unchanged, packer, control)?;
        if unchanged.compared.iter().any(|(number, id)| file.chunks[*number as usize] != *id) {
            return Ok(None);
        }
        files.push(file);
    }
    Ok(Some(files))
}

fn bytes_to_read(file: &NewFile, unchanged: &Unchanged) -> u64 {
    let pieces = file.data.iter().flat_map(|&Range { start, end }| {
        let numbers = (start / CHUNK..end.div_ceil(CHUNK)).filter(|number| !unchanged.skipped.contains_key(number));
        numbers.map(move |number| end.min((number + 1) * CHUNK) - start.max(number * CHUNK))
    });
    pieces.sum()
}

fn store_file(file: &mut NewFile, unchanged: &Unchanged, packer: &Packer<'_>, control: &Control) -> Result<File> {
    let NewFile { ref name, size, ref data, ref mut reader, .. } = *file;
    let count = size.div_ceil(CHUNK);
    let mut numbers = chunk_numbers(data);
    // One hole is stored for all. The last chunk may be shorter, and then has another id.
    numbers.extend((0..count).find(|number| !numbers.contains(number)));
    numbers.extend(count.checked_sub(1));
    let reader = Mutex::new(reader);
    let store_chunk = |Buffers { chunk, compression }: &mut Buffers, number: &u64, control: &Control| {
        let span = number * CHUNK..size.min((number + 1) * CHUNK);
        let length = (span.end - span.start) as usize;
        if chunk.len() < length {
            *chunk = vec![0; length];
        }
        let chunk = &mut chunk[..length];
        fill(chunk, span, data, |buffer, offset| {
            control.throttle(buffer.len() as u64)?;
            reader
                .lock()
                .read_exact_at(buffer, offset)
                .map_err(|error| BackupError::Source(format!("could not read {name} at byte {offset}: {error}")))?;
            control.advance(buffer.len() as u64);
            Ok(())
        })?;
        let id = if is_zero(chunk) { Id::of_zeros(length as u64) } else { Id::of(chunk) };
        packer.add(BlobKind::Data, id, chunk, compression, control).map(|()| id)
    };
    let mut chunks = vec![Id::of_zeros(CHUNK); count as usize];
    for (number, id) in &unchanged.skipped {
        numbers.remove(number);
        chunks[*number as usize] = *id;
    }
    // The other threads go on for about two packs while one of them uploads.
    in_order(&Vec::from_iter(numbers), 8, control, store_chunk, |number, id| {
        chunks[*number as usize] = id;
        Ok(())
    })?;
    Ok(File { name: name.clone(), size, chunks })
}

/// Fills `chunk` with the bytes of `span`: by `read` within the ranges of `data`, and with zeros elsewhere.
fn fill(
    chunk: &mut [u8],
    span: Range<u64>,
    data: &[Range<u64>],
    mut read: impl FnMut(&mut [u8], u64) -> Result<()>,
) -> Result<()> {
    let clear =
        |hole: &mut [u8]| hole.chunks_mut(ZEROS.len()).for_each(|part| part.copy_from_slice(&ZEROS[..part.len()]));
    let first = data.partition_point(|range| range.end <= span.start);
    let mut filled = 0;
    for range in data[first..].iter().take_while(|range| range.start < span.end).filter(|range| !range.is_empty()) {
        let offset = range.start.max(span.start);
        let start = (offset - span.start) as usize;
        clear(&mut chunk[filled..start]);
        filled = (range.end.min(span.end) - span.start) as usize;
        read(&mut chunk[start..filled], offset)?;
    }
    clear(&mut chunk[filled..]);
    Ok(())
}
