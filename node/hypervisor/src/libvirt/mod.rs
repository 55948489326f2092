//! The libvirt implementation of [`Hypervisor`]. It uses several connections ("lanes"), each with a thread that makes
//! one call at a time. A slow call delays only the calls of its own lane, and each start has a lane for itself. The last
//! five are opened on first use, and so are those for guests in named pools (`groups.rs`). Lifecycle events come from the lane "look".
//!
//! ```text
//!   Libvirt ──┬── lane "look"    list, find, usage; lifecycle events ──┐
//!             ├── lane "change"  define, resume, adjust                │
//!             ├── lane "stop"    suspend, shut down, stop, undefine    ├──> libvirtd
//!             ├── lane "agent"   calls of the agents in guests         │
//!             ├── lane "disks"   snapshots, merges and moves           │
//!             ├── lane "moves"   guests that go to other hosts         │
//!             ├── lane "probe"   whether a guest would start           │
//!             ├── lane "foreign" imports and releases                  │
//!             ├── lane "console" serial ports and screens ─────────────┤
//!   event_loop (one a process): events, keep-alive, lost connections ──┘
//! ```

mod adjust;
mod agent;
mod apparmor;
mod block_jobs;
mod cards;
mod ceph;
mod config;
mod cpus;
mod crash_reason;
mod define;
pub mod event_loop;
mod explain;
mod ffi;
mod files;
mod foreign;
mod groups;
mod lane;
mod live;
mod measure;
mod memory;
mod migration;
mod power;
mod probe;
mod session;
mod state;
mod trial;

pub use apparmor::read_only_rules;
pub use config::LibvirtConfig;
pub use probe::probe_xml;

use super::{
    Adjustment, AgentError, Cause, Domain, DomainEvent, DomainEventKind, DomainSpec, Health, Hypervisor,
    HypervisorError, Line, StartMode, Usage, pty::Pty,
};
use adjust::{Awaited, Progress};
use async_trait::async_trait;
use lane::{Lane, Opener, Report};
use parking_lot::Mutex;
use session::{Marks, Session};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{broadcast, watch},
    time::{Instant, sleep},
};
use waifud_model::{
    ids::{Generation, VmId},
    name::{Names, PoolName, VmName},
};

/// How often to poll a guest while it completes a change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a guest may take to release a device: Linux needs this long to write back a disk that is in use. A guest
/// that does not see the request, because it is still booting or has no driver, never releases it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer than any start takes. It holds up no other call, and the caller has a deadline that fits the guest.
const START_WITHIN: Duration = Duration::from_hours(12);

/// For so many seconds, an installer gets a key. An emulated firmware needs half of them to get to the CD.
const KEY_PRESSES: u32 = 60;

/// How many events are kept for a receiver that is behind. One that lags further has to check all domains, which
/// costs one bulk request.
const EVENTS: usize = 1024;

