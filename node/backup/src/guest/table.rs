//! Finds the partitions of a disk and recognises what is in them.
//!
//! The layouts of MBR and GPT are in the UEFI specification, chapter 5. The signatures are those that `blkid` uses.

use std::ops::Range;

use super::{LVM, RAID, disk::Disk};
use crate::Result;

const SECTOR: u64 = 512;

/// Linux uses no more partitions of a disk. The limit also ends a chain of logical partitions that is a loop.
const PARTITIONS_MAX: u32 = 256;

const PROTECTIVE: u8 = 0xee;
const EXTENDED: [u8; 3] = [0x05, 0x0f, 0x85];

/// Offset, signature and name. Containers come first, because they may leave an older file system's signature in place.
const SIGNATURES: &[(u64, &[u8], &str)] = &[
    (0, b"LUKS\xba\xbe", "LUKS"),
    (512, b"LABELONE", LVM),
    (4096, b"\xfc\x4e\x2b\xa9", RAID),
    (0, b"XFSB", "xfs"),
    (3, b"NTFS    ", "ntfs"),
    (3, b"-FVE-FS-", "BitLocker"),
    (3, b"EXFAT   ", "exfat"),
    (54, b"FAT1", "vfat"),
    (82, b"FAT32", "vfat"),
    (4086, b"SWAPSPACE2", "swap"),
    (1080, b"\x53\xef", "ext"),
    (0x1_0040, b"_BHRfS_M", "btrfs"),
    (0x8001, b"CD001", "iso9660"),
];

/// The numbers and places of the partitions. A disk without a table is one partition with the number 0.
pub(super) fn partitions(disk: &Disk) -> Result<Vec<(u32, Range<u64>)>> {
    let primary = boot_record(disk, 0)?;
    let mut found = Vec::new();
    if primary.iter().any(|entry| entry.kind == PROTECTIVE) {
        found = gpt(disk)?;
    } else if primary.is_empty() {
        return Ok(vec![(0, 0..disk.size)]);
    } else {
        let (extended, plain): (Vec<_>, Vec<_>) = primary.iter().partition(|entry| EXTENDED.contains(&entry.kind));
        found.extend(plain.iter().map(|entry| (entry.number, entry.span(0))));
        if let Some(extended) = extended.first() {
            found.extend(logical(disk, extended.start)?);
        }
    }
    for (_, span) in &mut found {
        span.end = span.end.min(disk.size);
    }
    found.retain(|(_, span)| !span.is_empty());
    Ok(found)
}

/// The name of what a partition contains.
pub(super) fn probe(disk: &Disk, span: &Range<u64>) -> Result<&'static str> {
    for &(offset, signature, name) in SIGNATURES {
        if offset >= span.end - span.start || !disk.bytes::<16>(span.start + offset)?.starts_with(signature) {
            continue;
        }
        if name != "ext" {
            return Ok(name);
        }
        // The superblock's compatible and incompatible features: a journal, and extents.
        let features: [u8; 8] = disk.bytes(span.start + 1024 + 0x5c)?;
        return Ok(match (features[0] & 0x04, features[4] & 0x40) {
            (0, 0) => "ext2",
            (_, 0) => "ext3",
            _ => "ext4",
        });
    }
    Ok("unknown")
}

/// An entry of a boot record, in bytes.
struct Slot {
    number: u32,
    kind: u8,
    start: u64,
    size: u64,
}

impl Slot {
    fn span(&self, base: u64) -> Range<u64> {
        base + self.start..base + self.start + self.size
    }
}

/// The used entries; none if the sector is no boot record, such as the first one of a file system.
fn boot_record(disk: &Disk, offset: u64) -> Result<Vec<Slot>> {
    let sector: [u8; SECTOR as usize] = disk.bytes(offset)?;
    let entries = sector[446..510].chunks(16);
    if sector[510..] != [0x55, 0xaa] || entries.clone().any(|entry| entry[0] & 0x7f != 0) {
        return Ok(Vec::new());
    }
    let slot = |(entry, number): (&[u8], u32)| Slot {
        number,
        kind: entry[4],
        start: little_endian(&entry[8..12]) * SECTOR,
        size: little_endian(&entry[12..16]) * SECTOR,
    };
    Ok(entries.zip(1..).map(slot).filter(|slot| slot.kind != 0 && slot.start > 0 && slot.size > 0).collect())
}

/// Each record of the chain describes one partition relative to itself, and the next record relative to the first.
fn logical(disk: &Disk, first: u64) -> Result<Vec<(u32, Range<u64>)>> {
    let mut found = Vec::new();
    let mut records = vec![first];
    let mut record = first;
    while records.len() < PARTITIONS_MAX as usize {
        let slots = boot_record(disk, record)?;
        if let Some(slot) = slots.iter().find(|slot| !EXTENDED.contains(&slot.kind)) {
            found.push((5 + found.len() as u32, slot.span(record)));
        }
        match slots.iter().find(|slot| EXTENDED.contains(&slot.kind)).map(|link| first + link.start) {
            Some(next) if !records.contains(&next) => record = next,
            _ => break,
        }
        records.push(record);
    }
    Ok(found)
}

fn gpt(disk: &Disk) -> Result<Vec<(u32, Range<u64>)>> {
    let mut found = Vec::new();
    for sector in [SECTOR, 4096] {
        let header: [u8; 92] = disk.bytes(sector)?;
        if !header.starts_with(b"EFI PART") {
            continue;
        }
        let table = little_endian(&header[72..80]).saturating_mul(sector);
        let entry_size = little_endian(&header[84..88]);
        for index in 0..little_endian(&header[80..84]).min(PARTITIONS_MAX.into()) {
            let entry: [u8; 48] = disk.bytes(table.saturating_add(index * entry_size))?;
            if entry[..16] != [0; 16] {
                let start = little_endian(&entry[32..40]).saturating_mul(sector);
                let end = little_endian(&entry[40..48]).saturating_add(1).saturating_mul(sector);
                found.push((index as u32 + 1, start..end));
            }
        }
        break;
    }
    Ok(found)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}
