//! Reads which firmware a CD starts with (El Torito 1.0, section 2).

use std::{fs::File, io, os::unix::fs::FileExt as _};

const SECTOR: u64 = 2048;
const BOOT_RECORD: &[u8] = b"\0CD001\x01EL TORITO SPECIFICATION";

/// Whether its only boot image is for a BIOS. UEFI also tries further images that are marked wrongly.
pub(super) fn needs_bios(image: &File) -> io::Result<bool> {
    let mut record = [0; 0x4b];
    image.read_exact_at(&mut record, 17 * SECTOR)?;
    if !record.starts_with(BOOT_RECORD) {
        return Ok(false);
    }
    let [.., a, b, c, d] = record;
    let mut catalog = [0; 65];
    image.read_exact_at(&mut catalog, u64::from(u32::from_le_bytes([a, b, c, d])) * SECTOR)?;
    // The first entry has the platform, the second the image, and the third would begin another section.
    Ok(matches!(catalog, [1, 0, .., 0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_image_for_a_bios_counts() {
        let image = tempfile::tempfile().unwrap();
        image.set_len(20 * SECTOR).unwrap();
        assert!(!needs_bios(&image).unwrap());
        image.write_all_at(BOOT_RECORD, 17 * SECTOR).unwrap();
        image.write_all_at(&[19], 17 * SECTOR + 0x47).unwrap();
        for (platform, section, expected) in [(0, 0, true), (0xef, 0, false), (0, 0x91, false)] {
            image.write_all_at(&[1, platform], 19 * SECTOR).unwrap();
            image.write_all_at(&[section], 19 * SECTOR + 64).unwrap();
            assert_eq!(needs_bios(&image).unwrap(), expected);
        }
    }
}
