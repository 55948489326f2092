//! Reads a backup of Proxmox in one pass (`vma_spec.txt` in its branch of QEMU).
//!
//! A header with the configuration and the devices is followed by extents. Each has up to 59 clusters of any devices,
//! without their blocks of zeros. Every cluster of a device is listed once, which shows that a backup is complete. Only
//! the headers have checksums.

use super::{Result, big_endian, little_endian, span::Span};
use md5::{Digest as _, Md5};
use std::{
    collections::BTreeMap,
    io::{self, Read},
    ops::Range,
};

const MAGIC: &[u8] = b"VMA\0";
const EXTENT_MAGIC: &[u8] = b"VMAE";
/// The part of the header before its texts.
const FIXED: usize = 12288;
/// Enough for the most texts that the tables can name.
const HEADER_MAX: u64 = 64 << 20;
/// Where the header's tables begin, each with 256 entries.
const CONFIG_NAMES: usize = 2044;
const CONFIG_DATA: usize = 3068;
const DEVICES: usize = 4096;
const UUID: Range<usize> = 8..24;
const EXTENT_HEADER: usize = 512;
const BLOCK: usize = 4096;
const CLUSTER: usize = 16 * BLOCK;

#[derive(Debug)]
pub(super) struct Header {
    pub(super) config: String,
    /// The id and the size of each device, by its name.
    pub(super) devices: BTreeMap<String, (u8, u64)>,
    uuid: Vec<u8>,
}

/// The clusters of a device that were read, in groups of 64.
#[derive(Debug, Default)]
struct Seen {
    groups: BTreeMap<u64, u64>,
    count: u64,
}

struct Reader<'a> {
    file: &'a Span,
    stream: Box<dyn Read>,
}

pub(super) fn is_backup(file: &Span) -> Result<bool> {
    let mut magic = [0; 4];
    Ok(file.stream()?.read_exact(&mut magic).is_ok() && magic == MAGIC)
}

/// Calls `visit` with the id of a device, an offset and the data there, for all clusters of all disks.
pub(super) fn visit(file: &Span, mut visit: impl FnMut(u8, u64, &[u8]) -> Result<()>) -> Result<()> {
    let mut reader = Reader { file, stream: file.stream()? };
    let header = reader.header()?;
    // The memory of a running guest is no disk, and may have any length.
    let disks = header.devices.iter().filter(|(name, _)| *name != "vmstate");
    let mut disks: BTreeMap<_, _> = disks.map(|(name, &(id, size))| (id, (name, size, Seen::default()))).collect();
    let mut data = vec![0; CLUSTER];
    while let Some(extent) = reader.extent(&header)? {
        for entry in extent[40..].as_chunks::<8>().0.iter().filter(|entry| entry[3] != 0) {
            let (mask, id, number) = (big_endian(entry, 0, 2), entry[3], big_endian(entry, 4, 4));
            let stored = if mask == 0 { &mut [][..] } else { &mut data[..] };
            for (bit, block) in stored.as_chunks_mut::<BLOCK>().0.iter_mut().enumerate() {
                if mask >> bit & 1 == 1 { reader.fill(block)? } else { block.fill(0) }
            }
            let Some((name, size, seen)) = disks.get_mut(&id) else { continue };
            let at = number * CLUSTER as u64;
            if at >= *size || !seen.insert(number) {
                return Err(file.damaged(format!("cluster {number} of {name} is beyond its end, or is there twice")));
            }
            visit(id, at, &stored[..(*size - at).min(stored.len() as u64) as usize])?;
        }
    }
    match disks.values().find(|(_, size, seen)| seen.count < size.div_ceil(CLUSTER as u64)) {
        Some((name, ..)) => Err(file.damaged(format!("the backup is cut off: a part of {name} is missing"))),
        None => Ok(()),
    }
}

impl Header {
    pub(super) fn read(file: &Span) -> Result<Self> {
        Reader { file, stream: file.stream()? }.header()
    }
}

impl Seen {
    /// False if the cluster was seen before.
    fn insert(&mut self, cluster: u64) -> bool {
        let (group, bit) = (self.groups.entry(cluster / 64).or_default(), 1 << (cluster % 64));
        let is_new = *group & bit == 0;
        *group |= bit;
        self.count += 1;
        is_new
    }
}

/// Whether a header has the MD5 that it states at `at`. That is computed with zeros in its own place.
fn has_checksum(header: &[u8], at: usize) -> bool {
    let found =
        Md5::new().chain_update(&header[..at]).chain_update([0; 16]).chain_update(&header[at + 16..]).finalize();
    found[..] == header[at..at + 16]
}

impl Reader<'_> {
    fn unreadable(&self, error: &io::Error) -> crate::Error {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => self.file.damaged("the backup is cut off"),
            _ => self.file.damaged(format!("could not read the backup: {error}")),
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.stream.read_exact(buffer).map_err(|error| self.unreadable(&error))
    }

    fn header(&mut self) -> Result<Header> {
        let mut header = vec![0; FIXED];
        self.fill(&mut header)?;
        let version = big_endian(&header, 4, 4);
        if version != 1 {
            return Err(self.file.refuse(format!("version {version} of the format is unknown"), "extract it with vma"));
        }
        header.resize(big_endian(&header, 56, 4).clamp(FIXED as u64, HEADER_MAX) as usize, 0);
        self.fill(&mut header[FIXED..])?;
        if !has_checksum(&header, 32) {
            return Err(self.file.damaged("the header of the backup has a wrong checksum"));
        }
        let texts = header.get(big_endian(&header, 48, 4) as usize..).unwrap_or_default();
        let text = |pointer: usize| {
            let at = Some(big_endian(&header, pointer, 4) as usize).filter(|at| *at != 0)?;
            // Against the specification, this length has the lowest byte first (`vma-reader.c`).
            let bytes = texts.get(at + 2..at + 2 + little_endian(texts, at, 2) as usize)?;
            Some(String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned())
        };
        let config = (0..256).find(|number| text(CONFIG_NAMES + 4 * number).as_deref() == Some("qemu-server.conf"));
        let config = config.and_then(|number| text(CONFIG_DATA + 4 * number));
        let devices = (1..=u8::MAX).filter_map(|id| {
            let entry = DEVICES + 32 * usize::from(id);
            Some((text(entry)?, (id, big_endian(&header, entry + 8, 8))))
        });
        Ok(Header {
            config: config.ok_or_else(|| self.file.damaged("the backup has no configuration of a VM"))?,
            devices: devices.collect(),
            uuid: header[UUID].to_vec(),
        })
    }

    /// The header of the next extent, or none at the end. Reading the end verifies the checksum of the compression.
    fn extent(&mut self, backup: &Header) -> Result<Option<Vec<u8>>> {
        let mut header = Vec::with_capacity(EXTENT_HEADER);
        let read = self.stream.by_ref().take(EXTENT_HEADER as u64).read_to_end(&mut header);
        match read.map_err(|error| self.unreadable(&error))? {
            0 => Ok(None),
            1..EXTENT_HEADER => Err(self.unreadable(&io::ErrorKind::UnexpectedEof.into())),
            _ if header.starts_with(EXTENT_MAGIC) && header[UUID] == backup.uuid && has_checksum(&header, 24) => {
                Ok(Some(header))
            }
            _ => Err(self.file.damaged("the header of an extent is damaged")),
        }
    }
}
