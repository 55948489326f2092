//! A machine, and the daemon that runs on it.

use super::{apps::Guests, line::Line, process::Process};
use crate::sim::{
    Planted,
    fabric::Fabric,
    gossip::{self, Gossip},
    host::join_data,
    node::STORAGE,
};
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use axum::{Router, body::Body};
use http::{Request, Response};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};
use tower::ServiceExt as _;
use waifud_api::{doctor::Finding, vm::Fetching};
use waifud_backup::fake::FakeTarget;
use waifud_consensus::{Handle, Timing};
use waifud_control::ports::{Doctor, Downloads, Images, ImportError, Imported, Notice, Notifier, Upload};
use waifud_hypervisor::{Accel, Hypervisor as _, fake::FakeHypervisor};
use waifud_model::{
    alert::AlertChange,
    checksum::Checksum,
    command::NewNode,
    digest::Blake3,
    ids::{ClusterId, NodeId, TaskId},
    node::{Arch, Capacity},
    size::ByteSize,
    storage::{NodePools, PoolKind},
    template::{Progress, RemoteFile, RemoteHead, TemplateVersion, Validator},
};
use waifud_net::fake::FakeNetwork;
use waifud_node::{
    config::Config,
    daemon::{Arrivals, Machine, OtherPorts, Started, VmService},
};
use waifud_storage::{
    images::{ImageError, ImageStore},
    owner::Owner,
    volumes::{
        CephAccess, Claimant, PoolSettings, Pools,
        fake_ceph::{FakeCeph, POOL},
        fake_files::FakeFiles,
    },
};
use waifud_vms::reconcile::{Clock as _, DomainDefaults, SystemClock};
use waifud_web::{App, Parts};

pub(super) const CLUSTER: [u8; 16] = [7; 16];
/// The pools of each machine, and their directories.
pub(super) const POOLS: [(&str, &str); 2] = [("default", "volumes"), ("fast", "fast")];
/// Small, so that a few sectors fill a pool.
pub(super) const RESERVE: ByteSize = ByteSize::bytes(4096);
/// The name of the pool on NFS, and of a host's link to the server.
pub(super) const SHARE: &str = "nas";
const KEYRING: &str = "keyring";
pub(super) const KEEP_DELETED: Duration = Duration::from_mins(5);

/// What remains when the daemon crashes.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) node: NewNode,
    pub(super) dir: PathBuf,
    pub(super) hypervisor: FakeHypervisor,
    pub(super) files: FakeFiles,
    pub(super) network: Arc<FakeNetwork>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) button: Arc<super::power::Button>,
    pub(super) has_apps: bool,
    pub(super) has_share: bool,
    planted: Option<Planted>,
}

impl Host {
    pub(super) fn new(number: u8, dir: &Path, planted: Option<Planted>, ceph: Option<FakeCeph>) -> Result<Self> {
        let mut node = join_data(number)?;
        node.capacity = Capacity { cpus: 999, memory: ByteSize::gib(999), disk: ByteSize::gib(999), ..node.capacity };
        let dir = dir.join(node.name.as_str());
        for part in ["cluster", "images"] {
            fs::create_dir_all(dir.join(part))?;
        }
        let mut files = FakeFiles::default();
        files.pace = Duration::from_millis(100);
        files.flaw = planted.and_then(Planted::flaw);
        files.ceph = ceph;
        fs::write(dir.join(KEYRING), "")?;
        let hypervisor = FakeHypervisor::default();
        hypervisor.connect_files(files.clone(), dir.join("variables"));
        if planted == Some(Planted::IgnoredOpenDisk) {
            hypervisor.hide_open_disks();
        }
        hypervisor.set_clock(Arc::new(SystemClock));
        hypervisor.shutdown_takes(Duration::from_millis(700));
        Ok(Self {
            node,
            dir,
            hypervisor,
            files,
            network: Arc::default(),
            outbox: Arc::default(),
            button: Arc::default(),
            has_apps: false,
            has_share: false,
            planted,
        })
    }

    pub(super) fn pools(&self) -> Result<Pools> {
        let [default, (name, dir)] = POOLS;
        let place = self.dir.join(dir).display().to_string();
        let second = PoolSettings {
            name: name.parse()?,
            kind: PoolKind::Dir,
            place,
            reserve: Some(RESERVE),
            ceph: None,
            source: None,
        };
        let place = self.dir.join(SHARE).join("cluster").display().to_string();
        let share = PoolSettings { name: SHARE.parse()?, kind: PoolKind::Nfs, place, ..second.clone() };
        let mut named = Vec::from_iter([second].into_iter().chain(self.has_share.then_some(share)));
        if self.files.ceph.is_some() {
            let ceph =
                Some(CephAccess { user: "waifud".to_owned(), config: PathBuf::new(), keyring: self.dir.join(KEYRING) });
            named.push(PoolSettings {
                name: "ceph".parse()?,
                kind: PoolKind::Rbd,
                place: POOL.to_owned(),
                reserve: None,
                ceph,
                source: None,
            });
        }
        let pools = self.files.pools(&self.dir.join(default.1), Some(RESERVE))?;
        let owner = Owner::new(self.node.name.clone(), self.node.id, "simulated", false);
        Ok(pools.with(
            &named,
            Claimant { cluster: ClusterId::from_random(CLUSTER), owner, members: None },
            &NodePools::new(),
        )?)
    }

