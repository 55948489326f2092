//! Writes an empty qcow2 file, as `qemu-img create` does, but without its two processes and five syncs.
//!
//! The clusters are the header, the table of reference counts, its only block, and the L1 table. Layout:
//! `docs/interop/qcow2.rst` in QEMU's sources.

use super::work::format_name;
use crate::images::qcow2::{BACKING_NAME_MAX, L1_BYTES_MAX, MAGIC};
use std::{
    fs::File,
    io,
    os::unix::{ffi::OsStrExt as _, fs::FileExt as _},
    path::Path,
};
use waifud_model::template::ImageFormat;

const CLUSTER_BITS: u32 = 16;
pub(super) const CLUSTER: u64 = 1 << CLUSTER_BITS;
const SECTOR: u64 = 512;
const HEADER: u32 = 104;
/// Reference counts have 2 to the power of this many bits.
const COUNT_ORDER: u32 = 4;
/// The header extension that names the format of the backing file.
const BACKING_FORMAT: u32 = 0xe279_2aca;

pub(super) const fn l1_entries(size: u64) -> u64 {
    size.div_ceil(CLUSTER / 8 * CLUSTER)
}

/// The header of a file without another one below it. The table of reference counts begins in the next cluster.
pub(super) fn header(size: u64, table_clusters: u64, l1_cluster: u64) -> Vec<u8> {
    let mut header = vec![0; HEADER as usize];
    let mut put = |at: usize, field: &[u8]| header[at..at + field.len()].copy_from_slice(field);
    put(0, &MAGIC);
    put(4, &3_u32.to_be_bytes()); // the version
    put(20, &CLUSTER_BITS.to_be_bytes());
    put(24, &size.next_multiple_of(SECTOR).to_be_bytes());
    put(36, &(l1_entries(size) as u32).to_be_bytes());
    put(40, &(if size == 0 { 0 } else { l1_cluster * CLUSTER }).to_be_bytes()); // the L1 table
    put(48, &CLUSTER.to_be_bytes()); // the table of reference counts
    put(56, &(table_clusters as u32).to_be_bytes()); // its clusters
    put(96, &COUNT_ORDER.to_be_bytes());
    put(100, &HEADER.to_be_bytes());
    header
}

/// Replaces the content of an existing file, and does not sync it.
pub(super) fn write(path: &Path, below: Option<(&Path, ImageFormat)>, size: u64) -> io::Result<()> {
    let l1_entries = l1_entries(size);
    let backing = below.map_or(&[][..], |(path, _)| path.as_os_str().as_bytes());
    if l1_entries * 8 > L1_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "a qcow2 disk has at most 2 PiB"));
    }
    if backing.len() > BACKING_NAME_MAX as usize {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path of the file below it is too long"));
    }

    let mut extensions = Vec::new();
    if let Some(format) = below.map(|(_, format)| format_name(format).as_bytes()) {
        extensions = [&BACKING_FORMAT.to_be_bytes(), &(format.len() as u32).to_be_bytes(), format].concat();
    }
    // The padding, and eight zeros that end the extensions.
    extensions.resize(extensions.len().next_multiple_of(8) + 8, 0);
    let backing_at = below.map_or(0, |_| u64::from(HEADER) + extensions.len() as u64);

    let mut header = header(size, 1, 3);
    header[8..16].copy_from_slice(&backing_at.to_be_bytes());
    header[16..20].copy_from_slice(&(backing.len() as u32).to_be_bytes());

    let length = 3 * CLUSTER + l1_entries * 8;
    let file = File::options().write(true).truncate(true).open(path)?;
    file.write_all_at(&[&header, &extensions, backing].concat(), 0)?;
    file.write_all_at(&(2 * CLUSTER).to_be_bytes(), CLUSTER)?;
    file.write_all_at(&1_u16.to_be_bytes().repeat(length.div_ceil(CLUSTER) as usize), 2 * CLUSTER)?;
    file.set_len(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::qemu_img;
    use serde_json::Value;

    /// What QEMU says about a file, which it must find without errors or leaks.
    fn described(path: &str) -> [Value; 2] {
        ["info", "check"].map(|command| {
            let mut said: Value = serde_json::from_str(&qemu_img(&[command, "--output=json", path])).unwrap();
            said.as_object_mut().unwrap().retain(|key, _| !["actual-size", "children"].contains(&key.as_str()));
            said
        })
    }

    #[test]
    fn qemu_sees_no_difference_from_its_own_files() {
        let dir = tempfile::tempdir().unwrap();
        let (file, base) = (dir.path().join("disk"), dir.path().join("base ä"));
        let (name, base_name) = (file.to_str().unwrap(), base.to_str().unwrap());
        qemu_img(&["create", "-q", "-f", "qcow2", base_name, "1M"]);
        for size in [0, 1, 512 << 20, (512 << 20) + 512, 4 << 40, (4 << 40) + 1, 1 << 51] {
            for format in [None, Some(ImageFormat::Raw), Some(ImageFormat::Qcow2)] {
                let below = format.map_or(Vec::new(), |format| vec!["-u", "-F", format_name(format), "-b", base_name]);
                qemu_img(&[&["create", "-q", "-f", "qcow2"], &below[..], &[name, &size.to_string()]].concat());
                let theirs = described(name);
                write(&file, format.map(|format| (&*base, format)), size).unwrap();
                assert_eq!(described(name), theirs, "{size} bytes on {format:?}");
            }
        }
    }

    #[test]
    fn what_qemu_could_not_open_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let long = "x".repeat(1024);
        for (below, size) in [(None, (1 << 51) + 1), (None, u64::MAX), (Some((Path::new(&long), ImageFormat::Raw)), 1)]
        {
            assert_eq!(write(file.path(), below, size).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
    }
}
