//! The files of a guest's log, read as one sequence of bytes.
//!
//! virtlogd renames the log when it has 2 MiB, and continues in a new file. This can happen at any time, so the output
//! of one boot may be in several files, and several boots in one.
//!
//! ```text
//!   <vm>.log.1          <vm>.log.0          <vm>.log
//!   │ 0                 │ its length        │ the length of both        grows ►
//! ```
//!
//! Offsets count from the beginning of the oldest file that exists. They change when virtlogd deletes that file, so
//! whatever is stored is a [`Place`] instead.

use nix::{
    errno::Errno,
    unistd::{Whence, lseek64},
};
use std::{
    fmt,
    fs::{self, File, Metadata},
    io, iter,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::SystemTime,
};
use waifud_common::files;

pub const CHUNK: usize = 64 << 10;

/// A part of a log: the offset of its first byte, and the offset after its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub begin: u64,
    pub end: u64,
}

/// Identifies a file. The inode alone does not: a new file often gets that of the file that was deleted just before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileId {
    inode: u64,
    /// When it was created, in nanoseconds since 1970; 0 if the file system does not record it.
    born: u64,
}

impl FileId {
    fn of(found: &Metadata) -> Self {
        let born = found.created().ok().and_then(|born| born.duration_since(SystemTime::UNIX_EPOCH).ok());
        let nanoseconds = born.and_then(|born| u64::try_from(born.as_nanos()).ok());
        Self { inode: found.ino(), born: nanoseconds.unwrap_or(0) }
    }
}

/// A place in a log, which stays the same when files get other names. As text: the offset in the file, the file's
/// inode, and the time of its creation. The first release wrote the offset alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    offset: u64,
    file: Option<FileId>,
}

impl Place {
    pub fn parse(text: &str) -> Option<Self> {
        let numbers = text.split(' ').map(str::parse::<u64>).collect::<Result<Vec<_>, _>>().ok()?;
        match *numbers.as_slice() {
            [offset] => Some(Self { offset, file: None }),
            [offset, inode, born] => Some(Self { offset, file: Some(FileId { inode, born }) }),
            _ => None,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.offset)?;
        self.file.map_or(Ok(()), |FileId { inode, born }| write!(f, " {inode} {born}"))
    }
}

/// An open file, and the offset of its first byte in the log.
#[derive(Debug)]
struct Piece {
    begin: u64,
    file: File,
    id: FileId,
}

#[derive(Debug)]
pub struct LogFiles {
    /// The files that do not grow any more, the oldest first.
    older: Vec<Piece>,
    newest: Piece,
}

impl LogFiles {
    /// Opens the log at `path` and its older files; none if there are none.
    pub fn open(path: &Path) -> io::Result<Option<Self>> {
        let renamed = (0..).map(|number: u32| {
            let mut name = path.as_os_str().to_owned();
            name.push(format!(".{number}"));
            PathBuf::from(name)
        });
        // The newest is opened first. If virtlogd renames the files meanwhile, one is found twice, but none is missed.
        let mut found: Vec<(File, FileId, u64)> = Vec::new();
        for (number, path) in iter::once(path.to_owned()).chain(renamed).enumerate() {
            let Some(file) = files::if_exists(File::open(&path))? else {
                // For a moment virtlogd has renamed the log and not created the next one.
                if number == 0 { continue } else { break }
            };
            let about = file.metadata()?;
            let id = FileId::of(&about);
            if found.iter().any(|(_, known, _)| *known == id) {
                continue;
            }
            let is_cut = first_kept(&file)? > 0;
            found.push((file, id, about.len()));
            if is_cut {
                // The output between this file and an older one was removed.
                break;
            }
        }
        let mut begin = 0;
        let mut older = Vec::new();
        for (file, id, len) in found.into_iter().rev() {
            older.push(Piece { begin, file, id });
            begin += len;
        }
        Ok(older.pop().map(|newest| Self { older, newest }))
    }

    /// Opens the files that were created since. Forgets those that end before `at`. False if the log was deleted.
    pub fn update(&mut self, path: &Path, at: u64) -> io::Result<bool> {
        let current = files::if_exists(fs::metadata(path))?;
        if current.is_some_and(|current| FileId::of(&current) == self.newest.id) {
            return Ok(true);
        }
        let Some(Self { older: mut found, newest }) = Self::open(path)? else { return Ok(false) };
        found.push(newest);
        let known = found.iter().position(|piece| piece.id == self.newest.id);
        let new = found.split_off(known.map_or(0, |known| known + 1));
        // The file that was the newest has its final length.
        let end = self.end()?;
        let first = new.first().map_or(0, |piece| piece.begin);
        for piece in new {
            let piece = Piece { begin: end + (piece.begin - first), ..piece };
            self.older.push(std::mem::replace(&mut self.newest, piece));
        }
        let finished = self.older.partition_point(|piece| piece.begin <= at).saturating_sub(1);
        self.older.drain(..finished);
        Ok(true)
    }