    pub(super) fn reboot(&self) {
        self.hypervisor.reboot_host();
        self.button.next_boot();
        *self.network.leases.lock() = Default::default();
    }

    /// The directory of the replica.
    pub(super) fn raft(&self) -> PathBuf {
        self.dir.join("cluster/raft")
    }
}

/// What connects the machines.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) fabric: Fabric,
    pub(super) gossip: Gossip,
    pub(super) target: FakeTarget,
    routers: Arc<Mutex<BTreeMap<NodeId, Listeners>>>,
}

type Listeners = (tokio::runtime::Handle, Router, Arrivals);

impl Network {
    pub(super) fn new(fabric: Fabric) -> Self {
        Self { fabric, gossip: Gossip::default(), target: FakeTarget::default(), routers: Arc::default() }
    }

    /// Lets a node serve a stream of a move. None if its daemon does not run.
    pub(super) fn arrive(&self, from: NodeId, at: NodeId, line: Box<dyn waifud_hypervisor::Line>) -> Option<()> {
        let (runtime, _, arrivals) = self.routers.lock().get(&at).cloned()?;
        runtime.spawn(async move { arrivals.serve(from, line).await });
        Some(())
    }

    /// Lets a node serve a request, until the result is dropped. None if its daemon does not run.
    pub(super) fn serve(&self, at: NodeId, request: Request<Body>) -> Option<AbortOnDropHandle<Response<Vec<u8>>>> {
        let (runtime, router, _) = self.routers.lock().get(&at).cloned()?;
        Some(AbortOnDropHandle::new(runtime.spawn(async move {
            let Ok(response) = router.oneshot(request).await;
            let (head, body) = response.into_parts();
            Response::from_parts(head, axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default().into())
        })))
    }
}

/// Dropping it is a crash.
#[derive(Debug)]
pub(super) struct Daemon {
    pub(super) consensus: Handle,
    pub(super) vms: VmService,
    _started: Started,
    me: NodeId,
    network: Network,
    pub(super) process: Process,
    stop: CancellationToken,
    tracker: TaskTracker,
}

impl Daemon {
    pub(super) fn start(host: &Host, network: &Network) -> Result<Self> {
        let process = Process::new()?;
        let (stop, tracker) = (CancellationToken::new(), TaskTracker::new());
        let assembled = process.run(assemble(host, network, &tracker, &stop));
        let (consensus, vms, started) = assembled.context("the start was interrupted")??;
        Ok(Self {
            consensus,
            vms,
            _started: started,
            me: host.node.id,
            network: network.clone(),
            process,
            stop,
            tracker,
        })
    }

    pub(super) fn ask_to_stop(&self) {
        self.stop.cancel();
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.tracker.is_empty()
    }

    /// Sets its monotonic clock forward.
    pub(super) fn skip(&self, time: Duration) {
        self.process.run(tokio::time::advance(time));
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.network.fabric.detach(self.me);
        self.network.gossip.leave(self.me);
        self.network.routers.lock().remove(&self.me);
    }
}

