//! VMware's disks: descriptors with their extents, and sparse files.
//!
//! A sparse file has a directory of tables, whose entries are the sectors at which its grains of data begin. The layout
//! is the one that `block/vmdk.c` of QEMU reads.

use super::{
    Device, Result,
    disk::Content,
    little_endian,
    span::{Span, Visit},
};
use crate::package::Package;
use encoding_rs::Encoding;
use std::{io::Read as _, path::Path};
use waifud_api::import::DiskFormat;
use waifud_model::hardware::DiskBus;

pub(super) const MAGIC: &[u8] = b"KDMV";

const SECTOR: u64 = 512;
/// The place of the directory in a stream's header. The real one is in a copy of the header, before the last sector.
const AT_END: u64 = u64::MAX;
/// Grains have 128 sectors, or 2048 on ESXi. Tables have 512 entries.
const GRAIN_SECTORS_MAX: u64 = 4096;
const TABLE_ENTRIES_MAX: u64 = 512;
/// Enough for VMware's largest disk, 62 TiB.
const TABLES_MAX: u64 = 1 << 21;
/// A compressed grain begins with its sector on the disk (8 bytes) and its length (4 bytes).
const MARKER: u64 = 12;
/// The version of VMware's tools that qemu-img claims.
const QEMU_TOOLS: &str = "2147483647";
const CONSOLIDATE: &str = "delete the VM's snapshots in VMware, or export it as OVF";

#[derive(Debug)]
pub(super) enum Extent {
    Flat(Span),
    Sparse(Sparse),
    Zeros(u64),
}

#[derive(Debug)]
pub(super) struct Sparse {
    file: Span,
    /// The size of its part of the disk, and of a grain, in bytes.
    size: u64,
    grain: u64,
    table_entries: u64,
    /// Where the directory and the descriptor are, in bytes.
    directory: u64,
    descriptor: (u64, u64),
    is_compressed: bool,
}

/// The size of the disk in a sparse file. Refuses the file unless it has the whole disk.
pub(super) fn size_of_whole(file: &Span) -> Result<u64> {
    let sparse = Sparse::open(file)?;
    let (at, len) = sparse.descriptor;
    let descriptor = file.part(at, len)?.text()?;
    if value(&descriptor, "createType").is_none() {
        return Err(file.refuse("this is only one part of a disk", "give the small .vmdk file that lists the parts"));
    }
    refuse_snapshot(file, &descriptor)?;
    sparse.check()?;
    Ok(sparse.size)
}

pub(super) fn is_descriptor(file: &Span) -> Result<bool> {
    let head = file.head()?;
    let text = String::from_utf8_lossy(&head);
    // QEMU rewrites the CID, of up to eight digits, in place. If it gets shorter, the old end stays after a zero byte.
    let (text, rest) = text.split_once('\0').unwrap_or((&text, ""));
    Ok(rest.trim_end_matches('\0').len() < 8 && value(text, "createType").is_some())
}

/// Opens the extents that a descriptor lists in lines like `RW 4192256 SPARSE "web-s001.vmdk"`.
pub(super) fn extents(file: &Span, open: &mut dyn FnMut(&str) -> Result<Span>) -> Result<Vec<Extent>> {
    let mut text = file.text()?;
    let encoding = value(&text, "encoding").and_then(|name| Encoding::for_label(name.as_bytes()));
    if let Some(encoding) = encoding.filter(|_| text.contains(char::REPLACEMENT_CHARACTER)) {
        text = encoding.decode(&file.read_at(0, file.len)?).0.into_owned();
    }
    refuse_snapshot(file, &text)?;
    let mut extents = Vec::new();
    for line in text.split('\0').next().unwrap_or_default().lines() {
        let (start, rest) = line.split_once('"').unwrap_or((line, ""));
        let mut words = start.split_whitespace();
        if !matches!(words.next(), Some("RW" | "RDONLY" | "NOACCESS")) {
            continue;
        }
        let (name, rest) = rest.split_once('"').unwrap_or_default();
        let bytes = |sectors: Option<&str>| {
            let bytes = sectors.and_then(|sectors| sectors.parse::<u64>().ok()?.checked_mul(SECTOR));
            bytes.ok_or_else(|| file.damaged(format!("this line has a wrong number: {line}")))
        };
        let size = bytes(words.next())?;
        extents.push(match words.next().unwrap_or_default() {
            "FLAT" | "VMFS" => {
                Extent::Flat(open(name)?.part(bytes(rest.split_whitespace().next().or(Some("0")))?, size)?)
            }
            "SPARSE" => {
                let sparse = Sparse::open(&open(name)?)?;
                if sparse.size < size {
                    return Err(sparse.file.damaged("it is smaller than its descriptor says"));
                }
                sparse.check()?;
                Extent::Sparse(Sparse { size, ..sparse })
            }
            "ZERO" => Extent::Zeros(size),
            "VMFSRDM" | "VMFSRAW" => {
                let hint = "attach that disk to this machine, and give its device in place of this file";
                return Err(file.refuse("it has no data, but stands for a disk of the host", hint));
            }
            kind => return Err(file.refuse(format!("extents of the type {kind} cannot be imported"), CONSOLIDATE)),
        });
    }
    if extents.is_empty() { Err(file.damaged("it lists no extent")) } else { Ok(extents) }
}

