//! Everything that runs guests: hypervisor, disks, network, and the reconciler that uses them. It starts once this node's subnet is known.
//!
//! In: the node's record and facts. Out: a running [`Reconciler`]. If libvirtd is not available yet, this waits for it, and the VMs'
//! status shows that.

mod network_probe;
mod node_addresses;

use super::ports::reconcile::{GossipObservations, ReplicaIntent};
use crate::{
    ahead::Notes,
    cluster::proposer::NodeProposer,
    config::Config,
    doctor::Probe,
    facts::Facts,
    host::{layout::Layout, random},
    hypervisor::{
        Hypervisor, HypervisorError,
        libvirt::{Libvirt, LibvirtConfig},
    },
    images::{AnnouncedStore, BaseImageMonitor, Collector, ImageCopier},
    jobs::Jobs,
    net::{Access, LibvirtNetwork, NetworkLayout},
    reconcile::{
        DomainDefaults, Reconciler, Services, Settings,
        override_replay::OverrideReplay,
        overrides::{Overrides, OverridesError},
    },
};
use network_probe::NetworkProbe;
use std::{io, path::PathBuf, sync::Arc, time::Duration};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use waifud_common::clock::SystemClock;
use waifud_consensus::{Handle, Storage};
use waifud_gossip::membership::Gossip;
use waifud_model::{node::Node, state::ClusterInfo};
use waifud_storage::{
    images::{ImageError, Store},
    volumes::{Pools, VolumeError},
};
use waifud_tasks::{Periodic, Tasks};

/// Delay before setting up the guests' network is retried.
const NETWORK_AGAIN: Duration = Duration::from_secs(5);

