//! Guesses from its partition table which firmware a disk needs (UEFI specification, chapter 5).

use super::little_endian;
use waifud_model::hardware::Firmware;

/// The types of GPT partitions as they are stored: the EFI system partition, and the one in which GRUB boots from a BIOS.
const EFI_SYSTEM: &[u8] = b"\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b";
const BIOS_BOOT: &[u8] = b"Hah!IdontNeedEFI";
/// The attribute of a GPT partition that a BIOS can boot.
const LEGACY_BOOTABLE: u64 = 1 << 2;
/// The type of an EFI system partition in an MBR.
const MBR_EFI_SYSTEM: u8 = 0xef;
const SECTOR: usize = 512;
const ENTRY: usize = 128;

/// The firmware for a disk that begins with these bytes, and the reason. A disk that boots with both gets a BIOS, which
/// needs no boot entries.
pub fn guess(disk: &[u8]) -> (Firmware, &'static str) {
    let Some(mbr) = disk.get(..SECTOR).filter(|mbr| mbr.ends_with(&[0x55, 0xaa])) else {
        return (Firmware::Bios, "no partition table was found");
    };
    let has_code = mbr[..440].iter().any(|byte| *byte != 0);
    let (has_efi, boots_from_bios) = match disk.get(SECTOR..).filter(|header| header.starts_with(b"EFI PART")) {
        Some(header) => {
            let start = (little_endian(header, 72, 8) as usize).saturating_mul(SECTOR);
            let size = (little_endian(header, 84, 4) as usize).max(ENTRY);
            let table = disk.get(start..).unwrap_or_default();
            let mut entries = table.chunks_exact(size).take(little_endian(header, 80, 4) as usize);
            let is_for_bios =
                |entry: &[u8]| entry.starts_with(BIOS_BOOT) || little_endian(entry, 48, 8) & LEGACY_BOOTABLE != 0;
            (entries.clone().any(|entry| entry.starts_with(EFI_SYSTEM)), has_code && entries.any(is_for_bios))
        }
        None => (mbr[446..510].as_chunks::<16>().0.iter().any(|entry| entry[4] == MBR_EFI_SYSTEM), has_code),
    };
    match (has_efi, boots_from_bios) {
        (true, false) => (Firmware::Uefi, "the disk has an EFI partition, and no boot loader for a BIOS"),
        (true, true) => (Firmware::Bios, "the disk has boot loaders for both"),
        (false, _) => (Firmware::Bios, "the disk has no EFI partition"),
    }
}
