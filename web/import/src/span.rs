//! A file, or a part of one such as a member of an archive. Every read beyond its end is an error.

use super::{Result, damaged, refuse};
use crate::Error;
use rustix::{fs::SeekFrom, io::Errno};
use std::{
    fmt::Display,
    fs::File,
    io::{self, BufReader, Read, Seek as _},
    os::unix::fs::{FileExt as _, FileTypeExt as _},
    path::Path,
    sync::Arc,
};

/// The unit in which data is read, and in which zeros are left out: a cluster of a node's disks.
pub(super) const BLOCK: usize = 64 << 10;
/// Descriptors and manifests are much smaller, even with a licence in many languages.
const TEXT_MAX: u64 = 16 << 20;

/// Receives data with its offset. Empty data only reports the progress.
pub(super) type Visit<'a> = &'a mut dyn FnMut(u64, &[u8]) -> Result<()>;

/// See the module. As a [`Read`], it shrinks by what is read.
#[derive(Debug, Clone)]
pub(super) struct Span {
    /// Its name for messages.
    pub(super) name: String,
    file: Arc<File>,
    start: u64,
    pub(super) len: u64,
}

pub(super) fn is_zero(block: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK] = [0; BLOCK];
    block.chunks(BLOCK).all(|part| ZEROS.starts_with(part))
}

