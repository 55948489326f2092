//! Puts together what a node does for VMs: reconcile, jobs, backups, their schedules, and the API's ports to them.
//!
//! It is given everything that touches the host or other nodes, so the simulation runs the same parts as the daemon.

use super::{
    ports::{
        agents::NodeAgents,
        backups::NodeBackups,
        consoles::GuestConsoles,
        disks::NodeDisks,
        domains::DomainsProbe,
        hardware::MachineHardware,
        reconcile::{NodeReconciler, ReplicaIntent},
        storage::NodeStorage,
        unused_disks::UnusedDisks,
    },
    run::BUILD,
    task_file::TaskFile,
    workload::WorkloadError,
};
use crate::{
    cluster::{
        https_ca::NewCas,
        join_handler::JoinTokenEncoder,
        pool_monitor::{FenceProbe, PoolMonitor, PublishPools},
        proposer::NodeProposer,
    },
    config::Config,
    host::{layout::Layout, random},
};
use std::sync::Arc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use waifud_backup::Repositories;
use waifud_common::clock::SystemClock;
use waifud_consensus::{Handle, Storage};
use waifud_control::{
    Control,
    ports::{Doctor, Downloads, Images, Observer, Probe},
    templates::upstreams::Upstreams,
};
use waifud_control::{ports::HostSwitch, power::Power};
use waifud_gossip::membership::Gossip;
use waifud_hypervisor::{FullHypervisor, Line, serial::SerialLogs};
use waifud_model::{
    ids::{ClusterId, NodeId},
    name::NodeName,
};
use waifud_net::GuestNetwork;
use waifud_storage::{images::ImageStore, volumes::Pools};
use waifud_tasks::{Periodic, Tasks};
use waifud_vms::{
    ahead::{Notes, NotesProbe},
    backups,
    console::Consoles,
    jobs::Jobs,
    leases::Leases,
    moves::{Links, Migrator, MoveNotes},
    notify::Outbox,
    reconcile::{
        DomainDefaults, Observations, Reconciler, Services, Settings, override_replay::OverrideReplay,
        overrides::Overrides,
    },
    usage::History,
};
use waifud_web::{App, Parts, forwarder::Forwarder};

/// The ports of the API that do not lead to VMs.
#[derive(Debug)]
pub struct OtherPorts {
    pub observer: Arc<dyn Observer>,
    pub forwarder: Arc<dyn Forwarder>,
    pub images: Arc<dyn Images>,
    pub downloads: Arc<dyn Downloads>,
    pub doctor: Arc<dyn Doctor>,
}

/// What VMs need of their machine and of the other nodes.
#[derive(Debug)]
pub struct Machine {
    pub cluster: ClusterId,
    pub hypervisor: Arc<dyn FullHypervisor>,
    pub domains: DomainDefaults,
    pub pools: Arc<Pools>,
    pub images: Arc<dyn ImageStore>,
    pub network: Arc<dyn GuestNetwork>,
    pub links: Arc<dyn Links>,
    pub observer: Arc<dyn Observer>,
    pub observations: Arc<dyn Observations>,
    pub pool_readings: Arc<dyn PublishPools>,
    /// For [`ReplicaIntent::with_copy_check`].
    pub gossip: Option<Gossip>,
}

/// It exists before it is started, because a machine that has just joined serves its API before it knows its subnet.
#[derive(Debug)]
pub struct VmService {
    me: NodeId,
    name: NodeName,
    consensus: Handle,
    storage: NodeStorage,
    disks: NodeDisks,
    backups: NodeBackups,
    reconciler: NodeReconciler,
    consoles: GuestConsoles,
    agents: NodeAgents,
    pub(super) task_file: TaskFile,
    pub(super) outbox: Arc<Outbox>,
    pub(super) usage: History,
    pub(super) periodic: Periodic,
    power: Arc<Power>,
}

/// What other parts of the daemon need of a started service.
#[derive(Debug)]
pub struct Started {
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) notes: Arc<Notes>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) probes: Vec<Arc<dyn Probe>>,
}

#[derive(Debug, Clone)]
pub struct Arrivals(NodeStorage);

impl Arrivals {
    /// A node that has not opened its pools yet closes the stream, as if it were still off.
    pub async fn serve(&self, from: NodeId, line: Box<dyn Line>) {
        if let Ok(migrator) = self.0.migrator().await {
            migrator.serve(from, line).await;
        }
    }
}

