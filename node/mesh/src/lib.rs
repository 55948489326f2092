//! The WireGuard mesh of a node: one encrypted network between the nodes, and the only way for guests to reach the
//! metadata service.
//!
//! [`MeshConfig`] defines the peers and may change at any time; [`PeerStatus`] reports the state of the tunnels;
//! [`PacketLink`] carries the packets between guests and the metadata address. [`Mesh`] has two implementations: the
//! kernel's WireGuard if it is available, otherwise our own data plane with a TUN device and one UDP socket.
//!
//! ```text
//!  guest ─► bridge ─► rules, table 7744 ─► waifu0 ─┬─► peer "n2" ─► UDP ─► n2's waifu0
//!           (host)                                 └─► peer "metadata" ─► PacketLink (in this process)
//! ```
//!
//! This crate handles WireGuard, rules and routes. It must not depend on clusters, VMs or firewalls, opens no port
//! but its own, and never touches a rule, a route or an interface that is not its own.

pub mod config;
pub mod error;
pub mod host;
pub mod kernel;
pub mod key;
pub mod link;
mod packet;
pub mod userspace;

use async_trait::async_trait;

pub use config::{Interface, Kind, METADATA_ADDRESS, MeshConfig, PeerConfig, PeerStatus};
pub use error::MeshError;
pub use kernel::{KernelMesh, kernel_available};
pub use key::{KeyError, PrivateKey, PublicKey};
pub use link::PacketLink;
pub use userspace::UserspaceMesh;

/// A running WireGuard interface.
#[async_trait]
pub trait Mesh: Send + Sync + std::fmt::Debug {
    fn kind(&self) -> Kind;

    /// Applies the key, port and peers of `config`. Peers that remain keep their sessions, even if their endpoint or
    /// networks change. If a peer has roamed, its current endpoint is only overwritten when its *configured* endpoint
    /// changes. After an error the interface is unchanged, or (with the kernel's WireGuard) partly changed; it is always
    /// safe to apply again.
    async fn apply(&self, config: &MeshConfig) -> Result<(), MeshError>;

    /// The status of every peer of the last configuration, in the same order, without the metadata service's own
    /// peer.
    async fn status(&self) -> Result<Vec<PeerStatus>, MeshError>;

    /// Waits until the interface stops working by itself, for example because somebody deleted it, and returns the
    /// reason. To recover, stop this mesh and start another.
    async fn failed(&self) -> MeshError;

    /// Stops the tasks in this process, and waits until they have ended. The interface and the routes through it
    /// remain; [`host::remove`] removes them.
    async fn stop(&self);
}

/// Starts the kernel's WireGuard if it is available, otherwise our own data plane.
pub async fn start(
    interface: &Interface,
    config: &MeshConfig,
) -> Result<(std::sync::Arc<dyn Mesh>, PacketLink), MeshError> {
    if kernel_available().await {
        let (mesh, link) = KernelMesh::start(interface, config).await?;
        Ok((std::sync::Arc::new(mesh), link))
    } else {
        let (mesh, link) = UserspaceMesh::start(interface, config).await?;
        Ok((std::sync::Arc::new(mesh), link))
    }
}
