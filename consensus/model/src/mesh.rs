//! The WireGuard mesh in the replicated state: the public keys of nodes and peers. Private keys never leave the
//! machine that created them.

use crate::{name::PeerName, time::Timestamp};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, net::Ipv4Addr, str::FromStr};

/// A WireGuard public key (Curve25519). Its text is the one that `wg` uses: 44 characters of base64.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MeshKey(pub [u8; 32]);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a WireGuard public key (44 characters of base64, as `wg pubkey` prints it)")]
pub struct MeshKeyError(String);

impl fmt::Display for MeshKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&STANDARD.encode(self.0))
    }
}

impl fmt::Debug for MeshKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MeshKey({self})")
    }
}

impl FromStr for MeshKey {
    type Err = MeshKeyError;

    fn from_str(text: &str) -> Result<Self, MeshKeyError> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| MeshKeyError(text.chars().take(80).collect()))
    }
}

impl Serialize for MeshKey {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.collect_str(self) } else { crate::bytes::serialize(&self.0, s) }
    }
}

impl<'de> Deserialize<'de> for MeshKey {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            String::deserialize(d)?.parse().map_err(D::Error::custom)
        } else {
            crate::bytes::deserialize(d).map(Self)
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshEnd {
    pub key: MeshKey,
    /// The UDP port it listens on, at the node's advertised address.
    pub port: u16,
}

/// A machine outside the cluster that may reach the guests, such as a laptop or a router.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetPeer {
    /// Its name; unique.
    pub name: PeerName,
    /// Its public key; unique among nodes and peers.
    pub key: MeshKey,
    /// Its address in the mesh; unique, from the subnet that is reserved for peers.
    pub ip: Ipv4Addr,
    /// When it was added, in log time.
    pub created_at: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesh_keys_use_wg_format() {
        let key = MeshKey([7; 32]);
        assert_eq!(key.to_string(), "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=");
        assert_eq!(key.to_string().parse(), Ok(key));
        assert_eq!(rmp_serde::from_slice::<MeshKey>(&rmp_serde::to_vec(&key).unwrap()).unwrap(), key);
        for bad in ["", "BwcH", "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBw==", "!"] {
            assert!(bad.parse::<MeshKey>().is_err(), "{bad}");
        }
    }
}
