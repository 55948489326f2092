//! Reads tokens and passwords from files and from standard input, as editors and shells encode them.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};
use waifud_common::text::decode;

/// Reads a file, or standard input for `-`. Errors name the file.
pub(super) fn read_text(file: &Path) -> Result<String, String> {
    let bytes = if file == Path::new("-") {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(file)
    };
    let bytes = bytes.map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(decode(&bytes).map_err(|error| format!("{}: {error}", file.display()))?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_are_not_part_of_a_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"\xef\xbb\xbfab"[..], b"\xff\xfea\0b\0"] {
            fs::write(file.path(), bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), "ab");
        }
    }
}
