//! Reads tokens and passwords from files and from standard input, as editors and shells encode them.

use std::path::Path;
use waifud_common::{files, text::decode};

/// Reads a token or a password from a file, or standard input for `-`. Errors name the file.
pub(super) fn read_text(file: &Path) -> Result<String, String> {
    let bytes = files::read_input(file, files::SMALL_MIB).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(decode(&bytes).map_err(|error| format!("{}: {error}", file.display()))?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn byte_order_marks_are_not_part_of_a_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"\xef\xbb\xbfab"[..], b"\xff\xfea\0b\0"] {
            fs::write(file.path(), bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), "ab");
        }
    }

    #[test]
    fn large_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(2 << 20).unwrap();
        assert!(read_text(file.path()).is_err_and(|error| error.contains("limit of 1 MiB")));
    }
}
