//! The services for guests besides CPU, memory and disk: the mesh, metadata and names; and the registration of guests' names and subnet
//! with the host. The services are independent: one that fails logs an error and is retried while the others keep working.
//!
//! ```text
//!   guest ──> bridge ──> waifu0 ──> mesh ──(PacketLink)──> userspace TCP ──> metadata ──> ReplicaGuests
//!   guest ──> dnsmasq ──> names ──> Replica
//! ```

use crate::{
    cluster::{connections::Connections, membership::MemberState},
    config::Config,
    doctor::NodeDoctor,
    guests::{
        cache::{self, OpenCacheError},
        documents::ReplicaGuests,
        host_registration::HostRegistration,
        ipv6::Reported,
        mesh::{self, MeshSettings},
        mesh_probe::MeshProbe,
    },
    host::layout::Layout,
};
use std::{
    net::{SocketAddr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use waifud_consensus::{Handle, Liveness};
use waifud_gossip::peers::Peers;
use waifud_hypervisor::Hypervisor;
use waifud_mesh::{KeyError, PacketLink, PrivateKey};
use waifud_metadata::{
    cache::Cache,
    serve::{self, GUEST_RATE, Service, Tokens},
    stack::{Limits, Stack},
};
use waifud_model::{node::Node, state::ClusterInfo};
use waifud_net::{
    MESH, METADATA, OwnNetwork, TAILSCALE_SOCKET, Tailscale,
    names::{NameServer, Replica, Zone},
};
use waifud_tasks::Periodic;
use waifud_vms::reconcile::Reconciler;

/// Delay before a port that was in use is tried again.
const AGAIN: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum GuestServicesError {
    #[error("could not load or create this node's mesh key")]
    Key(#[from] KeyError),
    #[error("the shared cache cannot be used with its present configuration")]
    Cache(#[from] OpenCacheError),
}

pub(super) struct Dependencies<'a> {
    pub(super) config: &'a Config,
    pub(super) layout: &'a Layout,
    pub(super) cluster: &'a ClusterInfo,
    pub(super) record: &'a Node,
    pub(super) consensus: &'a Handle,
    pub(super) liveness: watch::Receiver<Liveness>,
    pub(super) peers: &'a Peers,
    pub(super) doctor: &'a NodeDoctor,
    pub(super) hypervisor: Arc<dyn Hypervisor>,
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) notes: Arc<waifud_vms::ahead::Notes>,
    pub(super) member_state: watch::Receiver<MemberState>,
    pub(super) observed: watch::Receiver<Arc<waifud_control::ports::Observed>>,
    pub(super) periodic: &'a Periodic,
}

/// Starts all services, which end with `stop`. Returns the shared cache, if one is configured. A failure (the mesh's key, the
/// cache's settings) needs a person to fix it.
pub(super) fn start(
    dependencies: Dependencies<'_>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
) -> Result<Option<Arc<Cache>>, GuestServicesError> {
    let Dependencies {
        config,
        layout,
        cluster,
        record,
        consensus,
        liveness,
        peers,
        doctor,
        hypervisor,
        reconciler,
        notes,
        member_state,
        observed,
        periodic,
    } = dependencies;
    let key = PrivateKey::load_or_make(&layout.cluster().mesh_key())?;
    let cache = cache::open(&config.cache, cluster)?;
    let mtu = config.network.mtu;
    if let Some(cache) = cache.clone() {
        let expire = config.cache.expire;
        let fill = cache::fill(cache, record.id, mtu, expire, consensus.clone(), periodic.clone());
        tracker.spawn(stop.clone().run_until_cancelled_owned(fill));
    }

    let guests = ReplicaGuests::new(record.id, mtu, consensus.clone(), hypervisor, reconciler, notes, cache.clone());
    // Tokens are only valid on this node, so they can be derived from its mesh key.
    let service = Service::new(Arc::new(guests), Tokens::new(&key.to_bytes()), GUEST_RATE);
    // The mesh creates a new link only after the last one has ended.
    let (links, received) = mpsc::channel(1);
    tracker.spawn(serve_metadata(received, service, stop.clone()));

    let own = OwnNetwork {
        node: record.id,
        interface: MESH.to_owned(),
        bridge: config.network.bridge.clone(),
        mtu,
        cluster: cluster.cidr,
        subnet: record.subnet,
    };
    let settings = MeshSettings {
        own: own.clone(),
        key,
        port: config.network.mesh_port,
        observed_addresses: peers.observed_addresses(),
        observed: observed.clone(),
    };
    let (running, shown) = watch::channel(None);
    doctor.add_probe(Arc::new(Connections(peers.clone())));
    doctor.add_probe(Arc::new(MeshProbe::new(own.clone(), shown, liveness)));
    tracker.spawn(mesh::maintain(settings, consensus.clone(), links, running, stop.clone()));
    // Guests with `outside: none` ask the second one, because dnsmasq would pass their queries on.
    let names = config.network.names_listen;
    for address in [names, SocketAddr::new(waifud_model::network::gateway(record.subnet).into(), names.port())] {
        let replica = Replica::new(consensus.clone()).with_ipv6(Reported(observed.clone()));
        tracker.spawn(serve_names(address, Zone::new(cluster.cidr), replica, stop.clone()));
    }
    let host_registration = HostRegistration {
        own,
        tailscale: config.network.tailscale.then(|| Tailscale::new(TAILSCALE_SOCKET)),
        consensus: consensus.clone(),
    };
    tracker.spawn(host_registration.maintain(member_state, stop.clone()));
    Ok(cache)
}

/// Serves one link after another, each until it ends.
async fn serve_metadata(mut links: mpsc::Receiver<PacketLink>, service: Service, stop: CancellationToken) {
    let router = serve::router(service);
    while let Some(Some(link)) = stop.run_until_cancelled(links.recv()).await {
        let listener = Stack::start(link.rx, link.tx, SocketAddrV4::new(METADATA, 80), Limits::default());
        serve::run(listener, router.clone(), stop.clone()).await;
    }
}

async fn serve_names(address: SocketAddr, zone: Zone, replica: Replica, stop: CancellationToken) {
    let replica = Arc::new(replica);
    loop {
        match NameServer::start(address, zone.clone(), replica.clone()).await {
            Ok(server) => {
                stop.cancelled().await;
                return server.stop().await;
            }
            // The bridge does not exist yet.
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable && !address.ip().is_loopback() => {}
            Err(error) => {
                tracing::error!(
                    %address,
                    %error,
                    "could not serve the names of VMs; if another program uses the port, change [network] names_listen"
                );
            }
        }
        if stop.run_until_cancelled(tokio::time::sleep(AGAIN)).await.is_none() {
            return;
        }
    }
}