/// The controller that a single file's descriptor names. That of `web-flat.vmdk` is `web.vmdk`.
pub(super) fn controller(path: &Path, file: &Span, content: &Content, package: &Package) -> Result<Device<DiskBus>> {
    let stem = path.file_name().and_then(|name| name.to_str()?.strip_suffix("-flat.vmdk"));
    let flat = stem.map(|stem| package.find(&format!("{stem}.vmdk")));
    let descriptor = match (content, flat) {
        (Content::Extents(_), _) => file.text()?,
        (Content::File(_, DiskFormat::Vmdk, _), _) => {
            let (at, len) = Sparse::open(file)?.descriptor;
            file.part(at, len)?.text()?
        }
        (_, Some(Ok(Some(beside)))) => String::from_utf8_lossy(&beside.head()?).into_owned(),
        (_, Some(_)) => String::new(),
        (_, None) => return Ok(Device::Unknown),
    };
    // VirtualBox and qemu-img write IDE whatever the guest had.
    let is_meant =
        value(&descriptor, "ddb.uuid.image").is_none() && value(&descriptor, "ddb.toolsVersion") != Some(QEMU_TOOLS);
    Ok(match value(&descriptor, "ddb.adapterType") {
        Some("ide") if !is_meant => Device::Unknown,
        Some("ide") => Device::Same(DiskBus::Ide),
        Some(other) => Device::Other(format!("the controller {other}")),
        None => Device::Other("VMware's controller".to_owned()),
    })
}

/// A file beside `path` that VMware would have created for a snapshot of it.
pub(super) fn later_snapshot(path: &Path, package: &Package) -> Option<String> {
    let stem = path.file_name()?.to_str()?.strip_suffix(".vmdk")?;
    let stem = stem.trim_suffix("-flat");
    let mut names = (1..100).map(|number| format!("{stem}-{number:06}.vmdk"));
    names.find(|name| !matches!(package.find(name), Ok(None)))
}

fn value<'a>(descriptor: &'a str, key: &str) -> Option<&'a str> {
    let mut pairs = descriptor.lines().filter_map(|line| line.split_once('='));
    pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim().trim_matches('"'))
}

fn refuse_snapshot(file: &Span, descriptor: &str) -> Result<()> {
    match value(descriptor, "parentFileNameHint").filter(|parent| !parent.is_empty()) {
        Some(parent) => Err(file.refuse(format!("it has only the changes since a snapshot of {parent}"), CONSOLIDATE)),
        None => Ok(()),
    }
}

impl Extent {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Flat(file) => file.len,
            Self::Sparse(sparse) => sparse.size,
            Self::Zeros(size) => *size,
        }
    }

    pub(super) fn first_bytes(&self) -> Result<Vec<u8>> {
        match self {
            Self::Flat(file) => file.head(),
            Self::Sparse(sparse) => sparse.first_grain(),
            Self::Zeros(_) => Ok(Vec::new()),
        }
    }

    pub(super) fn visit(&self, visit: Visit<'_>) -> Result<()> {
        match self {
            Self::Flat(file) => file.visit(visit),
            Self::Sparse(sparse) => sparse.grains(sparse.size, &mut |at, place| visit(at, &sparse.read(at, place)?)),
            Self::Zeros(_) => Ok(()),
        }
    }
}