async fn assemble(
    host: &Host,
    network: &Network,
    tracker: &TaskTracker,
    stop: &CancellationToken,
) -> Result<(Handle, VmService, Started)> {
    let (me, Network { fabric, gossip, .. }) = (host.node.id, network.clone());
    let mut replica = waifud_consensus::Config::new(host.raft(), me, Arc::new(|| SystemClock.now()));
    replica.storage = STORAGE;
    // Heartbeats would otherwise take most of the CPU time.
    let [heartbeat, election_min, election_max] = [500, 500, 1500].map(Duration::from_millis);
    replica.timing = Timing { heartbeat, election_min, election_max, ..Timing::default() };
    let consensus = Handle::start(replica, fabric.transport(me), gossip.join(me)).await?;
    fabric.attach(me, consensus.clone());
    let reports = gossip.publisher(me);
    let health = host.hypervisor.health();
    let reports_libvirt = host.planted != Some(Planted::IgnoredLibvirt);
    tokio::spawn(async move {
        loop {
            gossip.publisher(me).publish_libvirt(reports_libvirt && !health.borrow().is_up());
            gossip.receive(me, &fabric, 0);
            sleep(gossip::ROUND).await;
        }
    });

    let mut config = Config::default();
    config.node.data_dir.clone_from(&host.dir);
    config.node.keep_deleted = KEEP_DELETED;
    let vms = VmService::new(
        &config,
        me,
        host.node.name.clone(),
        consensus.clone(),
        Arc::new(network.target.clone()),
        host.button.clone(),
    );
    let forwarder = Arc::new(Line { from: me, network: network.clone() });
    let machine = Machine {
        cluster: ClusterId::from_random(CLUSTER),
        links: forwarder.clone(),
        hypervisor: Arc::new(host.hypervisor.clone()),
        domains: DomainDefaults {
            accel: tokio::sync::watch::channel(Accel::Tcg).1,
            arch: Arch::X86_64,
            threads: 4,
            console_dir: host.dir.join("serial"),
        },
        pools: Arc::new(host.pools()?),
        images: Arc::new(ImageFiles(host.dir.join("images"))),
        network: host.network.clone(),
        observer: reports.clone(),
        observations: reports.clone(),
        pool_readings: reports.clone(),
        gossip: None,
    };
    let started = vms.start(&config, machine, tracker, stop)?;

    let absent = Arc::new(Absent);
    let ports =
        OtherPorts { observer: reports, forwarder, images: absent.clone(), downloads: absent.clone(), doctor: absent };
    let mut app = vms.app(&config, ports);
    if host.has_apps {
        app = App::new(Parts { agents: Arc::new(Guests(host.hypervisor.clone())), ..Parts::clone(&app) });
        tokio::spawn(waifud_web::maintain_apps(app.clone()));
    }
    tokio::spawn(waifud_control::failover::maintain(app.control.clone()));
    tokio::spawn(waifud_control::safety::maintain(app.control.clone()));
    tokio::spawn(waifud_control::power::maintain(app.control.clone()));
    tokio::spawn(waifud_control::expiry::maintain(app.control.clone(), config.node.data_dir.join("cluster")));
    tokio::spawn(waifud_control::boot_tests::maintain(app.control.clone(), app.clone()));
    tokio::spawn(waifud_control::alerts::maintain(app.control.clone(), host.outbox.clone()));
    tokio::spawn(waifud_control::moves::evacuation::maintain(app.control.clone()));
    network
        .routers
        .lock()
        .insert(me, (tokio::runtime::Handle::current(), waifud_web::router(app, |_| None), vms.arrivals()));
    Ok((consensus, vms, started))
}

/// The messages that a node has sent to people.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) sent: Mutex<Vec<Notice>>,
    unrecorded: Mutex<Vec<AlertChange>>,
}

#[async_trait]
impl Notifier for Outbox {
    fn unrecorded(&self) -> Vec<AlertChange> {
        self.unrecorded.lock().clone()
    }

    async fn post(&self, notices: Vec<Notice>, unrecorded: Vec<AlertChange>) {
        self.sent.lock().extend(notices);
        *self.unrecorded.lock() = unrecorded;
    }
}

/// The directory of images. Each is one sector, which begins with the image's digest.
#[derive(Debug)]
struct ImageFiles(PathBuf);

#[async_trait]
impl ImageStore for ImageFiles {
    async fn ensure(&self, version: &TemplateVersion) -> Result<PathBuf, ImageError> {
        let path = self.0.join(format!("{}.raw", version.image()));
        match fs::write(&path, version.image().0.repeat(16)) {
            Ok(()) => Ok(path),
            Err(source) => Err(ImageError::Io { doing: "write", path, source }),
        }
    }

    async fn present(&self, image: Blake3) -> bool {
        self.0.join(format!("{image}.raw")).exists()
    }
}

/// The parts of a node that are not simulated.
#[derive(Debug)]
struct Absent;

fn refused<T>() -> Result<T, ImportError> {
    Err(ImportError::Url("the simulation has no uploads and no downloads".to_owned()))
}

#[async_trait]
impl Images for Absent {
    async fn import(&self, _: Upload, _: Option<Checksum>) -> Result<Imported, ImportError> {
        refused()
    }

    async fn release(&self, _: Blake3) {}

    fn fetching(&self, _: Blake3) -> Option<Fetching> {
        None
    }
}

#[async_trait]
impl Downloads for Absent {
    async fn image(&self, _: &RemoteFile, _: &watch::Sender<Progress>) -> Result<Imported, ImportError> {
        refused()
    }

    async fn probe(&self, _: &RemoteFile, _: Option<&Validator>) -> Result<Option<RemoteHead>, ImportError> {
        refused()
    }

    async fn text(&self, _: &str, _: Option<&Validator>) -> Result<Option<(RemoteHead, String)>, ImportError> {
        refused()
    }

    fn report(&self, _: TaskId, _: Option<Progress>) {}

    fn reported(&self, _: NodeId, _: TaskId) -> Option<Progress> {
        None
    }
}

#[async_trait]
impl Doctor for Absent {
    async fn examine(&self) -> Vec<Finding> {
        Vec::new()
    }
}
