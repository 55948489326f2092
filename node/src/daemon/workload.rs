//! Everything that runs guests: hypervisor, disks, images and network. It starts once this node's subnet is known.
//!
//! In: the node's record and facts. Out: the [`Machine`] for the VMs. If libvirtd is not available yet, this waits for it, and the VMs'
//! status shows that.

mod network_probe;

use super::{
    ports::{links::PeerLinks, members::RecordedMembers, reconcile::GossipObservations},
    vm_service::Machine,
};
use crate::{
    cluster::unused_shares,
    config::Config,
    guests::{closed::Follower, firewall::Keeper, storage_servers::Finder},
    host::layout::Layout,
    images::{AnnouncedStore, BaseImageMonitor, Collector, ImageCopier},
};
use network_probe::NetworkProbe;
use std::{io, path::PathBuf, sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinHandle};
use waifud_consensus::Handle;
use waifud_control::ports::{Observer, Probe};
use waifud_gossip::membership::Gossip;
use waifud_hypervisor::{
    Accel, Hypervisor, HypervisorError,
    libvirt::{Libvirt, LibvirtConfig},
};
use waifud_model::{
    name::PoolName,
    node::{Capacity, Node},
    state::ClusterInfo,
};
use waifud_net::{Access, LibvirtNetwork, NetworkLayout};
use waifud_storage::{
    images::{ImageError, Store},
    owner::Owner,
    volumes::{Claimant, Pools, VolumeError},
};
use waifud_tasks::Periodic;
use waifud_vms::reconcile::{DomainDefaults, overrides::OverridesError};

/// Delay before setting up the guests' network is retried.
const NETWORK_AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    #[error("{path} cannot be used")]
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

#[derive(Debug)]
pub(super) struct Workload {
    hypervisor: Arc<Libvirt>,
    network: JoinHandle<()>,
    closed: JoinHandle<()>,
    storage_servers: JoinHandle<()>,
    unused_shares: JoinHandle<()>,
    network_probe: Arc<NetworkProbe>,
    firewall: Arc<Keeper>,
    firewall_task: JoinHandle<()>,
    base_images: Arc<BaseImageMonitor>,
    base_images_task: JoinHandle<()>,
    image_copier: JoinHandle<()>,
    garbage: JoinHandle<()>,
}

impl Workload {
    #[expect(clippy::too_many_arguments, reason = "a composition root passes on everything it holds")]
    pub(super) async fn start(
        config: &Config,
        layout: &Layout,
        cluster: &ClusterInfo,
        record: &Node,
        (capacity, accel): (&Capacity, watch::Receiver<Accel>),
        store: Arc<Store>,
        owner: Owner,
        gossip: &Gossip,
        consensus: &Handle,
        observer: Arc<dyn Observer>,
        periodic: &Periodic,
    ) -> Result<(Self, Machine), WorkloadError> {
        let members = Arc::new(RecordedMembers { me: record.id, consensus: consensus.clone() });
        let claimant = Claimant { cluster: cluster.id, owner, members: Some(members) };
        let pools = Pools::open(&layout.volumes(), config.node.disk_reserve)?;
        let pools = Arc::new(pools.with(&config.pools, claimant, &record.pools)?);
        // It has the records of deleted and moved VMs, so it must be known whose it is before they are read.
        if let Err(error) = pools.status(&PoolName::default()).await {
            tracing::warn!("{error}");
        }
        let hypervisor = Arc::new(Libvirt::start(LibvirtConfig {
            uri: config.hypervisor.uri.clone(),
            places: Some(waifud_storage::volumes::DiskPlaces::beside(&layout.volumes())),
            ..LibvirtConfig::system(cluster.id)
        })?);
        let guests = network_layout(config, cluster, record);
        let dir = layout.cluster().root().to_owned();
        let finder = Finder::new(pools.clone(), layout, consensus.clone());
        let links = (consensus.clone(), gossip.clone());
        let closed = Follower::new(record.id, config, dir.clone(), links, observer.observed(), finder.found()).await;
        let is_drill = layout.drill().exists();
        let firewall =
            Arc::new(Keeper::new(record.id, guests.clone(), consensus.clone(), observer.observed(), dir, is_drill));
        let network = LibvirtNetwork::new(&config.hypervisor.uri, guests).with_rules(firewall.clone());
        let network = Arc::new(network.with_access(access(config), closed.closed()));
        let network_probe = Arc::new(NetworkProbe(network.clone()));
        let network_task = keep_network(network.clone(), hypervisor.clone());
        let machine = Machine {
            cluster: cluster.id,
            hypervisor: hypervisor.clone(),
            domains: DomainDefaults {
                accel,
                arch: capacity.arch,
                threads: capacity.threads,
                console_dir: layout.serial(),
            },
            pools: pools.clone(),
            images: Arc::new(AnnouncedStore::new(store.clone(), gossip.clone()).await?),
            network,
            links: Arc::new(PeerLinks::new(gossip.peers().clone())),
            observer,
            observations: Arc::new(GossipObservations(gossip.clone())),
            pool_readings: Arc::new(gossip.clone()),
            gossip: Some(gossip.clone()),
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
            pools: pools.clone(),
        };
        let workload = Self {
            hypervisor,
            network: tokio::spawn(network_task),
            closed: tokio::spawn(closed.run(periodic.clone())),
            storage_servers: tokio::spawn(finder.run(periodic.clone())),
            unused_shares: tokio::spawn(unused_shares::release(pools, consensus.clone(), periodic.clone())),
            network_probe,
            firewall_task: tokio::spawn(Arc::clone(&firewall).run(periodic.clone())),
            firewall,
            base_images_task: tokio::spawn(Arc::clone(&base_images).run(periodic.clone())),
            base_images,
            image_copier: tokio::spawn(image_copier.run(periodic.clone())),
            garbage: tokio::spawn(garbage.run(periodic.clone())),
        };
        Ok((workload, machine))
    }

    /// The hypervisor, which knows the guests that run here.
    pub(super) fn hypervisor(&self) -> Arc<dyn Hypervisor> {
        self.hypervisor.clone()
    }

    pub(super) fn network_probes(&self) -> [Arc<dyn Probe>; 2] {
        [self.network_probe.clone(), self.firewall.clone()]
    }

    /// Examines the base images of the disks here.
    pub(super) fn images_probe(&self) -> Arc<dyn Probe> {
        self.base_images.clone()
    }

    /// Stops all tasks; guests keep running.
    pub(super) fn stop(self) {
        self.network.abort();
        self.firewall_task.abort();
        self.closed.abort();
        self.storage_servers.abort();
        self.unused_shares.abort();
        self.base_images_task.abort();
        self.image_copier.abort();
        self.garbage.abort();
    }
}

pub(super) fn network_layout(config: &Config, cluster: &ClusterInfo, record: &Node) -> NetworkLayout {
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
        open_ipv6: network.open_ipv6.clone(),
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