/// A small file can unpack to any size, and must not fill the file system of a node's state.
fn keep_room(file: &File) -> io::Result<()> {
    let room = rustix::fs::fstatvfs(file)?;
    let is_low = room.f_bavail < room.f_blocks / 20 && room.f_bavail.saturating_mul(room.f_frsize) < 2 << 30;
    if is_low { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
}

impl Span {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let name = path.display().to_string();
        let opened = path.metadata().and_then(|facts| {
            if !facts.is_file() && !facts.file_type().is_block_device() {
                return Err(io::Error::other("it is neither a file nor a block device"));
            }
            File::open(path)
        });
        let file = opened.map_err(|source| Error::File { path: name.clone(), source })?;
        Self::of(name, file)
    }

    pub(super) fn of(name: String, mut file: File) -> Result<Self> {
        // The metadata of a device has no length.
        let len = file.seek(io::SeekFrom::End(0)).map_err(|source| Error::File { path: name.clone(), source })?;
        Ok(Self { name, file: Arc::new(file), start: 0, len })
    }

    /// Whether another span is of the same file.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.file) > 1
    }

    /// Copies data into a sparse temporary file, which has no name and so ends with the process.
    pub(super) fn collect(name: &str, mut data: impl Read) -> Result<Self> {
        // /tmp is often in memory.
        let dir = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
        let no_room = |error| {
            let why = format!("could not unpack it in {}: {error}", dir.display());
            refuse(name, why, "set TMPDIR to a directory with room")
        };
        let file = tempfile::tempfile_in(&dir).map_err(no_room)?;
        let mut block = Vec::with_capacity(BLOCK);
        let mut len = 0;
        loop {
            block.clear();
            let read = data.by_ref().take(BLOCK as u64).read_to_end(&mut block);
            if read.map_err(|error| damaged(name, format!("could not unpack it: {error}")))? == 0 {
                file.set_len(len).map_err(no_room)?;
                return Ok(Self { name: name.to_owned(), file: Arc::new(file), start: 0, len });
            }
            if !is_zero(&block) {
                keep_room(&file).and_then(|()| file.write_all_at(&block, len)).map_err(no_room)?;
            }
            len += block.len() as u64;
        }
    }

    pub(super) fn refuse(&self, why: impl Display, hint: impl Into<String>) -> Error {
        refuse(&self.name, why, hint)
    }

    pub(super) fn damaged(&self, why: impl Display) -> Error {
        damaged(&self.name, why)
    }

    pub(super) fn part(&self, at: u64, len: u64) -> Result<Self> {
        match at.saturating_add(len) {
            end if end > self.len => {
                Err(self.damaged(format!("the file is cut off: it has {} bytes, and needs {end}", self.len)))
            }
            _ => Ok(Self { start: self.start + at, len, ..self.clone() }),
        }
    }

    pub(super) fn named(self, name: String) -> Self {
        Self { name, ..self }
    }

    /// The file in which it lies, from its own beginning on.
    pub(super) fn seekable(&self) -> io::Result<&File> {
        let mut file = &*self.file;
        file.seek(io::SeekFrom::Start(self.start))?;
        Ok(file)
    }

    /// Reads the `len` bytes at `at`. The caller limits `len`.
    pub(super) fn read_at(&self, at: u64, len: u64) -> Result<Vec<u8>> {
        let part = self.part(at, len)?;
        let mut bytes = vec![0; len as usize];
        let read = self.file.read_exact_at(&mut bytes, part.start);
        read.map(|()| bytes).map_err(|source| Error::File { path: self.name.clone(), source })
    }

    /// Its first block, which is shorter in a short file.
    pub(super) fn head(&self) -> Result<Vec<u8>> {
        self.read_at(0, self.len.min(BLOCK as u64))
    }

    pub(super) fn has_at(&self, at: u64, mark: &[u8]) -> Result<bool> {
        let len = mark.len() as u64;
        Ok(at + len <= self.len && self.read_at(at, len)? == mark)
    }

    /// All of a text file. Bytes in an unknown encoding are replaced, because they are mostly in descriptions.
    pub(super) fn text(&self) -> Result<String> {
        if self.len > TEXT_MAX {
            return Err(self.damaged("a description of a VM has at most 16 MiB"));
        }
        let bytes = self.read_at(0, self.len)?;
        let text = waifud_common::text::decode_lossy(&bytes);
        Ok(waifud_common::text::unix_lines(&text).into_owned())
    }

    /// A decompressor for its content, if it is compressed.
    pub(super) fn decoder(&self) -> Result<Option<Box<dyn Read>>> {
        let head = self.head()?;
        let by = |program| match super::unpacker::Unpacker::start(program, self.clone()) {
            Ok(unpacker) => Ok(Some(Box::new(unpacker) as Box<dyn Read>)),
            Err(error) => {
                Err(self.refuse(format!("could not run {program} to unpack it: {error}"), "install that program"))
            }
        };
        match head[..] {
            [0x1f, 0x8b, 8, ..] => Ok(Some(Box::new(flate2::read::MultiGzDecoder::new(self.clone())))),
            // pzstd begins with a skippable frame (RFC 8878, 3.1.2).
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50, 0x2a, 0x4d, 0x18, ..] => {
                let decoder = zstd::Decoder::new(self.clone()).map_err(|error| self.damaged(error))?;
                Ok(Some(Box::new(decoder)))
            }
            [0x89, b'L', b'Z', b'O', ..] => by("lzop"),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => by("xz"),
            [b'B', b'Z', b'h', ..] => by("bzip2"),
            _ => Ok(None),
        }
    }

    /// Its content from beginning to end, without compression.
    pub(super) fn stream(&self) -> Result<Box<dyn Read>> {
        Ok(self.decoder()?.unwrap_or_else(|| Box::new(BufReader::with_capacity(BLOCK, self.clone()))))
    }

    /// Itself, or a temporary copy without compression.
    pub(super) fn unpacked(self) -> Result<Self> {
        self.decoder()?.map_or(Ok(self.clone()), |decoder| Self::collect(&self.name, decoder))
    }

    /// Visits all blocks, except those that the file system knows as holes.
    pub(super) fn visit(&self, visit: Visit<'_>) -> Result<()> {
        let mut at = 0;
        while at < self.len {
            let data = match rustix::fs::seek(&*self.file, SeekFrom::Data(self.start + at)) {
                Ok(data) => data.saturating_sub(self.start),
                // Only holes follow. Reading the last block shows that the file has not shrunk.
                Err(Errno::NXIO) => self.len,
                Err(_) => at,
            };
            let data = data.min(self.len - 1);
            at = at.max(data - data % BLOCK as u64);
            let len = (self.len - at).min(BLOCK as u64);
            visit(at, &self.read_at(at, len)?)?;
            at += len;
        }
        Ok(())
    }
}

impl Read for Span {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.len.min(buffer.len() as u64);
        self.file.read_exact_at(&mut buffer[..len as usize], self.start)?;
        self.start += len;
        self.len -= len;
        Ok(len as usize)
    }
}