impl VmService {
    pub fn new(
        config: &Config,
        me: NodeId,
        name: NodeName,
        consensus: Handle,
        targets: Arc<dyn Repositories>,
        host: Arc<dyn HostSwitch>,
    ) -> Self {
        let storage = NodeStorage::default();
        let restoring = Layout::new(&config.node.data_dir).restoring();
        let unused_disks = UnusedDisks { me, storage: storage.clone(), consensus: consensus.clone(), restoring };
        Self {
            me,
            name,
            consensus,
            storage,
            disks: NodeDisks { unused_disks, keep: config.node.keep_deleted, renewed: Arc::default() },
            backups: NodeBackups::new(targets, Layout::new(&config.node.data_dir).drill().exists()),
            reconciler: NodeReconciler::default(),
            consoles: GuestConsoles::default(),
            agents: NodeAgents::default(),
            usage: History::open(Layout::new(&config.node.data_dir).cluster().usage()),
            outbox: Arc::new(Outbox::open(Layout::new(&config.node.data_dir).cluster().outbox())),
            task_file: TaskFile::open(Layout::new(&config.node.data_dir).cluster().tasks()),
            power: Arc::new(Power::open(host, Layout::new(&config.node.data_dir).cluster().root().to_owned())),
            periodic: Periodic::new(Arc::new(SystemClock), |work, error| {
                tracing::warn!(work, error, "periodic work failed")
            }),
        }
    }

    pub fn tasks(&self) -> &Tasks {
        &self.task_file.tasks
    }

    /// Serves the streams that other nodes open to move VMs here.
    pub fn arrivals(&self) -> Arrivals {
        Arrivals(self.storage.clone())
    }

    pub fn app(
        &self,
        config: &Config,
        OtherPorts { observer, forwarder, images, downloads, doctor }: OtherPorts,
    ) -> App {
        let control = Control::new(waifud_control::Parts {
            node: self.me,
            name: self.name.clone(),
            consensus: self.consensus.clone(),
            observer,
            images,
            downloads,
            upstreams: Arc::new(Upstreams::new(config.images.catalog.clone(), config.images.refresh_every)),
            disk_status: Arc::new(self.storage.clone()),
            moves: Arc::new(self.storage.clone()),
            failovers: Arc::new(self.storage.clone()),
            backups: Arc::new(self.backups.clone()),
            backup_targets: Arc::new(self.backups.clone()),
            reconciler: Arc::new(self.reconciler.clone()),
            power: self.power.clone(),
            tasks: self.tasks().clone(),
            periodic: self.periodic.clone(),
            doctor,
            clock: Arc::new(SystemClock),
            random: Arc::new(random::SystemRandom),
            stuck_failovers: Arc::default(),
            upgrade_after: config.cluster.upgrade_after,
        });
        App::new(Parts {
            control,
            version: BUILD,
            forwarder,
            disks: Arc::new(self.disks.clone()),
            disk_copier: Arc::new(self.storage.clone()),
            snapshots: Arc::new(self.storage.clone()),
            domains: Arc::new(self.storage.clone()),
            hardware: Arc::new(MachineHardware::new(config, self.storage.clone())),
            consoles: Arc::new(self.consoles.clone()),
            agents: Arc::new(self.agents.clone()),
            join_tokens: Arc::new(JoinTokenEncoder),
            ca_generator: Arc::new(NewCas),
            metrics: Arc::default(),
            rates: Arc::default(),
            placing: Arc::default(),
            digests: Arc::default(),
            uploads: Arc::default(),
            sign_ins: Arc::default(),
            scoped_backup: Arc::default(),
            apps: Arc::default(),
        })
    }

