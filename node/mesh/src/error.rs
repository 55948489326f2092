//! Errors of a mesh.

use std::io;

use crate::host::HostError;
use crate::key::PublicKey;

/// Why a mesh could not be started or changed.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// The configuration names this node as its own peer.
    #[error("peer {0} is this node itself")]
    OwnKey(PublicKey),
    /// The configuration names a peer twice.
    #[error("peer {0} is configured twice")]
    DuplicatePeer(PublicKey),
    /// The UDP port could not be opened.
    #[error("cannot listen on UDP port {port}")]
    Bind {
        /// The configured port.
        port: u16,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// The TUN device could not be created or opened.
    #[error("cannot open the interface {name}")]
    Tun {
        /// The interface's name.
        name: String,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// An interface of that name exists but is neither a TUN device nor WireGuard, so it belongs to another program.
    #[error("the interface {0} already exists and does not belong to waifud")]
    Foreign(String),
    /// The data plane's threads could not be started.
    #[error("cannot start the data plane")]
    Thread(#[source] io::Error),
    /// The data plane has ended.
    #[error("the data plane has stopped: {0}")]
    Stopped(String),
    /// The kernel's WireGuard returned an error.
    #[error("the kernel's WireGuard refused to {what}")]
    Kernel {
        what: &'static str,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// The interface could not be read or changed.
    #[error(transparent)]
    Host(#[from] HostError),
}
