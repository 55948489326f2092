//! The seed disk for a VM with a network-config: an ISO 9660 image with NoCloud's documents as files, and the
//! volume label `cidata`.
//!
//! The disk contains *all* documents, and its VM must not have a seed address in its SMBIOS serial. cloud-init
//! applies a network-config before the network is up only if it finds it in the stage `init-local`. In that stage it
//! ignores the disk if there is an HTTP seed address, either in the serial or in the disk's `meta-data` (22.4
//! `cloudinit/sources/DataSourceNoCloud.py`: `supported_seed_starts`). It would read the disk again in the network
//! stage, when the network is already configured by DHCP. Since 24.3, the network-config from HTTP would even replace
//! that of the disk.
//!
//! The size of the image is a multiple of [`SIZE`], nearly always one, so that the node can overwrite it in place
//! while the guest runs: QEMU does not notice if the file grows or is replaced. The guest reads the new contents at
//! its next boot.
//!
//! ```text
//! sector 16 volume ─ 17 end of volumes ─ 18, 19 path tables ─ 20 the one folder ─ 21… files, each from a new sector
//! ```
//! The layout follows ECMA-119; IEEE P1282 (Rock Ridge) provides lower-case names with a `-`, which ISO 9660 does not
//! allow.

use crate::Documents;

/// The size of an image is a multiple of this. One is several times the size of the largest documents (64 KiB of each
/// kind, or twice 64 KiB in base64 if a default is merged in).
pub const SIZE: usize = 1 << 20;

/// The volume label, by which cloud-init finds the disk.
pub const LABEL: &str = "cidata";

const SECTOR: usize = 2048;

/// ECMA-119 6.2.1: the first sectors are reserved for the system.
const VOLUME: usize = 16;
const VOLUMES_END: usize = 17;
const PATHS_LITTLE: usize = 18;
const PATHS_BIG: usize = 19;
const FOLDER: usize = 20;
const FILES: usize = 21;

/// Always 1970, so that the same documents give the same image.
const RECORDING_DATE: [u8; 7] = [70, 1, 1, 0, 0, 0, 0];

/// File modes as in `stat`: a folder and files that only root can read, because they contain secrets.
const FOLDER_MODE: u32 = 0o040_500;
const FILE_MODE: u32 = 0o100_400;

/// Names in Linux and in ISO 9660, sorted as ISO 9660 requires. The first two are required.
const NAMES: [(&str, &str); 4] = [
    ("meta-data", "META_DATA.;1"),
    ("network-config", "NETWORK_CONFIG.;1"),
    ("user-data", "USER_DATA.;1"),
    ("vendor-data", "VENDOR_DATA.;1"),
];

/// cloud-init only accepts a disk as a seed if it has these files, even if they are empty.
const REQUIRED: [&str; 2] = ["meta-data", "user-data"];

/// Creates the image. The same documents give the same bytes.
pub fn image(documents: &Documents) -> Vec<u8> {
    let found = NAMES.iter().filter_map(|&(name, iso)| Some((name, iso, &**documents.nocloud(name)?.bytes())));
    with_files(LABEL, found.filter(|(name, _, bytes)| !bytes.is_empty() || REQUIRED.contains(name)))
}

/// The CD on which Windows Setup finds its answer file.
pub fn answers(file: &[u8]) -> Vec<u8> {
    with_files("ANSWERS", [("autounattend.xml", "AUTOUNATTEND.XML;1", file)])
}

fn with_files<'a>(label: &str, files: impl IntoIterator<Item = (&'a str, &'a str, &'a [u8])>) -> Vec<u8> {
    let mut image = vec![0; FILES * SECTOR];
    let mut folder = folder_records();
    for (name, iso, bytes) in files {
        let at = image.len() / SECTOR;
        let rock_ridge = [posix(FILE_MODE, 1), rock_ridge_name(name)].concat();
        folder.extend(record(iso.as_bytes(), at, bytes.len(), false, &rock_ridge));
        image.extend_from_slice(bytes);
        image.resize(image.len().next_multiple_of(SECTOR), 0);
    }
    // Four records of some hundred bytes are far smaller than a sector.
    put(&mut image, FOLDER, &folder);
    put(&mut image, PATHS_LITTLE, &path_table(u32::to_le_bytes, u16::to_le_bytes));
    put(&mut image, PATHS_BIG, &path_table(u32::to_be_bytes, u16::to_be_bytes));
    put(&mut image, VOLUMES_END, b"\xffCD001\x01");
    image.resize(image.len().next_multiple_of(SIZE), 0);
    let volume = volume(label, image.len() / SECTOR);
    put(&mut image, VOLUME, &volume);
    image
}