/// Why guests cannot run.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    #[error("{path} could not be created")]
    Directory { path: PathBuf, source: io::Error },
    #[error("the disks' directory cannot be used")]
    Volumes(#[from] VolumeError),
    #[error("the power commands that this node accepted without quorum could not be read")]
    Overrides(#[from] OverridesError),
    #[error("the images' directory cannot be used")]
    Images(#[from] ImageError),
    #[error("the hypervisor cannot be used")]
    Hypervisor(#[from] HypervisorError),
}

/// The parts that run guests.
#[derive(Debug)]
pub(super) struct Workload {
    hypervisor: Arc<Libvirt>,
    reconciler: Arc<Reconciler>,
    network: JoinHandle<()>,
    node_addresses: JoinHandle<()>,
    network_probe: Arc<NetworkProbe>,
    base_images: Arc<BaseImageMonitor>,
    base_images_task: JoinHandle<()>,
    image_copier: JoinHandle<()>,
    garbage: JoinHandle<()>,
    override_replay: JoinHandle<()>,
    overrides: Arc<Overrides>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) domain_defaults: DomainDefaults,
}

impl Workload {
    /// Starts it for the node of `record`.
    ///
    /// # Errors
    /// If a directory cannot be used, or the system cannot start more threads.
    #[expect(clippy::too_many_arguments, reason = "a composition root passes on everything it holds")]
    pub(super) async fn start(
        config: &Config,
        layout: &Layout,
        cluster: &ClusterInfo,
        record: &Node,
        facts: &Facts,
        store: Arc<Store>,
        gossip: &Gossip,
        consensus: &Handle,
        tasks: Tasks,
        periodic: &Periodic,
        stop: &CancellationToken,
    ) -> Result<Self, WorkloadError> {
        let consoles = layout.serial();
        std::fs::create_dir_all(&consoles)
            .map_err(|source| WorkloadError::Directory { path: consoles.clone(), source })?;
        let pools = Arc::new(Pools::open(&layout.volumes(), config.node.disk_reserve)?.with(
            &config.pools,
            cluster.id,
            &record.pools,
        )?);
        let hypervisor = Arc::new(Libvirt::start(LibvirtConfig {
            uri: config.hypervisor.uri.clone(),
            ..LibvirtConfig::system(cluster.id)
        })?);
        let (nodes, node_addresses) =
            node_addresses::follow(consensus.clone(), gossip.peers().observed_addresses()).await;
        let network = LibvirtNetwork::new(&config.hypervisor.uri, network_layout(config, cluster, record));
        let network = Arc::new(network.with_access(access(config), nodes));
        let network_probe = Arc::new(NetworkProbe(network.clone()));
        let network_task = keep_network(network.clone(), hypervisor.clone());
        let domain_defaults = DomainDefaults {
            accel: facts.accel,
            arch: facts.capacity.arch,
            threads: facts.capacity.threads,

            console_dir: consoles,
        };
        let mut settings = Settings::new(u64::from_be_bytes(random::bytes()));
        settings.timeouts.grace = config.hypervisor.shutdown_grace;
        let overrides = Overrides::open(layout.cluster().overrides(), Storage::Threads)?;
        let proposer = Arc::new(NodeProposer::new(record.id, consensus.clone()));
        let intent = ReplicaIntent::new(record.id, consensus.clone(), config.network.mtu, Arc::clone(&overrides));
        let notes = Notes::open(layout.records(), record.id, cluster.id, consensus.clone())
            .map(Arc::new)
            .map_err(|source| WorkloadError::Directory { path: layout.records(), source })?;
        let jobs = Arc::new(Jobs::new(
            pools.clone(),
            hypervisor.clone(),
            consensus.clone(),
            proposer.clone(),
            Arc::clone(&notes),
            tasks,
            layout.frozen(),
        ));
        let services = Services {
            hypervisor: hypervisor.clone(),
            volumes: pools.clone(),
            jobs: jobs.clone(),
            images: Arc::new(AnnouncedStore::new(store.clone(), gossip.clone()).await?),
            network,
            intent: Arc::new(intent.with_copy_check(gossip.clone()).with_notes(notes)),
            proposer: proposer.clone(),
            observations: Arc::new(GossipObservations(gossip.clone())),
            clock: Arc::new(SystemClock),
        };
        let base_images =
            Arc::new(BaseImageMonitor::new(record.id, store.clone(), gossip.clone(), consensus.clone(), pools.clone()));
        let image_copier =
            ImageCopier { me: record.id, store: store.clone(), gossip: gossip.clone(), consensus: consensus.clone() };
        let garbage = Collector {
            store,
            gossip: gossip.clone(),
            consensus: consensus.clone(),
            hypervisor: hypervisor.clone(),
            pools,
        };
        let reconciler = Arc::new(Reconciler::start(services, domain_defaults.clone(), settings));
        let replay =
            OverrideReplay::new(record.id, overrides.clone(), consensus.clone(), proposer, Arc::clone(&reconciler));
        Ok(Self {
            hypervisor,
            reconciler,
            network: tokio::spawn(network_task),
            node_addresses,
            network_probe,
            base_images_task: tokio::spawn(Arc::clone(&base_images).run(periodic.clone())),
            base_images,
            image_copier: tokio::spawn(image_copier.run(periodic.clone())),
            garbage: tokio::spawn(garbage.run(periodic.clone())),
            override_replay: tokio::spawn(replay.run(stop.clone())),
            jobs,
            domain_defaults,
            overrides,
        })
    }

    /// The hypervisor, which knows the guests that run here.
    pub(super) fn hypervisor(&self) -> Arc<dyn Hypervisor> {
        self.hypervisor.clone()
    }

    /// Stores power commands given without quorum.
    pub(super) fn overrides(&self) -> Arc<Overrides> {
        Arc::clone(&self.overrides)
    }

    /// The reconciler, which knows the VMs' status.
    pub(super) fn reconciler(&self) -> Arc<Reconciler> {
        self.reconciler.clone()
    }

    /// Examines the guests' network.
    pub(super) fn network_probe(&self) -> Arc<dyn Probe> {
        self.network_probe.clone()
    }

    /// Examines the base images of the disks here.
    pub(super) fn images_probe(&self) -> Arc<dyn Probe> {
        self.base_images.clone()
    }

    /// Stops all tasks; guests keep running.
    pub(super) async fn stop(self) {
        self.network.abort();
        self.node_addresses.abort();
        self.base_images_task.abort();
        self.image_copier.abort();
        self.garbage.abort();
        self.override_replay.abort();
        self.reconciler.stop().await;
    }
}

fn network_layout(config: &Config, cluster: &ClusterInfo, record: &Node) -> NetworkLayout {
    NetworkLayout {
        bridge: config.network.bridge.clone(),
        mtu: config.network.mtu.into(),
        subnet: record.subnet,
        cluster: cluster.cidr,
        no_masquerade: config.network.no_masquerade.clone(),
        dns: config.network.dns.clone(),
        names: config.network.names_listen,
    }
}

fn access(config: &Config) -> Access {
    let network = &config.network;
    Access {
        closed: network.closed.clone(),
        tailscale: network.tailscale,
        bridges: network.bridges.clone(),
        guest_routers: network.guest_routers,
    }
}

/// Sets up the guests' network, and again whenever the hypervisor comes back, because it may have lost it.
async fn keep_network(network: Arc<LibvirtNetwork>, hypervisor: Arc<Libvirt>) {
    let mut health = hypervisor.health();
    loop {
        if health.wait_for(|health| health.is_up()).await.is_err() {
            return;
        }
        loop {
            match network.ensure().await {
                Ok(setup) => {
                    tracing::info!(?setup, "the guests' network is up");
                    break;
                }
                Err(error) => {
                    tracing::error!(error = &error as &dyn std::error::Error, "could not set up the guests' network");
                    tokio::time::sleep(NETWORK_AGAIN).await;
                }
            }
        }
        if health.wait_for(|health| !health.is_up()).await.is_err() {
            return;
        }
    }
}
