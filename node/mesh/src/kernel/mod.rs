//! The [`Mesh`] implementation with the kernel's WireGuard, configured over generic netlink. Only differences between
//! the current and the wanted configuration are sent to the kernel, so sessions survive every change, and restarts of
//! this process.
//!
//! The metadata service's end of its tunnel is in this process, with keys that are generated at each start. The
//! kernel can only exchange UDP packets with it, so that peer is on the loopback interface.

mod plan;
mod service;
mod wire;

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;

use crate::config::{Interface, Kind, MeshConfig, PeerConfig, PeerStatus, metadata_network};
use crate::error::MeshError;
use crate::key::PrivateKey;
use crate::link::{self, PacketLink};
use crate::{Mesh, host};
use service::{HostEnd, Service};
use wire::WireguardNetlink;

/// How often [`Mesh::failed`] checks that the interface still exists: it only disappears if somebody deletes it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the kernel's WireGuard can be used. This is tested by creating an interface, because nothing else shows
/// whether a module can be loaded and the process has the necessary rights.
pub async fn kernel_available() -> bool {
    static PROBES: AtomicU32 = AtomicU32::new(0);
    // At most 15 bytes. The name is specific to this process and call, so that concurrent calls do not collide.
    let number = PROBES.fetch_add(1, Ordering::Relaxed) % 1000;
    let name = format!("wgp{}-{number}", std::process::id() % 10_000_000);
    match host::add_wireguard(&name).await {
        Ok(()) => {
            if let Err(error) = host::delete_link(&name).await {
                tracing::warn!(%name, %error, "could not delete the interface that tested for WireGuard");
            }
            true
        }
        Err(error) => {
            tracing::debug!(%error, "the kernel's WireGuard is not available");
            false
        }
    }
}

#[derive(Debug)]
pub struct KernelMesh {
    name: String,
    service: Service,
    /// The last applied peers. They give the order of the status, and the configured endpoints, which peers may have
    /// left since.
    applied: Mutex<Vec<PeerConfig>>,
}

impl KernelMesh {
    /// Creates the interface if necessary, and applies `config`. Uses the network namespace of the calling thread. Refuses
    /// an interface of another program.
    pub async fn start(interface: &Interface, config: &MeshConfig) -> Result<(Self, PacketLink), MeshError> {
        config.check()?;
        host::clear_other_kind(&interface.name, Kind::Kernel).await?;
        host::add_wireguard(&interface.name).await?;
        let (near, channels) = link::pair();
        let key = PrivateKey::generate().map_err(|error| MeshError::Thread(std::io::Error::other(error)))?;
        let service = Service::start(key, host_end(config), interface.mtu, channels).await?;
        let mesh = Self { name: interface.name.clone(), service, applied: Mutex::default() };
        mesh.apply(config).await?;
        host::bring_up(&interface.name, interface.mtu).await?;
        Ok((mesh, near))
    }
}

fn host_end(config: &MeshConfig) -> HostEnd {
    HostEnd { key: config.private_key.public(), address: SocketAddr::from((Ipv4Addr::LOCALHOST, config.listen_port)) }
}

#[async_trait]
impl Mesh for KernelMesh {
    fn kind(&self) -> Kind {
        Kind::Kernel
    }

    async fn apply(&self, config: &MeshConfig) -> Result<(), MeshError> {
        config.check()?;
        let before = self.applied.lock().clone();
        let mut wire = WireguardNetlink::open()?;
        let device = wire.device(&self.name).await?;
        let mut wanted = config.peers.clone();
        // This peer comes last: the kernel gives a network to the last peer that claims it, so no other peer can get
        // the metadata address.
        wanted.push(PeerConfig {
            public_key: self.service.key(),
            endpoint: Some(self.service.address()),
            allowed_ips: vec![metadata_network()],
            keepalive: None,
        });
        if !device.is_identity(config) {
            wire.set_identity(&self.name, config).await?;
        }
        wire.change(&self.name, &plan::plan(&wanted, &device.peers, &before)).await?;
        self.service.host_is(host_end(config));
        *self.applied.lock() = config.peers.clone();
        Ok(())
    }

    async fn status(&self) -> Result<Vec<PeerStatus>, MeshError> {
        let device = WireguardNetlink::open()?.device(&self.name).await?;
        let mut seen: HashMap<_, _> = device.peers.into_iter().map(|peer| (peer.config.public_key, peer)).collect();
        let applied = self.applied.lock();
        Ok(applied.iter().filter_map(|peer| seen.remove(&peer.public_key)).map(|peer| peer.status()).collect())
    }

    async fn failed(&self) -> MeshError {
        loop {
            tokio::select! {
                () = self.service.stopped() => return MeshError::Stopped("the metadata peer has ended".to_owned()),
                () = tokio::time::sleep(CHECK_INTERVAL) => {
                    if let Err(error) = self.status().await {
                        return error;
                    }
                }
            }
        }
    }

    async fn stop(&self) {
        self.service.stop();
        self.service.stopped().await;
    }
}
