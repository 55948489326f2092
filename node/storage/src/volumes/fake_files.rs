//! Stands in for QEMU, so that the real pools run in a simulation: their trees, records, locks and merges.
//!
//! A file begins with the header of a qcow2 file without tables, which is all that a pool reads. The sectors that were
//! written to it follow, each after its number. Files are locked as QEMU locks them, by their open file description.

use super::{
    OpenDisk, Pools, Volume, VolumeError,
    error::at,
    tool::Tool,
    work::{Result, Source, crash_point},
};
use crate::{
    images::qcow2::{Header, MAGIC},
    room::Room,
};
use async_trait::async_trait;
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    ops::{Deref, Range},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{DirEntryExt as _, FileExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use waifud_model::{ids::VmId, size::ByteSize, template::ImageFormat};

pub const SECTOR: usize = 512;
/// Where the name of the file below is, and where the sectors begin.
const NAME_AT: usize = 80;
const DATA_AT: usize = 1024;
/// The size of every file system.
const SPACE: ByteSize = ByteSize::gib(1024);

pub type Sectors = BTreeMap<u64, Vec<u8>>;

/// What one file has.
#[derive(Debug, Clone, Default)]
pub struct Layer {
    pub size: u64,
    pub below: Option<PathBuf>,
    pub sectors: Sectors,
}

impl Layer {
    /// Reads such a file, or a raw image.
    pub fn read(file: &File) -> io::Result<Self> {
        let mut bytes = vec![0; file.metadata()?.len() as usize];
        file.read_exact_at(&mut bytes, 0)?;
        if !bytes.starts_with(&MAGIC) {
            let sectors = (0..).zip(bytes.as_chunks::<SECTOR>().0.iter().map(Vec::from)).collect();
            return Ok(Self { size: bytes.len() as u64, below: None, sectors });
        }
        let header = Header::read(file).map_err(|_| io::ErrorKind::InvalidData)?;
        let records = bytes[DATA_AT..].chunks(8 + SECTOR).filter_map(<[u8]>::split_first_chunk);
        let sectors = records.map(|(number, data)| (u64::from_be_bytes(*number), data.to_vec())).collect();
        Ok(Self { size: header.virtual_size, below: header.backing.map(PathBuf::from), sectors })
    }

    fn ranges(&self) -> Vec<Range<u64>> {
        self.sectors.keys().map(|at| at * SECTOR as u64..(at + 1) * SECTOR as u64).collect()
    }

    fn bytes(&self) -> Vec<u8> {
        let name = self.below.as_ref().map_or(&[][..], |below| below.as_os_str().as_bytes());
        let name_at = if name.is_empty() { 0 } else { NAME_AT as u64 };
        let [version, name_length, cluster_bits] = [2, name.len() as u32, 16].map(u32::to_be_bytes);
        let mut bytes =
            [&MAGIC[..], &version, &name_at.to_be_bytes(), &name_length, &cluster_bits, &self.size.to_be_bytes()]
                .concat();
        bytes.resize(NAME_AT, 0);
        bytes.extend_from_slice(name);
        bytes.resize(DATA_AT, 0);
        for (number, data) in &self.sectors {
            bytes.extend_from_slice(&number.to_be_bytes());
            bytes.extend_from_slice(data);
        }
        bytes
    }
}

/// A planted bug in finding or sending the changes of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// The first range that was written to a file is not reported.
    MissesWrite,
    /// A file's ranges are forgotten once they are reported, before the replica has answered.
    ForgetsRanges,
    /// Changes arrive on top of the last round, also after an older snapshot was restored.
    KeepsBase,
}

/// The file systems of one machine. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct FakeFiles {
    /// How many bytes the files of a directory may have, if other data has filled its file system.
    limits: Arc<Mutex<BTreeMap<PathBuf, u64>>>,
    /// How long a copy or a merge takes for each sector, by tokio's clock.
    pub pace: Duration,
    pub flaw: Option<Flaw>,
    pub ceph: Option<super::fake_ceph::FakeCeph>,
    /// The files that the flaw has reported.
    seen: Arc<Mutex<Vec<PathBuf>>>,
    /// The files that it has received. They stay open, so that no other file gets their inodes.
    received: Arc<Mutex<Vec<File>>>,
}

