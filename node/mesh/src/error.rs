//! Errors of a mesh.

use std::io;

use crate::host::HostError;
use crate::key::PublicKey;

#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    #[error("peer {0} is this node itself")]
    OwnKey(PublicKey),
    #[error("peer {0} is configured twice")]
    DuplicatePeer(PublicKey),
    #[error("cannot listen on UDP port {port}")]
    Bind {
        port: u16,
        #[source]
        source: io::Error,
    },
    #[error("cannot open the interface {name}")]
    Tun {
        name: String,
        #[source]
        source: io::Error,
    },
    /// An interface of that name exists but is neither a TUN device nor WireGuard, so it belongs to another program.
    #[error("the interface {0} already exists and does not belong to waifud")]
    Foreign(String),
    #[error("cannot start the data plane")]
    Thread(#[source] io::Error),
    #[error("the data plane has stopped: {0}")]
    Stopped(String),
    #[error("the kernel's WireGuard refused to {what}")]
    Kernel {
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// The interface could not be read or changed.
    #[error(transparent)]
    Host(#[from] HostError),
}