#[derive(Debug)]
pub struct Libvirt {
    look: Arc<Lane>,
    /// Everything that writes the mark of a running guest must use this lane, because a mark is read, changed and written back.
    change: Arc<Lane>,
    /// Operations that take load off the host.
    stop: Arc<Lane>,
    /// Its health is not reported, because a problem with an agent in a guest is not one of the hypervisor.
    agent: Arc<Lane>,
    /// The others, by their names and by the guests that they are for.
    rare: Mutex<BTreeMap<(&'static str, groups::Group), Arc<Lane>>>,
    pools: Mutex<BTreeMap<VmId, BTreeSet<PoolName>>>,
    on_ceph: Mutex<BTreeSet<VmId>>,
    marks: Marks,
    probed: probe::Answers,
    /// How many CPUs those guests use that do not use all they have.
    used_cpus: Mutex<BTreeMap<VmId, u32>>,
    config: LibvirtConfig,
    events: broadcast::Sender<DomainEvent>,
    health: watch::Sender<Health>,
}

impl Libvirt {
    /// Starts to connect in the background, and retries without limit. It is not an error if libvirtd is not running
    /// yet.
    pub fn start(config: LibvirtConfig) -> Result<Self, HypervisorError> {
        // This must happen before the first connection, so it cannot be left to a lane's thread.
        event_loop::start().map_err(HypervisorError::Unavailable)?;
        let events = broadcast::Sender::new(EVENTS);
        let health = watch::Sender::new(Health::Unknown);
        let marks = Marks::default();
        let healths =
            Arc::new(LaneHealth { lanes: Mutex::new([const { Health::Unknown }; LANES]), worst: health.clone() });
        let report = |lane: usize| -> Report {
            let healths = Arc::clone(&healths);
            let events = events.clone();
            Arc::new(move |health: Health| {
                // Subscribers have missed events if this is not the first connection.
                if lane == LOOK && health.is_up() {
                    let _ = events.send(DomainEvent { vm: None, kind: DomainEventKind::Reconnected });
                }
                healths.set(lane, health);
            })
        };
        let look = Arc::new(Lane::start("look", opener(&config, &marks, Some(events.clone())), report(LOOK))?);
        let change = Arc::new(Lane::start("change", opener(&config, &marks, None), report(CHANGE))?);
        let stop = Arc::new(Lane::start("stop", opener(&config, &marks, None), report(STOP))?);
        let agent = Arc::new(Lane::start("agent", opener(&config, &marks, None), Arc::new(|_| ()))?);
        let (rare, pools, on_ceph, probed, used_cpus) = Default::default();
        Ok(Self { look, change, stop, agent, rare, pools, on_ceph, marks, probed, used_cpus, config, events, health })
    }

    /// A lane for one call, which may wait for a start.
    fn own_lane(&self) -> Result<Lane, HypervisorError> {
        Lane::start("start", opener(&self.config, &self.marks, None), Arc::new(|_| ()))
    }