impl FakeFiles {
    /// As [`Pools::open`]. Named pools must be directories, or on its Ceph.
    pub fn pools(&self, dir: &Path, reserve: Option<ByteSize>) -> Result<Pools> {
        let mut pools = Pools::open_with(dir, reserve, Arc::new(self.clone()))?;
        pools.fake_ceph.clone_from(&self.ceph);
        Ok(pools)
    }

    /// Fills the file system of a pool, but for so many bytes. Only disks notice that.
    pub fn fill(&self, dir: &Path, free: u64) -> io::Result<()> {
        self.limits.lock().insert(dir.to_owned(), used(dir)? + free);
        Ok(())
    }

    /// Undoes that everywhere.
    pub fn make_room(&self) {
        self.limits.lock().clear();
    }

    fn free(&self, dir: &Path) -> io::Result<u64> {
        let limit = self.limits.lock().get(dir).copied();
        limit.map_or(Ok(SPACE.as_bytes()), |limit| Ok(limit.saturating_sub(used(dir)?)))
    }

    /// The present names of the received files in the directory of `beside`, oldest first. A commit renames them.
    fn received(&self, beside: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(beside.parent().unwrap_or(beside))?;
        let names: BTreeMap<_, _> =
            entries.map(|entry| entry.map(|one| (one.ino(), one.path()))).collect::<io::Result<_>>()?;
        Ok(self.received.lock().iter().filter_map(|file| names.get(&file.metadata().ok()?.ino()).cloned()).collect())
    }

    /// Opens a file and those below it.
    pub fn open_chain(&self, top: &Path, writable: bool) -> io::Result<Chain> {
        let mut chain = Chain { files: Vec::new(), has_locks: true, host: self.clone() };
        let mut next = Some(top.to_owned());
        while let Some(path) = next {
            let file = open(&path, writable && chain.files.is_empty())?;
            next = Layer::read(&file)?.below.map(|below| path.with_file_name("").join(below));
            chain.files.push((path, file));
        }
        Ok(chain)
    }

    fn change(&self, (path, file): &(PathBuf, Locked), change: impl FnOnce(&mut Layer)) -> io::Result<()> {
        let mut layer = Layer::read(file)?;
        change(&mut layer);
        let bytes = layer.bytes();
        if bytes.len() as u64 > file.metadata()?.len() + self.free(path.parent().unwrap_or(path))? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all_at(&bytes, 0)
    }

    fn change_closed(&self, vm: VmId, path: &Path, change: impl FnOnce(&mut Layer)) -> Result<()> {
        crash_point(vm)?;
        open(path, true).and_then(|file| self.change(&(path.to_owned(), file), change)).map_err(failed(vm, path))
    }

    async fn write_slowly(&self, vm: VmId, path: &Path, from: Layer) -> Result<()> {
        self.change_closed(vm, path, |layer| layer.size = layer.size.max(from.size))?;
        for sector in from.sectors {
            tokio::time::sleep(self.pace).await;
            self.change_closed(vm, path, |layer| layer.sectors.extend([sector]))?;
        }
        Ok(())
    }
}

fn used(dir: &Path) -> io::Result<u64> {
    let size = |entry: io::Result<fs::DirEntry>| match entry.and_then(|entry| Ok((entry.metadata()?, entry)))? {
        (found, entry) if found.is_dir() => used(&entry.path()),
        (found, _) => Ok(found.len()),
    };
    fs::read_dir(dir)?.map(size).sum()
}

/// A file is open for one writer, or for any number of readers.
fn open(path: &Path, writable: bool) -> io::Result<Locked> {
    let file = File::options().read(true).write(true).open(path)?;
    set_lock(&file, writable)?;
    Ok(Locked(file))
}

