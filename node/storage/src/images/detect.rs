//! What a file is, told from its bytes alone; names and content types lie. In: an open file; out: an [`ImageFormat`], or the
//! [`Refusal`] that says what it is instead.

use super::{
    ImageError, qcow2,
    refusal::{LookError, Refusal},
};
use std::{fs::File, io, os::unix::fs::FileExt, path::Path};
use waifud_model::template::ImageFormat;

/// Sizes of sectors that GPT disks are made with.
const SECTORS: [u64; 2] = [512, 4096];

/// How many bytes at the beginning show what a file is.
pub(super) const HEAD: usize = 2 * SECTORS[1] as usize;

/// What must be removed before a file can be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wrapping {
    /// The compression of this program.
    Compressed(&'static str),
    /// Another hypervisor's format, as `qemu-img` calls it.
    Foreign(&'static str),
}

/// The marks of files that are not stored as they are: place, bytes, and what follows from them.
static MARKS: [(usize, &[u8], Result<Wrapping, Refusal>); 14] = [
    (0, b"\x1f\x8b", Ok(Wrapping::Compressed("gzip"))),
    (0, b"\xfd7zXZ\0", Ok(Wrapping::Compressed("xz"))),
    (0, b"\x28\xb5\x2f\xfd", Ok(Wrapping::Compressed("zstd"))),
    // pzstd begins with a skippable frame (RFC 8878, 3.1.2).
    (0, b"\x50\x2a\x4d\x18", Ok(Wrapping::Compressed("zstd"))),
    (0, b"BZh", Ok(Wrapping::Compressed("bzip2"))),
    (0, b"KDMV", Ok(Wrapping::Foreign("vmdk"))),
    (0, b"# Disk DescriptorFile", Err(Refusal::ExternalData(None))),
    (0, b"PK\x03\x04", Err(Refusal::Packed { kind: "a zip archive" })),
    (0, b"7z\xbc\xaf\x27\x1c", Err(Refusal::Packed { kind: "a 7z archive" })),
    (0, b"vhdxfile", Err(Refusal::OtherFormat { format: "VHDX" })),
    (0, b"conectix", Err(Refusal::OtherFormat { format: "VHD" })),
    (0, b"QED\0", Err(Refusal::OtherFormat { format: "QED" })),
    (0x40, b"\x7f\x10\xda\xbe", Ok(Wrapping::Foreign("vdi"))),
    (257, b"ustar", Err(Refusal::Packed { kind: "a tar archive" })),
];

/// The wrapping of a file that begins with `head`. Refuses what cannot be an image, whatever follows.
pub(super) fn wrapping(head: &[u8]) -> Result<Option<Wrapping>, Refusal> {
    if head.starts_with(&qcow2::MAGIC) {
        return Ok(None);
    }
    let text = head.trim_ascii_start();
    let begins = |tag: &str| text.get(..tag.len()).is_some_and(|start| start.eq_ignore_ascii_case(tag.as_bytes()));
    if begins("<!doctype html") || begins("<html") {
        return Err(Refusal::WebPage);
    }
    let found = MARKS.iter().find(|(at, mark, _)| head.get(*at..).is_some_and(|rest| rest.starts_with(mark)));
    found.map(|(.., result)| result.clone()).transpose()
}

pub(super) fn wrapping_of(path: &Path) -> Result<Option<Wrapping>, ImageError> {
    Ok(wrapping(&File::open(path).and_then(|file| head(&file)).map_err(ImageError::io("read", path))?)?)
}

fn head(file: &File) -> io::Result<Vec<u8>> {
    let mut head = vec![0; file.metadata()?.len().min(HEAD as u64) as usize];
    file.read_exact_at(&mut head, 0)?;
    Ok(head)
}

/// The format of a file that has no wrapping.
pub(crate) fn detect(file: &File) -> Result<ImageFormat, LookError> {
    let len = file.metadata()?.len();
    let head = head(file)?;
    if head.is_empty() {
        return Err(Refusal::Empty.into());
    }
    if head.starts_with(&qcow2::MAGIC) {
        return Ok(ImageFormat::Qcow2);
    }
    if wrapping(&head)?.is_some() {
        return Err(Refusal::Packed { kind: "packed more than once" }.into());
    }
    // Before the partition table: installers' CDs have one too, so that they can be written to a USB stick.
    if iso(file, len)? {
        return Ok(ImageFormat::Iso);
    }
    raw(&head, len)?;
    Ok(ImageFormat::Raw)
}

/// True for the image of a CD or DVD (ISO 9660, ECMA-119): its volume descriptors begin with the 17th sector, the first of
/// them is mostly the primary one, and says how large the volume is.
fn iso(file: &File, len: u64) -> Result<bool, LookError> {
    const SECTOR: u64 = 2048;
    const PRIMARY: u8 = 1;
    if len < 17 * SECTOR {
        return Ok(false);
    }
    let mut descriptor = [0; 130];
    file.read_exact_at(&mut descriptor, 16 * SECTOR)?;
    if &descriptor[1..6] != b"CD001" {
        return Ok(false);
    }
    // ECMA-119, 8.4.8 and 8.4.12: both numbers stand there twice, with the lowest byte first and last.
    let blocks = descriptor[80..84].try_into().map_or(0, u32::from_le_bytes);
    let block = descriptor[128..130].try_into().map_or(0, u16::from_le_bytes);
    let end = u64::from(blocks) * u64::from(block);
    if descriptor[0] == PRIMARY && end > len {
        return Err(Refusal::Truncated { what: "the CD's volume", end, have: len }.into());
    }
    Ok(true)
}

/// A raw disk is taken only with a partition table that fits into it: there is nothing else to know one by.
fn raw(head: &[u8], len: u64) -> Result<(), Refusal> {
    if head.get(510..512) != Some(&[0x55, 0xaa]) {
        return Err(Refusal::NotAnImage { why: "there is no partition table (MBR or GPT)" });
    }
    if !len.is_multiple_of(512) {
        return Err(Refusal::Truncated { what: "the last sector", end: len.next_multiple_of(512), have: len });
    }
    for sector in SECTORS {
        let Some(header) = head.get(sector as usize..sector as usize + 92).filter(|h| h.starts_with(b"EFI PART"))
        else {
            continue;
        };
        // UEFI 2.10, table 5-5: the address of the backup header, which is the disk's last sector.
        let backup = header[32..40].try_into().map_or(u64::MAX, u64::from_le_bytes);
        let end = backup.saturating_add(1).saturating_mul(sector);
        return if end > len { Err(Refusal::Truncated { what: "the backup GPT", end, have: len }) } else { Ok(()) };
    }
    mbr(&head[446..510], len)
}

/// The four entries of a classic partition table.
fn mbr(table: &[u8], len: u64) -> Result<(), Refusal> {
    let number = |entry: &[u8], at: usize| entry[at..at + 4].try_into().map_or(0, u32::from_le_bytes);
    let mut partitions = 0;
    for entry in table.as_chunks::<16>().0 {
        if entry[0] & 0x7f != 0 {
            // The same signature ends file system boot sectors, which have code here.
            return Err(Refusal::NotAnImage { why: "there is a boot sector but no partition table (MBR or GPT)" });
        }
        let (first, count) = (u64::from(number(entry, 8)), u64::from(number(entry, 12)));
        if entry[4] == 0 || count == 0 {
            continue;
        }
        partitions += 1;
        let end = (first + count) * 512;
        if end > len {
            return Err(Refusal::Truncated { what: "a partition", end, have: len });
        }
    }
    if partitions == 0 { Err(Refusal::NotAnImage { why: "its partition table is empty" }) } else { Ok(()) }
}