    /// Waits for a guest to release a device. This does not occupy a lane, because other calls need those meanwhile.
    async fn await_release(&self, vm: VmId, what: &'static str, awaited: Awaited) -> Result<(), HypervisorError> {
        let until = Instant::now() + RELEASE_TIMEOUT;
        while self.progress(vm, awaited).await? != Progress::Done {
            if Instant::now() >= until {
                let why = Cause::new(format!("it did not let go within {} s", RELEASE_TIMEOUT.as_secs()));
                return Err(HypervisorError::NotLive { vm, what, why });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn progress(&self, vm: VmId, awaited: Awaited) -> Result<Progress, HypervisorError> {
        self.lane_of(vm, "look")?
            .call("look at a domain", self.config.look, move |session| session.progress(vm, awaited))
            .await
    }

    /// Sets the clock of a guest that was paused, because neither kvm-clock nor the TSC runs during a pause. Runs in
    /// the background, because the guest's agent may not answer.
    fn set_clock(&self, vm: VmId) {
        let agent = self.lane_of(vm, "agent");
        let within = self.config.look;
        tokio::spawn(async move {
            match async { agent?.call("set a guest's clock", within, move |session| session.set_clock(vm)).await }.await
            {
                Ok(true) => tracing::debug!(%vm, "set the guest's clock after a pause"),
                Ok(false) => {
                    tracing::info!(%vm, "no guest agent: the guest's clock stays behind until its NTP corrects it")
                }
                Err(error) => tracing::warn!(%vm, %error, "could not set the guest's clock after a pause"),
            }
        });
    }

    /// Answers the installer of Windows, which gives up a few seconds after "Press any key to boot from CD or DVD". Nobody has
    /// opened the screen by then. The keys end when the installer is loading.
    fn press_keys(&self, vm: VmId) {
        let Ok(lane) = self.lane_of(vm, "console") else { return };
        let within = self.config.look;
        tokio::spawn(async move {
            for _ in 0..KEY_PRESSES {
                match lane.call("press a key", within, move |session| session.press_key(vm)).await {
                    Ok(true) => sleep(Duration::from_secs(1)).await,
                    Ok(false) => break,
                    Err(error) => return tracing::warn!(%vm, %error, "could not press a key for an installer"),
                }
            }
        });
    }

    /// Changes something of a guest, on its lane with this name.
    async fn on<T: Send + 'static>(
        &self,
        vm: VmId,
        lane: &'static str,
        what: &'static str,
        f: impl FnOnce(&Session) -> Result<T, HypervisorError> + Send + 'static,
    ) -> Result<T, HypervisorError> {
        self.lane_of(vm, lane)?.call(what, self.config.change, f).await
    }
}

/// The number of lanes whose health is reported as the hypervisor's.
const LANES: usize = 3;
const LOOK: usize = 0;
const CHANGE: usize = 1;
const STOP: usize = 2;

fn opener(config: &LibvirtConfig, marks: &Marks, events: Option<broadcast::Sender<DomainEvent>>) -> Opener {
    let uri = config.uri.clone();
    let cluster = config.cluster;
    let marks = Arc::clone(marks);
    Arc::new(move || {
        let listener = events.clone().map(|events| -> ffi::Listener {
            let marks = Arc::clone(&marks);
            Box::new(move |uuid, event| {
                let Some(vm) = session::vm_of(uuid) else { return };
                let kind = state::event_kind(event);
                if kind == DomainEventKind::Definition {
                    marks.lock().remove(&vm);
                }
                // Having no receivers is not an error.
                let _ = events.send(DomainEvent { vm: Some(vm), kind });
            })
        });
        Session::open(&uri, cluster, Arc::clone(&marks), listener)
    })
}

/// The health of each of these lanes, and the worst of them.
struct LaneHealth {
    lanes: Mutex<[Health; LANES]>,
    worst: watch::Sender<Health>,
}

impl LaneHealth {
    fn set(&self, lane: usize, health: Health) {
        let mut lanes = self.lanes.lock();
        lanes[lane] = health;
        let severity = |health: &Health| match health {
            Health::Up => 0,
            Health::Unknown => 1,
            Health::Down(_) => 2,
            Health::Hung { .. } => 3,
        };
        if let Some(worst) = lanes.iter().max_by_key(|health| severity(health)) {
            // waifud keeps trying to reach a libvirtd that is down; only changes are reported.
            self.worst.send_if_modified(|reported| {
                let changed = reported != worst;
                reported.clone_from(worst);
                changed
            });
        }
    }
}

#[async_trait]
impl Hypervisor for Libvirt {
    async fn list(&self) -> Result<Vec<Domain>, HypervisorError> {
        self.look.call("list the domains", self.config.look, Session::list).await
    }

    async fn find(&self, vm: VmId) -> Result<Option<Domain>, HypervisorError> {
        let Some(domain) = self.look_at(vm).await? else { return Ok(None) };
        Ok(Some(self.with_used_memory(self.with_used_cpus(domain).await).await))
    }

    async fn usage(&self) -> Result<Vec<Usage>, HypervisorError> {
        self.measure().await
    }

    async fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>, HypervisorError> {
        self.lane_of(vm, "agent")?
            .call("ask a guest's agent", self.config.look, move |session| session.agent_addresses(vm))
            .await
    }

    async fn ask_agent(&self, vm: VmId, request: String, is_slow: bool) -> Result<String, AgentError> {
        let (lane, more) = if is_slow { ("slow agent", agent::SLOW_S) } else { ("agent", 0) };
        let ask = move |session: &Session| Ok(session.ask_agent(vm, &request, more));
        let within = self.config.look + Duration::from_secs(more.into());
        self.lane_of(vm, lane)?.call("ask a guest's agent", within, ask).await?
    }

    async fn define(&self, spec: &DomainSpec) -> Result<(), HypervisorError> {
        let vm = spec.vm;
        let spec = spec.clone();
        self.on(vm, "change", "define a domain", move |session| session.define(&spec)).await
    }

    async fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<(), HypervisorError> {
        let what = "start a guest";
        let start = move |session: &Session| session.start(vm, generation, mode);
        let needs_key = if self.outline(vm).await?.is_some_and(|domain| !domain.state.is_active()) {
            self.own_lane()?.call(what, START_WITHIN, start).await?
        } else {
            self.on(vm, "change", what, start).await?
        };
        if needs_key {
            self.press_keys(vm);
        }
        Ok(())
    }

    async fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<(), HypervisorError> {
        let note = move |session: &Session| session.note_cloud_init(vm, instance);
        if self.on(vm, "change", "note a guest's cloud-init", note).await? {
            // libvirt's lifecycle events do not cover metadata, so we emit one. Having no receivers is not an error.
            let _ = self.events.send(DomainEvent { vm: Some(vm), kind: DomainEventKind::Definition });
        }
        Ok(())
    }

    async fn suspend(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.on(vm, "pause", "suspend a guest", move |session| session.suspend(vm)).await
    }

    async fn resume(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.on(vm, "change", "resume a guest", move |session| session.resume(vm)).await? {
            self.set_clock(vm);
        }
        Ok(())
    }

    async fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError> {
        let what = adjustment.what();
        let change = adjustment.clone();
        let adjust = move |session: &Session| session.adjust(vm, &change);
        match self.on(vm, "change", "adjust a guest", adjust).await? {
            Some(awaited @ Awaited::Memory { .. }) => self.await_memory(vm, what, awaited).await,
            Some(awaited) => self.await_release(vm, what, awaited).await,
            None => match adjustment {
                Adjustment::Cpus(cpus) => self.use_cpus(vm, what, *cpus).await,
                _ => Ok(()),
            },
        }
    }

    async fn shutdown(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.on(vm, "pause", "shut a guest down", move |session| session.shutdown(vm)).await
    }

    async fn force_stop(&self, vm: VmId) -> Result<(), HypervisorError> {
        let what = "stop a guest";
        let stop = move |session: &Session| session.force_stop(vm);
        // A QEMU that is locking its memory ends only after that.
        let unless_starting = move |session: &Session| match session.outline(vm)? {
            Some((domain, _)) if domain.is_starting() => Ok(None),
            _ => stop(session).map(Some),
        };
        match self.on(vm, "stop", what, unless_starting).await? {
            Some(()) => Ok(()),
            None => self.own_lane()?.call(what, START_WITHIN, stop).await,
        }
    }

    async fn undefine(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.on(vm, "stop", "undefine a domain", move |session| session.undefine(vm)).await
    }

    async fn start_order(&self, vm: VmId) -> Result<(String, Names<VmName>), HypervisorError> {
        let lane = self.lane(groups::Group::local(self.read_pools(vm).await), "look")?;
        lane.call("look at a domain", self.config.look, move |session| session.start_order(vm)).await
    }

    async fn console(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        let lane = self.lane_of(vm, "console")?;
        let find = || lane.call("find a serial port", self.config.look, move |session| session.serial_port(vm));
        let Some(path) = find().await? else { return Ok(None) };
        let pty = Pty::open(&path).map_err(|error| HypervisorError::Refused {
            what: "open the serial port of",
            vm,
            source: Cause::new(format!("{}: {error}", path.display())),
        })?;
        // The kernel reuses terminal numbers: if the guest has just stopped, this terminal may belong to another
        // program.
        Ok((find().await? == Some(path)).then(|| Box::new(pty) as Box<dyn Line>))
    }

    async fn screen(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        let lane = self.lane_of(vm, "console")?;
        let opened = lane.call("open a screen", self.config.look, move |session| session.screen(vm)).await?;
        let Some(fd) = opened else { return Ok(None) };
        let stream = std::os::unix::net::UnixStream::from(fd);
        let line = stream.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(stream));
        line.map(|line| Some(Box::new(line) as Box<dyn Line>)).map_err(|error| HypervisorError::Refused {
            what: "open the screen of",
            vm,
            source: Cause::new(error.to_string()),
        })
    }

    fn events(&self) -> broadcast::Receiver<DomainEvent> {
        self.events.subscribe()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }
}
