//! Keeps a private key on this machine if the user gives it by mistake, in place of a document, a token or an image.

use crate::exit::Failure;
use std::{fs::File, io::Read as _, path::Path};
use waifud_common::text::decode_lossy;
use waifud_model::cloud_init::ssh_keys::{has_private_key, is_binary_private_key};

/// Files of keys are smaller than this, also with a chain of certificates.
const LARGEST: u64 = 64 << 10;

/// Fails if the bytes are a private key. A document with keys for the guest is none: those are indented in YAML, and may
/// stand anywhere in scripts, JSON and MIME messages.
pub(crate) fn refuse(bytes: &[u8]) -> Result<(), &'static str> {
    // A comment in a key's file may have any encoding.
    let text = decode_lossy(bytes);
    let text = text.trim_start();
    let is_key = |line: &str| !line.starts_with([' ', '\t']) && has_private_key(line);
    if is_binary_private_key(bytes) || is_structured_key(text) || (!is_document(text) && text.lines().any(is_key)) {
        return Err("this is a private key, so it was not sent");
    }
    Ok(())
}

/// Like [`refuse`], for a file of any size. A file that cannot be read cannot be sent either; the upload reports that.
pub(crate) fn refuse_file(path: &Path) -> Result<(), Failure> {
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= LARGEST);
    let mut bytes = Vec::new();
    if is_small && File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)).is_ok() {
        refuse(&bytes).map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))?;
    }
    Ok(())
}

/// An ordinary comment does not begin a document: age writes comments before its keys.
fn is_document(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let beginnings = ["#!", "#cloud-", "## template", "#include", "#part-handler", "#ps1", "rem cmd", "<", "{"];
    beginnings.iter().any(|beginning| text.starts_with(beginning)) || text.contains("mime-version:")
}

/// A JSON Web Key (RFC 7518, section 6), the XML of .NET, or a configuration of WireGuard.
fn is_structured_key(text: &str) -> bool {
    let json = serde_json::from_str::<serde_json::Value>(text);
    json.is_ok_and(|key| (key.get("kty").is_some() && key.get("d").is_some()) || key.get("private_key").is_some())
        || (text.starts_with("<RSAKeyValue>") && text.contains("<D>"))
        || (text.starts_with("[Interface]") && text.contains("PrivateKey"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_refused_in_text_and_binary_formats() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for key in [
            &b"# created: 2026-01-01\n# public key: age1\nAGE-SECRET-KEY-1\n"[..],
            b"PuTTY-User-Key-File-3: ssh-ed25519\r\nComment: Schl\xfcssel\r\n",
            b"  -----BEGIN EC PRIVATE KEY-----\n",
            b"\x30\x82\x04\xa4\x02\x01\x00\x02",
            b"\x30\x82\x09\x11\x02\x01\x03\x30",
            br#"{"kty": "OKP", "d": "AAAA"}"#,
            b"<RSAKeyValue><D>AAAA</D></RSAKeyValue>",
            b"[Interface]\nPrivateKey = AAAA\n",
        ] {
            std::fs::write(file.path(), key).unwrap();
            assert!(refuse_file(file.path()).is_err(), "{}", String::from_utf8_lossy(key));
        }
        assert_eq!(refuse(b"QFI\xfb\0\0\0\x03"), Ok(()));
    }
}