/// Closing does not release the lock while a child process, which another thread is just starting, shares the file.
#[derive(Debug)]
struct Locked(File);

impl Deref for Locked {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock.
        drop(lock_as(self, libc::F_UNLCK));
    }
}

fn set_lock(file: &File, writable: bool) -> io::Result<()> {
    lock_as(file, if writable { libc::F_WRLCK } else { libc::F_RDLCK })
}

fn lock_as(file: &File, kind: libc::c_int) -> io::Result<()> {
    let l_type = kind as libc::c_short;

    Ok(fcntl(file, FcntlArg::F_OFD_SETLK(&libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 }))
        .map(drop)?)
}

fn failed(vm: VmId, path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull => VolumeError::NoSpace { vm, dir: path.parent().unwrap_or(path).to_owned() },
        io::ErrorKind::WouldBlock => VolumeError::InUse { vm },
        _ => at("use", path)(error),
    }
}

/// An open disk: a file, and those below it.
#[derive(Debug)]
pub struct Chain {
    files: Vec<(PathBuf, Locked)>,
    host: FakeFiles,
    has_locks: bool,
}

impl Chain {
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|(path, _)| path.as_path())
    }

    /// The disk as a guest sees it.
    pub fn content(&self) -> io::Result<Layer> {
        let mut all = Layer::default();
        for (_, file) in self.files.iter().rev() {
            let layer = Layer::read(file)?;
            all.size = layer.size;
            all.sectors.extend(layer.sectors);
        }
        Ok(all)
    }

    pub fn change(&self, change: impl FnOnce(&mut Layer)) -> io::Result<()> {
        self.has_locks.ok_or(io::ErrorKind::StaleNetworkFileHandle)?;
        self.host.change(&self.files[0], change)
    }

    /// As an NFS server does when the lease of a host has run out. All later writes fail.
    pub fn drop_locks(&mut self) -> io::Result<()> {
        self.has_locks = false;
        self.files.iter().try_for_each(|(_, file)| lock_as(file, libc::F_UNLCK))
    }

    /// Continues in an empty file on top.
    pub fn cover(&mut self, top: &Path) -> io::Result<()> {
        self.files.insert(0, (top.to_owned(), open(top, true)?));
        set_lock(&self.files[1].1, false)
    }

    /// Copies the data of a file into the one below it. With `finish`, that one then takes its place.
    pub fn merge(&mut self, top: &Path, finish: bool) -> io::Result<()> {
        let at = self.paths().position(|path| path == top).ok_or(io::ErrorKind::NotFound)?;
        let (from, base) = (Layer::read(&self.files[at].1)?, self.files.get(at + 1).ok_or(io::ErrorKind::NotFound)?);
        set_lock(&base.1, true)?;
        let merged = self.host.change(base, |layer| {
            layer.size = layer.size.max(from.size);
            layer.sectors.extend(from.sectors);
        });
        set_lock(&base.1, merged.is_ok() && finish && at == 0)?;
        if merged.is_ok() && finish {
            if let Some(above) = at.checked_sub(1) {
                self.host.change(&self.files[above], |layer| {
                    let is_relative = layer.below.as_ref().is_some_and(|old| old.is_relative());
                    layer.below =
                        if is_relative { base.0.file_name().map(PathBuf::from) } else { Some(base.0.clone()) };
                })?;
            }
            self.files.remove(at);
        }
        merged
    }

    /// Copies the disk into a file of its own. With `finish`, it continues there.
    pub fn mirror(&mut self, to: &Path, finish: bool) -> io::Result<()> {
        let (target, content) = (self.host.open_chain(to, true)?, self.content()?);
        target.change(|layer| layer.sectors = content.sectors)?;
        if finish {
            *self = target;
        }
        Ok(())
    }
}

#[async_trait]
impl OpenDisk for Chain {
    fn size(&self) -> u64 {
        Header::read(&self.files[0].1).map_or(0, |header| header.virtual_size)
    }

