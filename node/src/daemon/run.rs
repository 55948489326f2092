//! `waifud run`: opens everything the daemon needs, serves until it is stopped, and closes everything.

mod end;
mod error;
mod hosting;
mod image_settings;
mod kept_bridge;
mod owner;

pub use error::RunError;
pub use hosting::Hosting;

use super::{
    ports::observer::GossipObserver,
    vm_service::{OtherPorts, VmService},
};
use crate::{
    cluster::{
        advertised::Configured,
        ballast::Ballast,
        copies, history, https_ca,
        join_handler::ReplicaJoinHandler,
        keys::{LEVEL, STARTED, VERSION},
        level,
        membership::{self, MemberState},
        migrate, nearby, own_record,
        peer_http::{PeerForwarder, PeerHttp},
        raft_link::{RaftCalls, RaftLink, RaftSnapshots},
        recover, skew,
    },
    config::Config,
    doctor::{FilesProbe, NodeDoctor},
    facts::{self, Facts},
    guests::{self, forwards::Networks},
    host::{clock, layout::Layout, memory, systemd, threads::PeerThread, updates, watchdog},
    images::{GossipImagePeers, ImageBlocks, WebImages},
    listeners::{
        https,
        listen::{Https, LocalSocket},
        own_certificate::OwnCertificate,
        tailscale_certificate::TailscaleCertificate,
    },
};
use axum::{Extension, middleware::from_fn_with_state};
use futures::future::BoxFuture;
use hosting::Member;
use std::{path::Path, sync::Arc};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use waifud_backup::Restic;
use waifud_common::files;
use waifud_consensus::{Config as ConsensusConfig, Handle, Liveness, Timing, config::VoterRule};
use waifud_control::ports::{Finder, Probe};
use waifud_gossip::{
    PeerTable, addresses,
    identity::{Identity, IdentityDir},
    membership::{Gossip, GossipConfig},
    peers::{Peers, Protocol},
};
use waifud_model::{ids::NodeId, name::NodeName, node::Node, state::ClusterInfo};
use waifud_storage::images::Store;
use waifud_vms::notify;
use waifud_web::{Panel, bearer};

pub(super) const BUILD: &str = env!("CARGO_PKG_VERSION");

/// Serves until `stop`. Guests keep running, whatever happens to the daemon. Only a witness can do without `hosting`.
pub async fn run(
    mut config: Config,
    hosting: Option<Hosting>,
    panel: Panel,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let layout = Layout::new(&config.node.data_dir);
    if !layout.is_member() {
        return Err(RunError::NoMember(layout.data().to_owned()));
    }
    if recover::is_running(&layout.cluster()) {
        return Err(RunError::Running);
    }
    migrate::migrate(&config, &layout.cluster()).await?;
    if layout.drill().exists() {
        // The real node has the same entries in the cache, and the same route in the tailnet.
        config.cache = Default::default();
        config.network.tailscale = false;
        // The firewall does not cover cards in the LAN.
        config.network.bridges.clear();
    }
    let kept_bridge = kept_bridge::keep(&mut config.network.bridge);
    let facts = facts::detect(&config)?;
    let node = LocalNode::open(&config, &layout, hosting, panel).await?;
    let tracker = TaskTracker::new();
    let ballast = Ballast::new(layout.cluster().root().to_owned());
    tracker.spawn(stop.clone().run_until_cancelled_owned(ballast.clone().maintain(node.vms.periodic.clone())));
    let (consensus, until) = (node.consensus.clone(), stop.clone());
    let restart = tracker.spawn(async move {
        let why = tokio::select! {
            () = until.cancelled() => None,
            () = ballast.disk_recovered(&consensus) => Some(RunError::DiskRecovered),
            () = consensus.outvoted() => Some(RunError::Outvoted),
        };
        until.cancel();
        why
    });
    let served = node.serve(&config, &layout, facts, kept_bridge, &tracker, &stop).await;

    stop.cancel();
    tracker.close();
    tracker.wait().await;
    let (members, history) = (node.table.borrow().clone(), node.consensus.history());
    let restart = restart.await.unwrap_or(None);
    if served.is_ok()
        && restart.is_none()
        && let Err(error) = notify::take_leave(&node.consensus, node.me).await
    {
        tracing::info!(error, "could not record that this node is stopped on purpose");
    }
    node.close().await;
    if let (Some(RunError::Outvoted), Some(history)) = (&restart, history) {
        let kept = recover::follow(&layout.cluster(), &members, history)?;
        tracing::warn!(?kept, "this node's copy of the cluster's state was set aside");
    }
    restart.map_or(served, Err)
}

