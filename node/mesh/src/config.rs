//! The configuration and the status of a mesh, as plain values.
//!
//! They are compared and printed freely, so the private key hides itself in `Debug`.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};

use crate::error::MeshError;
use crate::key::{PrivateKey, PublicKey};

/// The address that clouds use for their metadata service.
pub const METADATA_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// The network that the metadata peer answers for: only that address.
pub(crate) fn metadata_network() -> IpNet {
    Ipv4Net::from(METADATA_ADDRESS).into()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Its name, at most 15 bytes; `waifu0` on a node.
    pub name: String,
    /// The largest packet inside the tunnel. WireGuard adds 60 bytes over IPv4 and 80 over IPv6.
    pub mtu: u16,
}

#[derive(Debug, Clone)]
pub struct MeshConfig {
    pub private_key: PrivateKey,
    /// The UDP port, on all addresses.
    pub listen_port: u16,
    /// The peers. If two claim the same network, the later one gets it, as in WireGuard itself.
    pub peers: Vec<PeerConfig>,
}

impl MeshConfig {
    /// Rejects configurations that no implementation can apply.
    pub(crate) fn check(&self) -> Result<(), MeshError> {
        let own = self.private_key.public();
        let mut seen = std::collections::HashSet::new();
        for peer in &self.peers {
            if peer.public_key == own {
                return Err(MeshError::OwnKey(own));
            }
            if !seen.insert(peer.public_key) {
                return Err(MeshError::DuplicatePeer(peer.public_key));
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    pub public_key: PublicKey,
    /// The address where the peer is first contacted; it may change later. `None`: the peer has to open the
    /// connection.
    pub endpoint: Option<SocketAddr>,
    /// The networks behind the peer: packets for them go to it, and it may only send from them.
    pub allowed_ips: Vec<IpNet>,
    /// The interval of keep-alive packets, in seconds. They keep a NAT open, and find a peer again that was
    /// unreachable.
    pub keepalive: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    pub key: PublicKey,
    /// The address where the peer was last seen, or is contacted.
    pub endpoint: Option<SocketAddr>,
    /// The age of the current session keys; `None` if there are none. If they are older than three minutes, the peer
    /// does not respond.
    pub last_handshake: Option<Duration>,
    /// Bytes received since the peer was added.
    pub rx: u64,
    /// Bytes sent since the peer was added.
    pub tx: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Kernel,
    Userspace,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
        })
    }
}