    /// The offset after the last byte.
    pub fn end(&self) -> io::Result<u64> {
        Ok(self.newest.begin + self.newest.file.metadata()?.len())
    }

    /// The offset at which the newest file begins.
    pub fn newest_file(&self) -> u64 {
        self.newest.begin
    }

    /// The offset of a place; none if its file does not exist any more.
    pub fn offset(&self, place: Place) -> Option<u64> {
        let is_meant = |piece: &&Piece| place.file.is_none_or(|file| file == piece.id);
        let piece = iter::once(&self.newest).chain(&self.older).find(is_meant)?;
        Some(piece.begin + place.offset)
    }

    pub fn place(&self, offset: u64) -> Place {
        let (piece, _) = self.piece(offset);
        Place { offset: offset.saturating_sub(piece.begin), file: Some(piece.id) }
    }

    /// The file with this offset, and the offset at which the next file begins.
    fn piece(&self, offset: u64) -> (&Piece, u64) {
        if offset >= self.newest.begin {
            return (&self.newest, u64::MAX);
        }
        let (before, after) = self.older.split_at(self.older.partition_point(|piece| piece.begin <= offset));
        (before.last().unwrap_or(&self.newest), after.first().unwrap_or(&self.newest).begin)
    }

    /// The offset of the first line that is kept completely.
    pub fn first_kept(&self) -> io::Result<u64> {
        let oldest = self.older.first().unwrap_or(&self.newest);
        Ok(oldest.begin + first_kept(&oldest.file)?)
    }

    /// The first offset at or after `from` that was not freed.
    pub fn next_kept(&self, from: u64) -> io::Result<u64> {
        let (piece, next) = self.piece(from);
        let within = from.saturating_sub(piece.begin);
        match lseek64(&piece.file, i64::try_from(within).unwrap_or(i64::MAX), Whence::SeekData) {
            Ok(data) => Ok((piece.begin + u64::try_from(data).unwrap_or(within)).min(next)),
            // `from` is at or behind the end.
            Err(Errno::ENXIO) => Ok(from),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads from an offset: at most [`CHUNK`] bytes, not past `end`, and from one file.
    pub fn read(&self, from: u64, end: u64) -> io::Result<Vec<u8>> {
        let (piece, next) = self.piece(from);
        let most = end.min(next).saturating_sub(from).min(CHUNK as u64);
        let mut bytes = vec![0; usize::try_from(most).unwrap_or(CHUNK)];
        let count = piece.file.read_at(&mut bytes, from.saturating_sub(piece.begin))?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Reads a whole part, which must be small.
    pub fn read_part(&self, part: Part) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        loop {
            let more = self.read(part.begin + bytes.len() as u64, part.end)?;
            if more.is_empty() {
                return Ok(bytes);
            }
            bytes.extend(more);
        }
    }

    /// The offset at which the last `lines` lines of a part begin.
    pub fn tail(&self, part: Part, lines: u32) -> io::Result<u64> {
        // The newline that ends the last line does not begin another one.
        let mut left = u64::from(lines);
        let mut at = part.end;
        let mut last = true;
        if lines == 0 {
            return Ok(part.end);
        }
        while at > part.begin {
            let from = at.saturating_sub(CHUNK as u64).max(part.begin);
            let chunk = self.read_part(Part { begin: from, end: at })?;
            for (n, byte) in chunk.iter().enumerate().rev() {
                if *byte == b'\n' && !std::mem::take(&mut last) {
                    left -= 1;
                    if left == 0 {
                        return Ok(from + n as u64 + 1);
                    }
                }
                last = false;
            }
            at = from;
        }
        Ok(part.begin)
    }
}

/// The offset of the first line in a file that is kept completely. The data after freed space usually begins in the
/// middle of a line.
fn first_kept(log: &File) -> io::Result<u64> {
    let data = match lseek64(log, 0, Whence::SeekData) {
        Ok(data) => u64::try_from(data).unwrap_or(0),
        // The file is empty, or is one hole.
        Err(Errno::ENXIO) => return Ok(log.metadata()?.len()),
        Err(error) => return Err(error.into()),
    };
    if data == 0 {
        return Ok(0);
    }
    let mut chunk = vec![0; CHUNK];
    let count = log.read_at(&mut chunk, data)?;
    let line = chunk[..count].iter().position(|byte| *byte == b'\n');
    Ok(data + line.map_or(0, |at| at as u64 + 1))
}