/// This node as a member of the cluster: its identity, network endpoint, gossip and replica.
struct LocalNode {
    me: NodeId,
    name: NodeName,
    identity: watch::Sender<Arc<Identity>>,
    identity_dir: IdentityDir,
    table: watch::Sender<Arc<PeerTable>>,
    liveness: watch::Sender<Liveness>,
    thread: PeerThread,
    peers: Peers,
    gossip: Gossip,
    consensus: Handle,
    vms: VmService,
    hosting: Option<Hosting>,
    panel: Panel,
}

impl LocalNode {
    async fn open(config: &Config, layout: &Layout, hosting: Option<Hosting>, panel: Panel) -> Result<Self, RunError> {
        let cluster = layout.cluster();
        recover::finish(&cluster).map_err(|source| RunError::Read { path: cluster.raft(), source })?;
        let identity_dir = IdentityDir::open(cluster.identity())?;
        let identity = identity_dir.load()?.ok_or_else(|| RunError::NoIdentity(cluster.root().to_owned()))?;
        let me = identity.node();
        let (identity, shown) = watch::channel(Arc::new(identity));

        // Consensus calls through the endpoint, so the endpoint comes first. It accepts only peers that are in its table.
        let first = membership::read_first_table(&cluster.peers())
            .map_err(|source| RunError::Read { path: cluster.peers(), source })?;
        let (table, in_force) = watch::channel(Arc::new(first));
        let (thread, listen) = (PeerThread::start("waifud-peers").map_err(RunError::Thread)?, config.node.listen);
        let peers = thread.run(async move { Peers::bind(listen, shown, in_force) }).await?;
        peers
            .remember_addresses(cluster.addresses())
            .map_err(|source| RunError::Read { path: cluster.addresses(), source })?;
        let (liveness, alive) = watch::channel(Liveness::default());
        let mut settings = ConsensusConfig::new(cluster.raft(), me, clock::wall());
        settings.timing = Timing {
            heartbeat: config.cluster.heartbeat,
            election_min: config.cluster.election_min,
            election_max: config.cluster.election_max,
            ..Timing::default()
        };
        settings.voters = VoterRule { replace_dead_after: config.cluster.replace_dead_after };
        let consensus = thread.run(Handle::start(settings, Arc::new(RaftLink::new(peers.clone())), alive)).await?;

        if let Some(behind) = clock::behind(consensus.applied().borrow().at) {
            tracing::error!(
                hours = behind.as_secs() / 3600,
                "this machine's clock is wrong: it is behind the last change of the cluster. Set it: timedatectl set-ntp true"
            );
        }

        let replicated = membership::replicated_table(&consensus).await?;
        if replicated.is_empty() && table.borrow().is_empty() {
            return Err(RunError::NoState(cluster.raft()));
        }
        if replicated.contains_key(&me) {
            table.send_replace(Arc::new(replicated));
        }
        // In neither table: the first table is deleted once this node appears in the state, so the node was removed from the state later.
        let Some(name) = table.borrow().get(&me).map(|this| this.name.clone()) else {
            return Err(RunError::Removed(cluster.root().to_owned()));
        };
        let gossip_config = GossipConfig {
            generation_file: cluster.gossip_generation(),
            interval: config.cluster.gossip_interval,
            origin: consensus.heartbeat_origin(),
        };
        let gossip = thread.run(Gossip::start(peers.clone(), gossip_config)).await?;
        let host = Arc::new(crate::host::switch::Commands::new(&config.node));
        let vms = VmService::new(config, me, name.clone(), consensus.clone(), Arc::new(Restic), host);
        Ok(Self {
            me,
            name,
            identity,
            identity_dir,
            table,
            liveness,
            thread,
            peers,
            gossip,
            consensus,
            vms,
            hosting,
            panel,
        })
    }