fn put(image: &mut [u8], sector: usize, bytes: &[u8]) {
    if let Some(room) = image.get_mut(sector * SECTOR..).and_then(|rest| rest.get_mut(..bytes.len())) {
        room.copy_from_slice(bytes);
    }
}

/// The primary volume descriptor (ECMA-119 8.4).
fn volume(label: &str, sectors: usize) -> Vec<u8> {
    let mut out = b"\x01CD001\x01\0".to_vec();
    let text = |out: &mut Vec<u8>, text: &str, len: usize| out.extend(format!("{text:len$}").bytes());
    text(&mut out, "", 32);
    text(&mut out, label, 32);
    out.extend([0; 8]);
    out.extend(both32(sectors));
    out.extend([0; 32]);
    // The volume set has one volume, which is the first.
    out.extend(both16(1));
    out.extend(both16(1));
    out.extend(both16(SECTOR));
    out.extend(both32(path_table(u32::to_le_bytes, u16::to_le_bytes).len()));
    // The locations of the path tables; there are no second copies.
    out.extend(number32(PATHS_LITTLE).to_le_bytes());
    out.extend([0; 4]);
    out.extend(number32(PATHS_BIG).to_be_bytes());
    out.extend([0; 4]);
    out.extend(record(&[0], FOLDER, SECTOR, true, &[]));
    // Empty names of the volume set, publisher, preparer and application, and of the copyright, abstract and
    // bibliography files.
    text(&mut out, "", 4 * 128 + 3 * 37);
    // Four dates that are not set: zeros as digits, and UTC.
    for _ in 0..4 {
        out.extend(b"0000000000000000\0");
    }
    out.push(1);
    out
}

/// The folder's records for itself and for its parent, which is the folder itself, and the announcement of Rock
/// Ridge.
fn folder_records() -> Vec<u8> {
    // SUSP 5.3 and 5.5: extensions are used, and which one. The description may be empty.
    let sharing = b"SP\x07\x01\xbe\xef\0";
    let extension = b"ER\x12\x01\x0a\0\0\x01RRIP_1991A";
    let itself = [sharing.as_slice(), &posix(FOLDER_MODE, 2), extension].concat();
    let mut out = record(&[0], FOLDER, SECTOR, true, &itself);
    out.extend(record(&[1], FOLDER, SECTOR, true, &posix(FOLDER_MODE, 2)));
    out
}

/// One record of a folder (ECMA-119 9.1).
fn record(name: &[u8], sector: usize, len: usize, folder: bool, rock_ridge: &[u8]) -> Vec<u8> {
    let mut out = vec![0, 0];
    out.extend(both32(sector));
    out.extend(both32(len));
    out.extend(RECORDING_DATE);
    out.extend([u8::from(folder) << 1, 0, 0]);
    out.extend(both16(1));
    out.push(byte(name.len()));
    out.extend(name);
    pad(&mut out);
    out.extend(rock_ridge);
    pad(&mut out);
    out[0] = byte(out.len());
    out
}

/// Records, and the fields in them, begin at even offsets.
fn pad(out: &mut Vec<u8>) {
    if !out.len().is_multiple_of(2) {
        out.push(0);
    }
}

/// Rock Ridge's mode, links, user and group (P1282 4.1.1, in the form of version 1.10).
fn posix(mode: u32, links: usize) -> Vec<u8> {
    let mut out = b"PX\x24\x01".to_vec();
    out.extend(mode.to_le_bytes());
    out.extend(mode.to_be_bytes());
    out.extend(both32(links));
    out.extend(both32(0));
    out.extend(both32(0));
    out
}

/// Rock Ridge's name (P1282 4.1.4).
fn rock_ridge_name(name: &str) -> Vec<u8> {
    let mut out = b"NM".to_vec();
    out.extend([byte(5 + name.len()), 1, 0]);
    out.extend(name.bytes());
    out
}

/// The only entry of the path table: the root, which is its own parent (ECMA-119 9.4).
fn path_table(long: fn(u32) -> [u8; 4], short: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let mut out = vec![1, 0];
    out.extend(long(number32(FOLDER)));
    out.extend(short(1));
    out.extend([0, 0]);
    out
}

/// A number in both byte orders, as ISO 9660 requires.
fn both32(n: usize) -> Vec<u8> {
    [number32(n).to_le_bytes(), number32(n).to_be_bytes()].concat()
}

/// The same with 16 bits; only used with constants below 2^16.
fn both16(n: usize) -> Vec<u8> {
    let n = n as u16;
    [n.to_le_bytes(), n.to_be_bytes()].concat()
}

/// Sizes and positions in an image of a few megabytes.
const fn number32(n: usize) -> u32 {
    n as u32
}

/// Lengths of names and records, all below 256.
const fn byte(n: usize) -> u8 {
    n as u8
}

#[cfg(test)]
mod tests;
