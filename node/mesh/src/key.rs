//! WireGuard keys in the format of `wg`, and the file with a node's own key.
//!
//! A private key must never appear in a log or an error: its `Debug` hides it, it has no `Display`, and it is wiped
//! when dropped.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use boringtun::x25519;
use waifud_common::files;

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("a WireGuard key is 32 bytes in base64, 44 characters")]
    Malformed,
    /// The file's permissions allow others to read the key, so it is no longer secret.
    #[error("{0} can be read by others (mode {1:03o}); remove it, and a new key will be created")]
    Readable(PathBuf, u32),
    #[error("{0} is damaged; delete it, and a new key will be created. Laptops then need their files updated")]
    Damaged(PathBuf),
    #[error("could not read or create the key file {path}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not get random bytes from the system: {0}")]
    Random(String),
}

/// A private key. It is wiped from memory when dropped.
#[derive(Clone)]
pub struct PrivateKey(x25519::StaticSecret);

impl PrivateKey {
    /// Generates a new key with the kernel's random number generator.
    pub fn generate() -> Result<Self, KeyError> {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes).map_err(|error| KeyError::Random(error.to_string()))?;
        // Clamp the key like `wg genkey`, so that its text is the same in both (RFC 7748, section 5).
        bytes[0] &= 248;
        bytes[31] = (bytes[31] & 127) | 64;
        Ok(Self::from_bytes(bytes))
    }

    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(x25519::StaticSecret::from(bytes))
    }

    /// Reads the key from the file. If there is none, creates the file with a new key, readable only by its owner,
    /// and its directory. Refuses a file that others can read.
    pub fn load_or_make(path: &Path) -> Result<Self, KeyError> {
        let failed = |source| KeyError::File { path: path.to_owned(), source };
        if let Some(file) = files::if_exists(File::open(path)).map_err(failed)? {
            return Self::load(path, file);
        }
        let key = Self::generate()?;
        key.save(path).map_err(failed)?;
        Ok(key)
    }

    fn load(path: &Path, mut file: File) -> Result<Self, KeyError> {
        let failed = |source| KeyError::File { path: path.to_owned(), source };
        let mode = file.metadata().map_err(failed)?.mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(KeyError::Readable(path.to_owned(), mode));
        }
        let mut text = Vec::new();
        file.read_to_end(&mut text).map_err(failed)?;
        String::from_utf8_lossy(&text).trim().parse().map_err(|_| KeyError::Damaged(path.to_owned()))
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
            files::private_dir(directory)?;
        }
        files::replace(path, format!("{}\n", self.to_base64()).as_bytes())
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.0).to_bytes())
    }

    /// The text form, like the output of `wg genkey`: for the configuration of a laptop, never for a log.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(self.0.to_bytes())
    }

    /// The raw bytes, for the kernel.
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    pub(crate) fn secret(&self) -> x25519::StaticSecret {
        self.0.clone()
    }
}

impl PartialEq for PrivateKey {
    fn eq(&self, other: &Self) -> bool {
        // The public keys are equal exactly if the private ones are, and comparing them leaks nothing.
        self.public() == other.public()
    }
}

impl Eq for PrivateKey {}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PrivateKey(of {})", self.public())
    }
}

impl FromStr for PrivateKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        decode(text).map(Self::from_bytes)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PublicKey([u8; 32]);

impl PublicKey {
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    pub(crate) fn point(&self) -> x25519::PublicKey {
        x25519::PublicKey::from(self.0)
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl std::fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        decode(text).map(Self)
    }
}

fn decode(text: &str) -> Result<[u8; 32], KeyError> {
    STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok()).ok_or(KeyError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    // RFC 7748, section 6.1: Alice's key pair.
    const ALICE: [u8; 32] = [
        0x77, 0x07, 0x6d, 0x0a, 0x73, 0x18, 0xa5, 0x7d, 0x3c, 0x16, 0xc1, 0x72, 0x51, 0xb2, 0x66, 0x45, 0xdf, 0x4c,
        0x2f, 0x87, 0xeb, 0xc0, 0x99, 0x2a, 0xb1, 0x77, 0xfb, 0xa5, 0x1d, 0xb9, 0x2c, 0x2a,
    ];

    #[test]
    fn public_key_matches_the_rfc() {
        let key = PrivateKey::from_bytes(ALICE);
        assert_eq!(key.public().to_string(), "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
    }

    #[test]
    fn private_key_is_never_printed() {
        let key = PrivateKey::from_bytes(ALICE);
        assert!(!format!("{key:?}").contains(&key.to_base64()));
        assert!(format!("{key:?}").contains(&key.public().to_string()));
    }

    #[test]
    fn key_file_is_created_once_and_reused() {
        let room = tempfile::tempdir().unwrap();
        let path = room.path().join("mesh/key");
        let made = PrivateKey::load_or_make(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(PrivateKey::load_or_make(&path).unwrap(), made);
    }

    #[test]
    fn key_readable_by_others_is_rejected() {
        let room = tempfile::tempdir().unwrap();
        let path = room.path().join("key");
        PrivateKey::load_or_make(&path).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(PrivateKey::load_or_make(&path), Err(KeyError::Readable(_, 0o640))));
    }

    #[test]
    fn invalid_key_file_is_not_overwritten() {
        let room = tempfile::tempdir().unwrap();
        let path = room.path().join("key");
        std::fs::write(&path, "not a key").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        assert!(matches!(PrivateKey::load_or_make(&path), Err(KeyError::Damaged(_))));
        assert_eq!(std::fs::read(&path).unwrap(), b"not a key");
    }

    proptest! {
        #[test]
        fn keys_round_trip_through_text(bytes in any::<[u8; 32]>()) {
            let public = PublicKey::from_bytes(bytes);
            prop_assert_eq!(public.to_string().parse::<PublicKey>().unwrap(), public);
            prop_assert_eq!(PrivateKey::from_bytes(bytes).to_base64().parse::<PrivateKey>().unwrap(), PrivateKey::from_bytes(bytes));
        }

        #[test]
        fn text_of_wrong_length_is_rejected(text in "[A-Za-z0-9+/=]{0,50}") {
            if text.len() != 44 {
                prop_assert!(text.parse::<PublicKey>().is_err());
            }
        }
    }
}
