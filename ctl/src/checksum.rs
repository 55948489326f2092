//! SHA-256 checksums: in the forms in which they are published, and of files on this machine.

use crate::exit::Failure;
use sha2::{Digest as _, Sha256 as Hasher};
use std::{fs::File, io::Read as _, path::Path};
use waifud_model::digest::{DigestError, Sha256};

/// How much of a file to read at a time.
const CHUNK: usize = 1 << 20;

/// Reads a checksum, or a line of a checksum file.
///
/// ```text
///   9f3c…                    the digits alone, in upper or lower case
///   sha256:9f3c…             with the name of the algorithm
///   9f3c… *debian-12.qcow2   from SHA256SUMS
///   SHA256 (f.qcow2) = 9f3c… from a CHECKSUM file of Fedora, or from openssl
/// ```
pub(crate) fn sha256(text: &str) -> Result<Sha256, String> {
    let text = text.trim();
    if text.contains('\n') {
        return Err("there are several lines; give only the one for this image".to_owned());
    }
    let (algorithm, sum) = match (text.split_once('('), text.rsplit_once('=')) {
        (Some((algorithm, _)), Some((_, sum))) => (algorithm, sum),
        // In a line of SHA256SUMS, only the file's name may have a colon.
        _ => text.split_once(':').filter(|(algorithm, _)| !algorithm.contains(' ')).unwrap_or(("", text)),
    };
    // sha256sum begins a line with `\` if it had to escape the file's name.
    let sum = sum.trim_start_matches('\\').split_whitespace().next().unwrap_or_default();
    let algorithm = algorithm.trim().to_lowercase().replace('-', "");
    let is_hex = sum.bytes().all(|byte| byte.is_ascii_hexdigit());
    let other = match (algorithm.as_str(), sum.len()) {
        ("" | "sha256" | "sha2256", 128) if is_hex => "a SHA-512",
        ("" | "sha256" | "sha2256", 40) if is_hex => "a SHA-1",
        ("" | "sha256" | "sha2256", 32) if is_hex => "an MD5",
        ("" | "sha256" | "sha2256", _) => return sum.parse().map_err(|error: DigestError| error.to_string()),
        (other, _) => other,
    };
    Err(format!("this is {other}, but the SHA-256 is needed: 64 hex digits, as sha256sum prints them"))
}

/// The checksum of a file.
pub(crate) fn of_file(path: &Path) -> Result<Sha256, Failure> {
    let fault = |source| Failure::File { path: path.display().to_string(), source };
    let mut file = File::open(path).map_err(fault)?;
    let (mut hasher, mut chunk) = (Hasher::new(), vec![0; CHUNK]);
    loop {
        match file.read(&mut chunk).map_err(fault)? {
            0 => return Ok(Sha256(hasher.finalize().into())),
            read => hasher.update(chunk.get(..read).unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_forms_are_accepted() {
        let sum = "9F3c21ab".repeat(8);
        for text in [
            sum.clone(),
            format!("  {sum}\r\n"),
            format!("sha256:{sum}"),
            format!("SHA-256: {sum}"),
            format!("{sum} *disk.qcow2"),
            format!("{sum}  a:b.qcow2"),
            format!("\\{sum}  a\\\\b.qcow2"),
            format!("SHA256 (Fedora-Cloud-42 (x86).qcow2) = {sum}"),
            format!("SHA2-256(disk.qcow2)= {sum}"),
        ] {
            assert_eq!(sha256(&text).map(|sum| sum.to_string()), Ok(sum.to_lowercase()), "{text}");
        }
    }

    #[test]
    fn other_checksums_are_named() {
        for (text, why) in [
            ("0".repeat(128), "this is a SHA-512, but"),
            (format!("SHA512 (disk.qcow2) = {}", "0".repeat(128)), "this is sha512, but"),
            ("0".repeat(32), "this is an MD5, but"),
            ("0".repeat(63), "is not a SHA-256 digest"),
            (format!("{0}  a\n{0}  b", "0".repeat(64)), "several lines"),
            (String::new(), "is not a SHA-256 digest"),
        ] {
            let refused = sha256(&text).unwrap_err();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn checksum_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc").unwrap();
        assert!(of_file(file.path()).unwrap().to_string().starts_with("ba7816bf8f01cfea"));
        assert!(of_file(Path::new("/nonexistent")).is_err());
    }
}
