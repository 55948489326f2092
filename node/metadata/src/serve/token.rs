//! Session tokens of IMDSv2, without storing them.
//!
//! ```text
//!   base64url( until: seconds since 1970, 8 bytes, big endian | BLAKE3 keyed by a secret, over vm, instance-id, until: 32 bytes )
//! ```
//!
//! A token contains its expiry time, and proves that this service issued it for this VM and instance-id. So creating
//! many tokens costs nothing, and they survive a restart of waifud as long as the caller provides the same secret.
//! They cannot be revoked individually; a new instance-id revokes all tokens of a VM.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use blake3::Hash;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use waifud_cloudinit::Documents;

/// The allowed lifetime of a token, in seconds (EC2 user guide, "Configure the instance metadata service").
pub(super) const TTL: std::ops::RangeInclusive<u32> = 1..=21_600;

/// Separates this key from other keys that are derived from the same secret.
const CONTEXT: &str = "waifud metadata service, IMDSv2 session tokens, version 1";

const MAC: usize = 32;
const UNTIL: usize = 8;

#[derive(Clone)]
pub struct Tokens {
    key: [u8; 32],
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tokens")
    }
}

impl Tokens {
    /// Tokens are valid as long as the secret stays the same. Anyone who knows the secret can create tokens for any
    /// VM of this node, so it should be specific to this node and have 256 bits of randomness.
    pub fn new(secret: &[u8]) -> Self {
        Self { key: blake3::derive_key(CONTEXT, secret) }
    }

    pub(super) fn issue(&self, guest: &Documents, ttl: u32, now: SystemTime) -> String {
        let until = seconds(now + Duration::from_secs(u64::from(ttl)));
        let mut token = [0; UNTIL + MAC];
        token[..UNTIL].copy_from_slice(&until.to_be_bytes());
        token[UNTIL..].copy_from_slice(self.mac(guest, until).as_bytes());
        URL_SAFE_NO_PAD.encode(token)
    }

    /// True if this is a token of this VM that has not expired.
    pub(super) fn holds(&self, token: &[u8], guest: &Documents, now: SystemTime) -> bool {
        let mut bytes = [0; UNTIL + MAC];
        // Decode into a buffer of the right size, so that a longer header is rejected without decoding it.
        if !matches!(URL_SAFE_NO_PAD.decode_slice(token, &mut bytes), Ok(length) if length == bytes.len()) {
            return false;
        }
        let (until, mac) = bytes.split_at(UNTIL);
        let (Ok(until), Ok(mac)) = (<[u8; UNTIL]>::try_from(until), <[u8; MAC]>::try_from(mac)) else { return false };
        let until = u64::from_be_bytes(until);
        // Comparing hashes takes constant time.
        self.mac(guest, until) == Hash::from_bytes(mac) && seconds(now) < until
    }

    fn mac(&self, guest: &Documents, until: u64) -> Hash {
        // The id has a fixed size and the time comes last, so bytes cannot move from one field to the next.
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(guest.vm().as_bytes());
        hasher.update(guest.instance_id().as_str().as_bytes());
        hasher.update(&until.to_be_bytes());
        hasher.finalize()
    }
}

/// Seconds since 1970. An earlier time becomes zero, so it does not extend a token's validity.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
