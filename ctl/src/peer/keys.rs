//! WireGuard key pairs (Curve25519, RFC 7748), created on this machine.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rand::{TryRng as _, rngs::SysRng};
use std::fmt;
use waifud_model::mesh::MeshKey;
use x25519_dalek::{PublicKey, StaticSecret};

/// A private key. Its text may only be written to the WireGuard configuration.
pub(crate) struct PrivateKey(StaticSecret);

impl PrivateKey {
    /// Creates a key with the kernel's random number generator.
    pub(crate) fn random() -> Result<Self, rand::rngs::SysError> {
        let mut bytes = [0; 32];
        SysRng.try_fill_bytes(&mut bytes)?;
        Ok(Self::of(bytes))
    }

    /// The private key in a configuration file; none if there is no valid one.
    pub(crate) fn in_config(text: &str) -> Option<Self> {
        let value = text.lines().find_map(|line| {
            let (name, value) = line.split_once('=')?;
            name.trim().eq_ignore_ascii_case("PrivateKey").then_some(value)
        })?;
        let value = value.split('#').next()?.trim();
        Some(Self::of(STANDARD.decode(value).ok()?.try_into().ok()?))
    }

    fn of(mut bytes: [u8; 32]) -> Self {
        // RFC 7748, section 5. Every use of the key does this anyway; doing it here gives the same text as `wg genkey`.
        bytes[0] &= 0b1111_1000;
        bytes[31] = bytes[31] & 0b0111_1111 | 0b0100_0000;
        Self(StaticSecret::from(bytes))
    }

    pub(crate) fn public(&self) -> MeshKey {
        MeshKey(PublicKey::from(&self.0).to_bytes())
    }

    pub(super) fn secret(&self) -> String {
        STANDARD.encode(self.0.as_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(of {})", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_key_matches_wg_pubkey() {
        // A pair as `wg genkey` and `wg pubkey` print it.
        let private = "AMO7blwQCGpGcNVkoPZeTwc/tavhTzen7uJoZmtaAns=";
        let public = "Q90puoT1A0zu1Zt3uZtfJMomvil8sHOAxxGau3pgkW8=";
        let key = PrivateKey::of(STANDARD.decode(private).unwrap().try_into().unwrap());
        assert_eq!((key.secret().as_str(), key.public().to_string().as_str()), (private, public));
        assert!(!format!("{key:?}").contains(&key.secret()));
    }

    #[test]
    fn private_key_is_found_in_a_configuration() {
        let key = PrivateKey::random().unwrap();
        for line in [format!("PrivateKey = {}", key.secret()), format!(" privatekey={} # mine", key.secret())] {
            let found = PrivateKey::in_config(&format!("[Interface]\nMTU = 1420\n{line}\n[Peer]\n")).unwrap();
            assert_eq!(found.public(), key.public());
        }
        for none in ["", "# PrivateKey = ...", "PrivateKey = ...", "PrivateKey = AMO7blwQ"] {
            assert!(PrivateKey::in_config(none).is_none(), "{none}");
        }
    }

    #[test]
    fn random_keys_differ() {
        assert_ne!(PrivateKey::random().unwrap().public(), PrivateKey::random().unwrap().public());
    }
}
