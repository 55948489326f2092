//! Gives the web crate the ports to this node.

use super::{BUILD, LocalNode};
use crate::{
    cluster::{https_ca::NewCas, join_handler::JoinTokenEncoder, peer_http::PeerForwarder},
    config::Config,
    daemon::ports::{
        agents::NodeAgents, consoles::GuestConsoles, disks::NodeDisks, observer::GossipObserver,
        reconcile::NodeReconciler, unused_disks::UnusedDisks,
    },
    doctor::NodeDoctor,
    host::random::SystemRandom,
    images::WebImages,
};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use waifud_common::clock::SystemClock;
use waifud_storage::images::Store;
use waifud_web::{App, DigestCache, Metrics, Upstreams};

impl LocalNode {
    pub(super) fn disks(&self, config: &Config) -> NodeDisks {
        let unused_disks =
            UnusedDisks { me: self.me, storage: self.storage.clone(), consensus: self.consensus.clone() };
        NodeDisks { unused_disks, keep: config.node.keep_deleted }
    }

    pub(super) fn app(
        &self,
        config: &Config,
        store: &Arc<Store>,
        reconciler: &NodeReconciler,
        (consoles, agents): (&GuestConsoles, &NodeAgents),
        doctor: Arc<NodeDoctor>,
        stop: &CancellationToken,
    ) -> App {
        let images = Arc::new(WebImages::new(store.clone(), self.gossip.clone(), self.consensus.clone()));
        App {
            node: self.me,
            name: self.name.clone(),
            version: BUILD,
            consensus: self.consensus.clone(),
            observer: Arc::new(GossipObserver::start(&self.gossip, self.usage.clone(), stop.clone())),
            forwarder: Arc::new(PeerForwarder::new(self.peers.clone())),
            images: images.clone(),
            downloads: images,
            upstreams: Arc::new(Upstreams::new(config.images.catalog.clone(), config.images.refresh_every)),
            disks: Arc::new(self.disks(config)),
            storage: Arc::new(self.storage.clone()),
            backups: Arc::new(self.backups.clone()),
            domains: Arc::new(self.storage.clone()),
            reconciler: Arc::new(reconciler.clone()),
            periodic: self.periodic.clone(),
            tasks: self.task_file.tasks.clone(),
            consoles: Arc::new(consoles.clone()),
            agents: Arc::new(agents.clone()),
            doctor,
            join_tokens: Arc::new(JoinTokenEncoder),
            ca_generator: Arc::new(NewCas),
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            metrics: Arc::new(Metrics::default()),
            rates: Arc::default(),
            placing: Arc::default(),
            upgrade_after: config.cluster.upgrade_after,
            digests: Arc::new(DigestCache::default()),
        }
    }
}