    /// Starts the work on VMs. All of it but the reconciler ends with `stop`.
    pub fn start(
        &self,
        config: &Config,
        machine: Machine,
        tracker: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<Started, WorkloadError> {
        let Self { me, ref consensus, ref periodic, .. } = *self;
        let Machine { cluster, hypervisor, domains, pools, .. } = machine;
        let layout = Layout::new(&config.node.data_dir);
        let unusable = |path| |source| WorkloadError::Directory { path, source };
        std::fs::create_dir_all(&domains.console_dir).map_err(unusable(domains.console_dir.clone()))?;
        let overrides = Overrides::open(layout.cluster().overrides(), Storage::Threads)?;
        let proposer = Arc::new(NodeProposer::new(me, consensus.clone()));
        let notes =
            Notes::open(layout.records(), me, cluster, consensus.clone()).map_err(unusable(layout.records()))?;
        let notes = Arc::new(notes);
        let jobs = Arc::new(Jobs::new(
            pools.clone(),
            hypervisor.clone(),
            machine.network.clone(),
            consensus.clone(),
            proposer.clone(),
            notes.clone(),
            self.tasks().clone(),
            layout.frozen(),
            MoveNotes::open(layout.moves()).map_err(unusable(layout.moves()))?,
            Leases::open(layout.leases(), layout.promises()).map_err(unusable(layout.leases()))?,
            machine.observer.clone(),
        ));
        let logs = SerialLogs::new(domains.console_dir.clone());
        let migrator = Arc::new(Migrator {
            me,
            jobs: jobs.clone(),
            links: machine.links,
            images: machine.images.clone(),
            domains: domains.clone(),
            logs: logs.clone(),
            usage: self.usage.clone(),
            observations: machine.observations.clone(),
        });
        let intent =
            ReplicaIntent::new(me, consensus.clone(), config.network.mtu, overrides.clone(), self.power.shutdown());
        let services = Services {
            hypervisor: hypervisor.clone(),
            volumes: pools,
            jobs: migrator.clone(),
            images: machine.images.clone(),
            network: machine.network,
            intent: Arc::new(intent.with_copy_check(machine.gossip).with_notes(notes.clone())),
            proposer: proposer.clone(),
            observations: machine.observations.clone(),
            clock: Arc::new(SystemClock),
        };
        let mut settings = Settings::new(u64::from_be_bytes(random::bytes()));
        settings.timeouts.grace = config.hypervisor.shutdown_grace;
        let reconciler = Arc::new(Reconciler::start(services, domains.clone(), settings));
        let replay = OverrideReplay::new(me, overrides.clone(), consensus.clone(), proposer, reconciler.clone());
        let monitor = Arc::new(PoolMonitor::new(me, jobs.clone(), consensus.clone(), machine.pool_readings));
        let node = backups::Node {
            id: me,
            name: self.name.clone(),
            cluster,
            consensus: consensus.clone(),
            observer: machine.observer,
            jobs: jobs.clone(),
            repositories: self.backups.repositories.clone(),
            domains,
            unfinished: layout.restoring(),
            screens: layout.screens(),
            is_drill: layout.cluster().drill().exists(),
            outbox: self.outbox.clone(),
        };
        self.storage.attach(migrator.clone());
        self.reconciler.attach(reconciler.clone(), overrides);
        self.agents.attach(hypervisor.clone());
        self.consoles.attach(Consoles::start(self.name.clone(), hypervisor, logs, stop.clone()));
        tracker.spawn(migrator.clone().maintain_leases(periodic.clone(), stop.clone()));
        let upkeep: [futures::future::BoxFuture<'static, ()>; _] = [
            Box::pin(replay.run(stop.clone())),
            Box::pin(monitor.clone().run(periodic.clone())),
            Box::pin(jobs.clone().maintain(me, periodic.clone())),
            Box::pin(self.backups.attach(node, periodic.clone())),
            Box::pin(notes.clone().maintain(jobs.clone(), periodic.clone())),
            Box::pin(self.disks.clone().maintain(periodic.clone())),
            Box::pin(migrator.maintain_replicas(periodic.clone())),
        ];
        upkeep.into_iter().for_each(|work| drop(tracker.spawn(stop.clone().run_until_cancelled_owned(work))));
        let probes: Vec<Arc<dyn Probe>> = vec![
            Arc::new(self.disks.unused_disks.clone()),
            monitor,
            Arc::new(self.backups.clone()),
            Arc::new(NotesProbe(notes.clone())),
            Arc::new(FenceProbe { jobs: jobs.clone(), missing: Arc::default() }),
            Arc::new(DomainsProbe { storage: self.storage.clone(), restoring: layout.restoring() }),
        ];
        Ok(Started { reconciler, notes, jobs, probes })
    }
}