    fn data_ranges(&mut self) -> io::Result<Vec<Range<u64>>> {
        Ok(self.content()?.ranges())
    }

    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let content = self.content()?;
        for (number, part) in sectors_from(offset, buffer.len(), content.size)?.zip(buffer.chunks_mut(SECTOR)) {
            part.copy_from_slice(content.sectors.get(&number).map_or(&[0; SECTOR], Vec::as_slice));
        }
        Ok(())
    }

    fn write_all_at(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let numbers = sectors_from(offset, data.len(), self.size())?;
        self.change(|layer| layer.sectors.extend(numbers.zip(data.chunks(SECTOR).map(<[u8]>::to_vec))))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }

    async fn close(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

/// Only whole sectors within the disk can be read or written.
fn sectors_from(offset: u64, length: usize, size: u64) -> io::Result<Range<u64>> {
    let (end, sector) = (offset + length as u64, SECTOR as u64);
    let is_valid = offset.is_multiple_of(sector) && end.is_multiple_of(sector) && end <= size;
    is_valid.then_some(offset / sector..end / sector).ok_or(io::ErrorKind::InvalidInput.into())
}

#[async_trait]
impl Tool for FakeFiles {
    async fn create(&self, vm: VmId, file: &Path, below: Option<(&Path, ImageFormat)>, size: u64) -> Result<()> {
        let mut below = below.map(|(path, _)| path.to_owned());
        if let (Some(Flaw::KeepsBase), Some(base)) = (self.flaw, &below) {
            let is_above =
                |top: &&PathBuf| self.open_chain(top, false).is_ok_and(|chain| chain.paths().any(|one| one == base));
            let received = self.received(base).map_err(at("list the files beside", base))?;
            below = received.iter().rfind(is_above).cloned().or(below);
        }
        self.change_closed(vm, file, |layer| *layer = Layer { size, below, sectors: Sectors::new() })
    }

    async fn resize(&self, vm: VmId, chain: &[PathBuf], size: u64) -> Result<()> {
        self.change_closed(vm, &chain[0], |layer| layer.size = size)
    }

    async fn commit(&self, vm: VmId, chain: &[PathBuf]) -> Result<()> {
        let top = open(&chain[0], true).map_err(failed(vm, &chain[0]))?;
        self.write_slowly(vm, &chain[1], Layer::read(&top).map_err(failed(vm, &chain[0]))?).await
    }

    async fn rebase(&self, vm: VmId, file: &Path, below: &Path) -> Result<()> {
        self.change_closed(vm, file, |layer| layer.below = Some(below.to_owned()))
    }

    async fn copy(&self, vm: VmId, source: &Source, target: &Volume) -> Result<()> {
        let top = &source.chain[0];
        let chain = self.open_chain(top, false).map_err(failed(vm, top))?;
        self.write_slowly(vm, &target.path, chain.content().map_err(failed(vm, top))?).await
    }

    async fn open(&self, source: &Source, writable: bool) -> Result<Box<dyn OpenDisk>> {
        if writable && self.flaw == Some(Flaw::KeepsBase) {
            self.received.lock().push(File::open(&source.chain[0]).map_err(at("open", &source.chain[0]))?);
        }
        Ok(Box::new(self.open_chain(&source.chain[0], writable).map_err(at("open", &source.chain[0]))?))
    }

    async fn written(&self, file: &Path) -> Result<Vec<Range<u64>>> {
        let layer = open(file, false).and_then(|file| Layer::read(&file)).map_err(at("open", file))?;
        if self.flaw == Some(Flaw::ForgetsRanges) {
            let mut seen = self.seen.lock();
            if seen.iter().any(|known| known == file) {
                return Ok(Vec::new());
            }
            seen.push(file.to_owned());
        }
        Ok(layer.ranges().into_iter().skip((self.flaw == Some(Flaw::MissesWrite)).into()).collect())
    }

    fn room(&self, dir: &Path) -> io::Result<Room> {
        Ok(Room { free: ByteSize::bytes(self.free(dir)?), all: SPACE })
    }
}
