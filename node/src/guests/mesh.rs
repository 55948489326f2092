//! This node's part of the mesh: starts it, publishes its key and port to the cluster, and keeps its peers in step with the replica.
//!
//! In: the node's own key, generated on this machine; the nodes and peers of the replica. Out: a WireGuard interface with its routes
//! and rules; a [`MeshEnd`] in the node's record; and a [`PacketLink`] for the metadata service, a new one after each restart of the
//! interface.
//!
//! ```text
//!   replica ──(at most once in PAUSE)──> Members ──┬──> Mesh::apply      peers, keys, endpoints
//!   Places ──(nodes that moved)────────────────────┤
//!                                                  └──> host::ensure     rules, routes, sysctls; again every LOOK
//! ```

use crate::cluster::own_record;
use std::{collections::BTreeMap, error::Error, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use waifud_consensus::{Handle, ReadError};
use waifud_control::{further_addresses::holders, ports::Observed};
use waifud_gossip::addresses::ObservedAddresses;
use waifud_mesh::{Interface, Mesh, MeshConfig, MeshError, PacketLink, PrivateKey, host};
use waifud_model::{
    command::Command,
    ids::NodeId,
    mesh::{MeshEnd, MeshKey},
    node::Node,
    vm::Vm,
};
use waifud_net::{Members, OwnNetwork};

/// Minimum time between two reads of the replica. A new node's guests are reachable within this time, and a busy cluster causes few
/// reads.
const PAUSE: Duration = Duration::from_millis(500);
/// How often to check that no rule or route was removed. systemd-networkd removes those of others when it restarts, and
/// without them guests have no metadata.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before failed routes are retried. It is short because the bridge is created at the same time as the mesh. It grows to
/// [`CHECK_INTERVAL`] within a minute while there is no bridge.
const ROUTE_AGAIN: Duration = Duration::from_secs(1);
/// Delay before the interface is started again after a failure.
const AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(crate) struct MeshSettings {
    pub(crate) own: OwnNetwork,
    pub(crate) key: PrivateKey,
    pub(crate) port: u16,
    /// Addresses of the other nodes, as this node observes them.
    pub(crate) observed_addresses: watch::Receiver<Arc<ObservedAddresses>>,
    pub(crate) observed: watch::Receiver<Arc<Observed>>,
}

/// The mesh while it is up, for the doctor.
#[derive(Debug, Clone)]
pub(crate) struct Running {
    pub(crate) mesh: Arc<dyn Mesh>,
    pub(crate) members: Arc<Members>,
}

/// Keeps the mesh up until `stop`. The interface stays afterwards, so that a restart of the daemon interrupts traffic only briefly.
pub(crate) async fn maintain(
    settings: MeshSettings,
    consensus: Handle,
    links: mpsc::Sender<PacketLink>,
    running: watch::Sender<Option<Running>>,
    stop: CancellationToken,
) {
    let publisher = tokio::spawn(publish_end(settings.clone(), consensus.clone()));
    let task = MeshTask { settings, consensus, links, running, started: Instant::now() };
    while !stop.is_cancelled() {
        let Err(error) = stop.run_until_cancelled(task.run()).await.unwrap_or(Ok(())) else { break };
        task.running.send_replace(None);
        tracing::error!(error = &error as &dyn Error, "the mesh is down; restarting it");
        // The loop's condition handles cancellation.
        let _ = stop.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
    }
    publisher.abort();
}

struct MeshTask {
    settings: MeshSettings,
    consensus: Handle,
    links: mpsc::Sender<PacketLink>,
    running: watch::Sender<Option<Running>>,
    started: Instant,
}

/// Why the mesh is not up. The task tries again.
#[derive(Debug, thiserror::Error)]
enum MeshTaskError {
    #[error("the members of the mesh could not be read")]
    Read(#[from] ReadError),
    #[error(transparent)]
    Mesh(#[from] MeshError),
    #[error("the metadata service has stopped")]
    NoService,
}

/// Stops the data plane when it is dropped, for example when the daemon stops.
struct StopOnDrop(Arc<dyn Mesh>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let mesh = Arc::clone(&self.0);
        tokio::spawn(async move { mesh.stop().await });
    }
}

impl MeshTask {
    /// Starts the interface and serves it until it fails.
    async fn run(&self) -> Result<(), MeshTaskError> {
        let own = &self.settings.own;
        let mut setup = self.consensus.setup();
        let mut observed_addresses = self.settings.observed_addresses.clone();
        let mut observed = self.settings.observed.clone();
        let mut recorded = self.read().await?;
        let mut members = Arc::new(self.members(&recorded));
        let mut moved = moved(&observed_addresses.borrow_and_update());
        let interface = Interface { name: own.interface.clone(), mtu: own.mtu };
        let (mesh, link) = waifud_mesh::start(&interface, &self.config(&members, &moved)).await?;
        let mesh = StopOnDrop(mesh);
        tracing::info!(kind = %mesh.0.kind(), interface = own.interface, "the mesh is up");
        self.links.send(link).await.map_err(|_| MeshTaskError::NoService)?;
        let show = |members: &Arc<Members>| {
            self.running.send_replace(Some(Running { mesh: mesh.0.clone(), members: members.clone() }));
        };
        show(&members);
        let (mut check_at, mut read_at) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                error = mesh.0.failed() => return Err(error.into()),
                () = tokio::time::sleep_until(check_at) => check_at = self.route(&members).await,
                changed = setup.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    tokio::time::sleep_until(read_at + PAUSE).await;
                    read_at = Instant::now();
                    setup.borrow_and_update();
                    recorded = self.read().await?;
                }
                Ok(()) = observed.changed(), if !recorded.1.is_empty() => {}
                Ok(()) = observed_addresses.changed() => {
                    let now = self::moved(&observed_addresses.borrow_and_update());
                    if now != moved {
                        moved = now;
                        mesh.0.apply(&self.config(&members, &moved)).await?;
                    }
                }
            }
            let now = self.members(&recorded);
            if now != *members {
                members = Arc::new(now);
                show(&members);
                mesh.0.apply(&self.config(&members, &moved)).await?;
                check_at = self.route(&members).await;
            }
        }
    }

    /// Adds each further address to the node of the VM that has it now.
    fn members(&self, (recorded, vms): &(Members, Vec<Vm>)) -> Members {
        let mut members = recorded.clone();
        for (address, vm) in holders(vms, &self.settings.observed.borrow()) {
            if recorded.nodes.iter().any(|node| node.id == vm.node && !node.subnet.contains(&address)) {
                members.foreign.entry(vm.node).or_default().push(address);
            }
        }
        members
    }

    fn config(&self, members: &Members, moved: &BTreeMap<NodeId, SocketAddr>) -> MeshConfig {
        MeshConfig {
            private_key: self.settings.key.clone(),
            listen_port: self.settings.port,
            peers: members.peers(&self.settings.own, moved),
        }
    }

    /// The members, and the VMs with further addresses.
    async fn read(&self) -> Result<(Members, Vec<Vm>), ReadError> {
        self.consensus
            .read(|view| {
                let members = Members {
                    nodes: view.hosts()?,
                    peers: view.net_peers()?,
                    foreign: view.foreign_addresses()?,
                    ipv6: view.ipv6()?,
                };
                Ok((members, view.vms_with_further_addresses()?))
            })
            .await
    }

    /// Corrects rules and routes, and returns when to check them again. They need the bridge, so without one it only waits.
    async fn route(&self, members: &Members) -> Instant {
        let bridge = self.settings.own.bridge.as_str();
        if nix::net::if_::if_nametoindex(bridge).is_err() {
            tracing::debug!(bridge, "the guests' network does not exist yet, so it has no routes");
            return Instant::now() + (self.started.elapsed() / 12).clamp(ROUTE_AGAIN, CHECK_INTERVAL);
        }
        match host::ensure(&members.routing(&self.settings.own)).await {
            Ok(_) => Instant::now() + CHECK_INTERVAL,
            Err(error) => {
                tracing::warn!(error = &error as &dyn Error, "could not set all mesh routes; trying again");
                Instant::now() + ROUTE_AGAIN
            }
        }
    }
}

/// Nodes whose address differs from their record: the address where they answer, or else the one they connect from.
fn moved(observed_addresses: &ObservedAddresses) -> BTreeMap<NodeId, SocketAddr> {
    let one = |(node, addr): (&NodeId, &Option<SocketAddr>)| {
        Some((*node, addr.or(observed_addresses.seen.get(node).copied())?))
    };
    observed_addresses.moved.iter().filter_map(one).collect()
}

/// Ensures that this node's record contains its mesh key and port.
async fn publish_end(settings: MeshSettings, consensus: Handle) {
    let node = settings.own.node;
    let end = MeshEnd { key: MeshKey(*settings.key.public().as_bytes()), port: settings.port };
    let lacks = |known: &Node| (known.mesh != Some(end)).then_some(Command::SetMeshEnd { node, end });
    match own_record::complete_record(node, &consensus, "mesh", lacks).await {
        Ok(false) => {}
        Ok(true) => tracing::info!(key = %end.key, "this node's mesh key and port are in its record"),
        Err(error) => tracing::error!(
            error = &error as &dyn Error,
            "the cluster refused this node's mesh key and port; other nodes cannot reach its guests"
        ),
    }
}