impl Sparse {
    pub(super) fn open(file: &Span) -> Result<Self> {
        let mut header = file.read_at(0, SECTOR)?;
        if !header.starts_with(MAGIC) {
            return Err(file.damaged("it does not begin like a sparse vmdk file"));
        }
        if little_endian(&header, 56, 8) == AT_END {
            header = file.read_at(file.len.saturating_sub(2 * SECTOR), SECTOR)?;
            if !header.starts_with(MAGIC) || little_endian(&header, 56, 8) == AT_END {
                return Err(file.damaged("the file is cut off: its footer is missing"));
            }
        }
        let bytes = |at| little_endian(&header, at, 8).saturating_mul(SECTOR);
        let sparse = Self {
            file: file.clone(),
            size: bytes(12),
            grain: bytes(20),
            descriptor: (bytes(28), bytes(36)),
            table_entries: little_endian(&header, 44, 4),
            directory: bytes(56),
            is_compressed: little_endian(&header, 77, 2) != 0,
        };
        let is_sound = (1..=GRAIN_SECTORS_MAX * SECTOR).contains(&sparse.grain)
            && (1..=TABLE_ENTRIES_MAX).contains(&sparse.table_entries)
            && (1..=TABLES_MAX).contains(&sparse.size.div_ceil(sparse.grain * sparse.table_entries));
        if is_sound { Ok(sparse) } else { Err(file.damaged("its header has impossible sizes")) }
    }

    pub(super) fn first_grain(&self) -> Result<Vec<u8>> {
        let mut first = Vec::new();
        self.grains(1, &mut |at, place| self.read(at, place).map(|grain| first = grain))?;
        Ok(first)
    }

    /// Refuses a file that is cut off. QEMU would read the missing data as zeros.
    fn check(&self) -> Result<()> {
        let mut last = None;
        self.grains(self.size, &mut |at, place| {
            last = last.max(Some((place, at)));
            Ok(())
        })?;
        last.map_or(Ok(()), |(place, at)| self.read(at, place).map(drop))
    }

    /// Calls `visit` for each stored grain that begins before `end`, with its places on the disk and in the file.
    fn grains(&self, end: u64, visit: &mut dyn FnMut(u64, u64) -> Result<()>) -> Result<()> {
        let covered = self.grain * self.table_entries;
        let entries = |at, count| {
            let table = self.file.read_at(at, count * 4)?;
            Result::Ok(table.chunks(4).map(|entry| little_endian(entry, 0, 4) * SECTOR).collect::<Vec<_>>())
        };
        // Each table and grain takes a sector at least. More of them than that would cost time out of all proportion.
        let mut sectors = 0..self.file.len / SECTOR;
        let mut count =
            || sectors.next().ok_or_else(|| self.file.damaged("the file is cut off, or its tables overlap"));
        for (number, table) in (0..).zip(entries(self.directory, end.div_ceil(covered))?) {
            // The sectors 0 and 1 stand for zeros.
            if table <= SECTOR {
                continue;
            }
            count()?;
            let starts = (number * covered..end).step_by(self.grain as usize);
            for (at, place) in starts.zip(entries(table, self.table_entries)?).filter(|(_, place)| *place > SECTOR) {
                count()?;
                visit(at, place)?;
            }
        }
        Ok(())
    }

    /// The grain that belongs at `at` on the disk, and is stored at `place`.
    fn read(&self, at: u64, place: u64) -> Result<Vec<u8>> {
        let len = self.grain.min(self.size - at);
        if !self.is_compressed {
            return self.file.read_at(place, len);
        }
        let packed = self.file.part(place + MARKER, little_endian(&self.file.read_at(place, MARKER)?, 8, 4))?;
        let mut grain = Vec::new();
        // Reading to the end verifies the checksum.
        match flate2::read::ZlibDecoder::new(packed).take(self.grain + 1).read_to_end(&mut grain) {
            Ok(count) if (len..=self.grain).contains(&(count as u64)) => grain.truncate(len as usize),
            _ => return Err(self.file.damaged(format!("the compressed data at byte {place} is damaged"))),
        }
        Ok(grain)
    }
}
