//! Reads the size and the first cluster of a qcow2 file (`docs/interop/qcow2.rst` in QEMU's sources). The node checks
//! all the rest.

use super::{
    Result, big_endian,
    disk::CONVERT,
    span::{BLOCK, Span},
};
use std::io::Read as _;

pub(super) const MAGIC: &[u8] = b"QFI\xfb";

/// The part of the header that all versions have.
const HEADER: u64 = 72;
/// The bits of a table's entry that are an offset in the file.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
const ZEROS: u64 = 1;
/// How a cluster begins that is compressed with zstd instead of deflate.
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// The size that a guest sees. Refuses a file that has only the changes to another one.
pub(super) fn size(file: &Span) -> Result<u64> {
    let header = file.read_at(0, HEADER)?;
    if big_endian(&header, 8, 8) != 0 {
        return Err(file.refuse("the disk depends on a backing file, as a snapshot or a linked clone does", CONVERT));
    }
    Ok(big_endian(&header, 24, 8))
}

/// The first bytes that a guest sees. Empty if they are zeros.
pub(super) fn first_cluster(file: &Span) -> Result<Vec<u8>> {
    let header = file.read_at(0, HEADER)?;
    let cluster_bits = big_endian(&header, 20, 4).clamp(9, 21);
    let wanted = (1 << cluster_bits).min(BLOCK as u64);
    let first_entry =
        |table| if table == 0 { Ok(0) } else { file.read_at(table, 8).map(|entry| big_endian(&entry, 0, 8)) };
    let entry = first_entry(first_entry(big_endian(&header, 40, 8))? & OFFSET)?;
    if entry & COMPRESSED == 0 {
        let at = entry & OFFSET;
        return if at == 0 || entry & ZEROS != 0 { Ok(Vec::new()) } else { file.read_at(at, wanted) };
    }
    // The number of sectors is above the offset.
    let at = entry & ((1 << (70 - cluster_bits)) - 1);
    let rest = file.part(at, file.len.saturating_sub(at))?;
    let mut bytes = Vec::new();
    let read = if rest.has_at(0, ZSTD)? {
        rest.stream()?.take(wanted).read_to_end(&mut bytes)
    } else {
        flate2::read::DeflateDecoder::new(rest).take(wanted).read_to_end(&mut bytes)
    };
    read.map(|_| bytes).map_err(|error| file.damaged(format!("could not unpack its first cluster: {error}")))
}
