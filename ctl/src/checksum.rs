//! Computes the checksums of files on this machine.

use crate::exit::Failure;
use sha2::{Digest as _, Sha256 as Hasher};
use std::{fs::File, io::Read as _, path::Path};
use waifud_model::{checksum::Checksum, digest::Sha256};

/// How much of a file to read at a time.
const CHUNK: usize = 1 << 20;

pub(crate) fn of_file(path: &Path) -> Result<Checksum, Failure> {
    let fault = |source| Failure::File { path: path.display().to_string(), source };
    let mut file = File::open(path).map_err(fault)?;
    let (mut hasher, mut chunk) = (Hasher::new(), vec![0; CHUNK]);
    loop {
        match file.read(&mut chunk).map_err(fault)? {
            0 => return Ok(Checksum::Sha256(Sha256(hasher.finalize().into()))),
            read => hasher.update(chunk.get(..read).unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc").unwrap();
        assert!(of_file(file.path()).unwrap().to_string().starts_with("ba7816bf8f01cfea"));
        assert!(of_file(Path::new("/nonexistent")).is_err());
    }
}