    /// Starts all background tasks, serves clients, and returns on `stop`.
    async fn serve(
        &self,
        config: &Config,
        layout: &Layout,
        facts: Facts,
        kept_bridge: Option<Arc<dyn Probe>>,
        tracker: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<(), RunError> {
        let facts = watch::Sender::new(facts);
        let (member_state, mut known) = watch::channel(MemberState::CatchingUp);
        let (consensus, gossip) = (&self.consensus, &self.gossip);
        let periodic = &self.vms.periodic;
        let until_stop =
            |work: BoxFuture<'static, ()>| drop(tracker.spawn(stop.clone().run_until_cancelled_owned(work)));
        tracker.spawn(membership::follow_table(
            self.me,
            consensus.clone(),
            self.table.clone(),
            member_state,
            stop.clone(),
        ));
        let remember = membership::remember_table(self.table.subscribe(), layout.cluster().members());
        until_stop(Box::pin(remember));
        until_stop(Box::pin(history::publish(
            consensus.clone(),
            gossip.clone(),
            layout.cluster().raft(),
            periodic.clone(),
        )));
        tracker.spawn(membership::follow_members(
            self.me,
            gossip.clone(),
            consensus.clone(),
            self.liveness.clone(),
            stop.clone(),
        ));
        until_stop(Box::pin(self.vms.task_file.clone().follow(periodic.clone())));
        until_stop(Box::pin(skew::publish(gossip.clone(), periodic.clone())));
        until_stop(Box::pin(memory::release(consensus.clone(), periodic.clone())));
        let bridge = config.network.bridge.clone();
        let around = move |table: &PeerTable| nearby::around(&bridge, table);
        tracker.spawn(addresses::maintain(self.peers.clone(), gossip.clone(), around, stop.clone()));
        let level = level::known(&layout.cluster())
            .map_err(|source| RunError::Read { path: layout.cluster().level(), source })?;
        // Early, because other nodes would take this one's floating addresses if a restart left it without networks.
        if self.hosting.is_some()
            && !layout.drill().exists()
            && let Err(error) = Networks::new(config, consensus.clone(), gossip.clone()).publish_first().await
        {
            tracing::warn!(error, "could not publish this host's networks");
        }
        // Published before the version, so that nodes that know this node's version also know its level.
        publish(gossip, LEVEL, level.to_string());
        publish(gossip, VERSION, BUILD.to_owned());
        publish(gossip, STARTED, clock::now().0.to_string());

        tracker.spawn(own_record::publish_halt(consensus.clone(), gossip.clone(), stop.clone()));
        until_stop(Box::pin(own_record::publish_progress(consensus.clone(), gossip.clone(), periodic.clone())));
        until_stop(Box::pin(copies::publish(consensus.clone(), gossip.clone(), periodic.clone())));

        let owner = owner::of(layout, &self.name, &self.identity.borrow())?;
        let store = Arc::new(Store::open(
            image_settings::from_config(config, layout, owner.clone()),
            Arc::new(GossipImagePeers::new(self.peers.clone(), gossip.clone())),
        )?);
        let (liveness, identity) = (self.liveness.subscribe(), self.identity.subscribe());
        let doctor =
            Arc::new(NodeDoctor::new(self.me, config, facts.subscribe(), consensus.clone(), liveness, identity));
        let images = Arc::new(WebImages::new(store.clone(), gossip.clone(), consensus.clone()));
        let ports = OtherPorts {
            observer: Arc::new(GossipObserver::start(gossip, self.vms.usage.clone(), stop.clone())),
            forwarder: Arc::new(PeerForwarder::new(self.peers.clone())),
            images: images.clone(),
            downloads: images,
            doctor: doctor.clone(),
        };
        doctor.add_probe(Arc::new(FilesProbe(config.node.data_dir.clone())));
        until_stop(Box::pin(updates::watch(doctor.clone(), gossip.clone(), periodic.clone())));
        let app = self.vms.app(config, ports);
        until_stop(Box::pin(waifud_control::feature_level::maintain(app.control.clone())));
        until_stop(Box::pin(waifud_control::moves::evacuation::maintain(app.control.clone())));
        until_stop(Box::pin(waifud_control::failover::maintain(app.control.clone())));
        until_stop(Box::pin(waifud_control::safety::maintain(app.control.clone())));
        until_stop(Box::pin(waifud_control::power::maintain(app.control.clone())));
        until_stop(Box::pin(waifud_control::expiry::maintain(app.control.clone(), layout.cluster().root().to_owned())));
        if !layout.cluster().drill().exists() {
            until_stop(Box::pin(waifud_control::boot_tests::maintain(app.control.clone(), app.clone())));
            until_stop(Box::pin(waifud_web::maintain_apps(app.clone())));
            until_stop(Box::pin(waifud_control::alerts::maintain(app.control.clone(), self.vms.outbox.clone())));
            until_stop(Box::pin(self.vms.outbox.clone().deliver(consensus.clone(), periodic.clone())));
            until_stop(Box::pin(notify::maintain_heartbeat(consensus.clone(), periodic.clone())));
        }
        let finder: Arc<dyn Finder> = Arc::new(PeerForwarder::new(self.peers.clone()));
        let router = waifud_web::router(app.clone(), self.panel).layer(Extension(finder));
        self.peers.register(Protocol::Raft, Arc::new(RaftCalls(consensus.clone())));
        self.peers.register(Protocol::Snapshot, Arc::new(RaftSnapshots(consensus.clone())));
        self.peers.register(Protocol::Image, Arc::new(ImageBlocks(store.clone())));
        self.peers.register(Protocol::Migration, Arc::new(self.vms.arrivals()));
        self.peers.register(Protocol::Api, Arc::new(PeerHttp(router.clone())));
        self.peers.accept_joins(Arc::new(ReplicaJoinHandler::new(self.me, consensus.clone(), gossip.clone())));

        let socket = LocalSocket::bind(&config.api.socket, config.api.socket_group.as_deref())?;
        tracker.spawn(socket.serve(self.me, router.clone(), stop.clone()));
        systemd::ready();
        // The workers answer its requests, so it also notices if they hang.
        tracker.spawn_on(watchdog::maintain(config.api.socket.clone(), systemd::alive, stop.clone()), &self.thread.0);
        tracing::info!(node = %self.me, name = %self.name, socket = %config.api.socket.display(), "waifud serves");

        let Some((cluster, record)) = self.wait_for_record(&mut known, stop).await? else { return Ok(()) };
        self.delete_first_table(&layout.cluster().peers()).await;
        // The configuration may already have a new address that the record does not have yet.
        let configured = Configured::new(config.node.advertise.clone());
        let record = Node { advertise: configured.address().await.unwrap_or(record.advertise), ..record };
        // Bind only now: clients could connect to a bound port, and would then wait for a service that is not ready.
        let listener = Https::bind(config.api.listen).await?;
        let cas = https_ca::follow_setup(consensus, tracker, stop, |view| view.https_cas()).await?;
        let tailscale = TailscaleCertificate::default();
        let floating = https_ca::follow_setup(consensus, tracker, stop, https::floating_address).await?;
        let own = OwnCertificate::of(config);
        let table = self.table.subscribe();
        let tls = https::Acceptors::new(own.as_ref(), cas.clone(), floating, &record, table, tailscale.clone())?;
        if let Some(own) = own {
            until_stop(Box::pin(own.follow(periodic.clone())));
        }
        let announce =
            https::announce_panel(config, self.me, self.table.subscribe(), tailscale, gossip.clone(), periodic.clone());
        until_stop(Box::pin(announce));
        let public = router.layer(from_fn_with_state(app.clone(), bearer::identify));
        let public = https_ca::announce(public, config, cas);
        let confirmed = membership::confirmed_by_peers(known.clone(), self.peers.clone(), stop.clone());
        let open = stop.child_token();
        tracker.spawn(listener.serve(tls, public, open.clone()));
        tracker.spawn(membership::close_when_removed(confirmed.clone(), open));
        if record.is_witness() {
            facts.send_modify(|facts| *facts = facts.clone().of_witness());
        } else {
            if record.capacity.kvm && stop.run_until_cancelled(facts::await_kvm(config, &facts)).await.is_none() {
                return Ok(());
            }
            until_stop(Box::pin(facts::follow(config.clone(), facts.clone(), periodic.clone())));
        }
        until_stop(Box::pin(own_record::maintain(
            self.me,
            consensus.clone(),
            gossip.clone(),
            facts.subscribe(),
            configured,
            periodic.clone(),
        )));
        until_stop(Box::pin(own_record::renew_certificate(
            consensus.clone(),
            self.identity_dir.clone(),
            self.identity.clone(),
            periodic.clone(),
        )));
        until_stop(Box::pin(guests::addresses::publish(consensus.clone(), gossip.clone(), periodic.clone())));

        if record.is_witness() {
            let ended = end::wait_for_end(&mut known, stop).await;
            systemd::stopping();
            return ended;
        }
        let Hosting { serve, .. } = self.hosting.ok_or(RunError::NoWitness)?;
        until_stop(Box::pin(waifud_control::templates::maintain(app.control.clone())));
        let (node, observer) = (self, app.observer.clone());
        serve(Member {
            node,
            config,
            cluster,
            record,
            facts: facts.subscribe(),
            observer,
            store,
            owner,
            doctor,
            kept_bridge,
            known,
            confirmed,
            tracker,
            stop,
        })
        .await
    }

    /// Waits until the replica contains this node: a machine that has just joined does not know its subnet yet. None if stopped.
    async fn wait_for_record(
        &self,
        member_state: &mut watch::Receiver<MemberState>,
        stop: &CancellationToken,
    ) -> Result<Option<(ClusterInfo, Node)>, RunError> {
        let member = member_state.wait_for(|s| *s == MemberState::Member);
        match stop.run_until_cancelled(member).await {
            Some(Ok(_)) => {}
            // The sender stops on the same signal, possibly before this task.
            Some(Err(_)) if !stop.is_cancelled() => return Err(RunError::FollowerDied),
            Some(Err(_)) | None => return Ok(None),
        }
        let me = self.me;
        let read = self.consensus.read(move |view| Ok((view.cluster()?, view.node(me)?))).await?;
        Ok(match read {
            (Some(cluster), Some(node)) => Some((cluster, node)),
            _ => None,
        })
    }

    /// Deletes the first peer table once the replica contains this node. The replica must be synced before: a power failure that
    /// destroyed both would make this node believe that it was removed.
    async fn delete_first_table(&self, first: &Path) {
        let removed = match self.consensus.sync().await {
            Ok(()) => files::remove(first).map(drop),
            Err(error) => Err(error),
        };
        if let Err(error) = removed {
            tracing::warn!(%error, "the first table of peers could not be deleted; it is no longer used");
        }
    }

    async fn close(self) {
        // Hand over leadership first, while the other nodes can still be reached.
        self.consensus.shutdown().await;
        self.gossip.shutdown();
        self.peers.shutdown().await;
        if let Err(error) = self.vms.task_file.save().await {
            tracing::warn!(%error, "could not save the list of tasks");
        }
    }
}

fn publish(gossip: &Gossip, key: &str, value: String) {
    if let Err(error) = gossip.publish(key, value) {
        tracing::warn!(key, %error, "could not publish a value to other nodes");
    }
}
