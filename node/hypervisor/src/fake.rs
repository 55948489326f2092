//! An in-memory hypervisor, for simulations and for tests of code that uses [`Hypervisor`]. It follows the same
//! contract as libvirt; [`Faults`] and the methods below inject failures. Timing uses tokio's clock, timestamps come
//! from a [`Clock`] that the test provides, and nothing is random.
//!
//! The fake outlives the node that uses it, as guests outlive waifud: a simulation restarts a node by dropping
//! everything except its fakes.

mod agent;
mod guest;
mod jobs;
mod lines;
mod migration;
mod outside;
pub mod sample;

pub use outside::HypervisorOp;

use super::{
    Adjustment, AgentError, Cause, Domain, DomainEvent, DomainEventKind, DomainSpec, DomainState, FirmwareFiles,
    ForeignDomain, Health, Hypervisor, HypervisorError, Line, OffReason, PauseReason, StartMode, Usage,
};
use agent::Agents;
use async_trait::async_trait;
use guest::Guest;
use jobs::{OpenDisks, refused};
use lines::Lines;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::sync::{broadcast, watch};
use uuid::Uuid;
use waifud_common::clock::Clock;
use waifud_model::{
    host::DeviceSource,
    ids::{Generation, VmId},
    name::{Names, VmName},
    size::ByteSize,
};
use waifud_storage::volumes::{fake::FakeVolumes, fake_files::FakeFiles};
use waifud_tasks::faults::Faults;

/// The same deadline as the real libvirt implementation.
const DEADLINE: Duration = Duration::from_secs(25);
/// Enough for any test script. Tests may also let a reader lag behind.
const EVENTS: usize = 256;
/// A disk that each fake host has for its guests.
pub const HOST_DISK: &str = "/dev/disk/by-id/fake";

#[derive(Debug)]
struct World {
    guests: BTreeMap<VmId, Guest>,
    /// The disks that the guests see.
    volumes: Option<Arc<FakeVolumes>>,
    /// The files that the guests open, and the directory of their UEFI variables.
    files: Option<FakeFiles>,
    variables: PathBuf,
    foreign: BTreeMap<Uuid, ForeignDomain>,
    trials: BTreeSet<VmId>,
    clock: Option<Arc<dyn Clock>>,
    changes: Vec<(HypervisorOp, VmId)>,
    shutdown_takes: Duration,
    loses_events: bool,
    down: bool,
    pretending: BTreeSet<HypervisorOp>,
    /// A planted bug: guests run at once when they should begin paused.
    runs_at_once: bool,
    /// A planted bug: no disk of the host seems to be open.
    hides_open_disks: bool,
    lines: Lines,
    agents: Agents,
}

#[derive(Debug, Clone)]
pub struct FakeHypervisor {
    world: Arc<Mutex<World>>,
    /// Injected faults. An operation that hangs ends with [`HypervisorError::Hung`] after 25 s, as with libvirt.
    pub faults: Arc<Faults<HypervisorOp>>,
    events: broadcast::Sender<DomainEvent>,
    health: watch::Sender<Health>,
}

impl Default for FakeHypervisor {
    fn default() -> Self {
        let world = World {
            guests: BTreeMap::new(),
            volumes: None,
            files: None,
            variables: PathBuf::from("/fake/variables"),
            foreign: BTreeMap::new(),
            trials: BTreeSet::new(),
            clock: None,
            changes: Vec::new(),
            shutdown_takes: Duration::from_secs(3),
            loses_events: false,
            down: false,
            pretending: BTreeSet::new(),
            runs_at_once: false,
            hides_open_disks: false,
            lines: Lines::default(),
            agents: Agents::default(),
        };
        Self {
            world: Arc::new(Mutex::new(world)),
            faults: Arc::default(),
            events: broadcast::Sender::new(EVENTS),
            health: watch::Sender::new(Health::Up),
        }
    }
}

impl FakeHypervisor {
    fn emit(&self, vm: Option<VmId>, kind: DomainEventKind) {
        let world = self.world.lock();
        if !world.loses_events && !world.down {
            // Having no receivers is not an error.
            let _ = self.events.send(DomainEvent { vm, kind });
        }
    }

    fn set(&self, vm: VmId, state: DomainState, kind: DomainEventKind) {
        let changed = self.world.lock().guests.get_mut(&vm).map(|guest| guest.state = state).is_some();
        if changed {
            self.emit(Some(vm), kind);
        }
    }

    /// Stops a guest; if `start_count` is given, only if the guest has not been restarted since.
    fn stop(&self, vm: VmId, reason: OffReason, start_count: Option<u64>) {
        let stopped = {
            let world = &mut *self.world.lock();
            let hit = |guest: &&mut Guest| {
                guest.state.is_active() && start_count.is_none_or(|start_count| start_count == guest.start_count)
            };
            let guest = world.guests.get_mut(&vm).filter(hit);
            let stays = guest.map(|guest| {
                guest.go_off(reason);
                !guest.ours || guest.spec.is_some()
            });
            if stays.is_some() {
                world.lines.end(vm);
            }
            if stays == Some(false) {
                world.guests.remove(&vm);
            }
            stays.is_some()
        };
        if stopped {
            self.emit(Some(vm), DomainEventKind::Stopped);
        }
    }

    /// Records a call that changes something and applies injected faults. True if the call must only pretend to
    /// succeed.
    async fn only_pretends(&self, op: HypervisorOp, what: &'static str, vm: VmId) -> Result<bool, HypervisorError> {
        self.world.lock().changes.push((op, vm));
        self.meet(op, what, Some(vm)).await?;
        Ok(self.world.lock().pretending.contains(&op))
    }

    async fn meet(&self, op: HypervisorOp, what: &'static str, vm: Option<VmId>) -> Result<(), HypervisorError> {
        if self.world.lock().down {
            return Err(HypervisorError::Unavailable(Cause::new("injected: the daemon is away")));
        }
        match tokio::time::timeout(DEADLINE, self.faults.meet(op)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                let source = Cause::new(error.to_string());
                Err(match vm {
                    Some(vm) => HypervisorError::Refused { what, vm, source },
                    None => HypervisorError::Failed { what, source },
                })
            }
            Err(_) => Err(HypervisorError::Hung { what, after: DEADLINE }),
        }
    }

    /// Applies `f` to a guest of this cluster.
    fn with<T>(
        &self,
        vm: VmId,
        f: impl FnOnce(&mut Guest) -> Result<T, HypervisorError>,
    ) -> Result<T, HypervisorError> {
        match self.world.lock().guests.get_mut(&vm) {
            None => Err(HypervisorError::NoDomain(vm)),
            Some(guest) if !guest.ours => Err(HypervisorError::Foreign(vm)),
            Some(guest) => f(guest),
        }
    }
}

#[async_trait]
impl Hypervisor for FakeHypervisor {
    fn device_obstacle(&self, source: &DeviceSource) -> Option<String> {
        if *source == DeviceSource::Disk(HOST_DISK.to_owned()) { None } else { crate::devices::obstacle(source) }
    }

    fn is_in_a_guest(&self, disk: &str) -> bool {
        let is_hidden = self.world.lock().hides_open_disks;
        !is_hidden && !self.guests_with(disk).is_empty()
    }

    async fn list(&self) -> Result<Vec<Domain>, HypervisorError> {
        self.meet(HypervisorOp::List, "list the domains", None).await?;
        Ok(self.world.lock().guests.iter().filter(|(_, g)| g.ours).map(|(vm, g)| g.domain(*vm)).collect())
    }

    async fn find(&self, vm: VmId) -> Result<Option<Domain>, HypervisorError> {
        self.meet(HypervisorOp::Find, "look at", Some(vm)).await?;
        Ok(self.world.lock().guests.get(&vm).filter(|g| g.ours).map(|g| g.inspected(vm)))
    }

    async fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>, HypervisorError> {
        self.meet(HypervisorOp::Agent, "ask the agent of", Some(vm)).await?;
        // The fake's agents know no addresses.
        Ok(Vec::new())
    }

    async fn ask_agent(&self, vm: VmId, request: String, _is_slow: bool) -> Result<String, AgentError> {
        self.meet(HypervisorOp::Agent, "ask the agent of", Some(vm)).await?;
        self.answer_agent(vm, &request)
    }

    async fn usage(&self) -> Result<Vec<Usage>, HypervisorError> {
        self.meet(HypervisorOp::Usage, "measure the domains", None).await?;
        let world = self.world.lock();
        let running = world.guests.iter().filter(|(_, g)| g.ours && g.state.is_active());
        // A guest that does nothing: it uses one hundredth of a CPU, and half of its memory.
        Ok(running
            .map(|(vm, guest)| Usage {
                vm: *vm,
                cpu_ns: u64::try_from(guest.started_at.elapsed().as_nanos() / 100).unwrap_or(u64::MAX),
                waited_ns: 0,
                cpus: 1,
                memory: Some(ByteSize::bytes(guest.memory().as_bytes() / 2)),
                traffic: [Some(0); 4],
            })
            .collect())
    }

    async fn define(&self, spec: &DomainSpec) -> Result<(), HypervisorError> {
        let vm = spec.vm;
        if self.only_pretends(HypervisorOp::Define, "define", vm).await? {
            return Ok(());
        }
        match self.with(vm, |guest| {
            guest.ip = spec.nic.ip;
            guest.spec = Some(spec.clone());
            guest.edited = false;
            Ok(())
        }) {
            Err(HypervisorError::NoDomain(_)) => {
                self.world.lock().guests.insert(vm, Guest::new(spec));
            }
            other => other?,
        }
        self.emit(Some(vm), DomainEventKind::Definition);
        Ok(())
    }

    async fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Start, "start", vm).await? {
            return Ok(());
        }
        let (volumes, files, now) = {
            let world = self.world.lock();
            (world.volumes.clone(), world.files.clone(), world.clock.as_ref().map(|clock| clock.now()))
        };
        let runs_at_once = self.world.lock().runs_at_once;
        let began = self.with(vm, |guest| {
            let off = !guest.state.is_active();
            if let (true, Some(files), Some(spec)) = (off, &files, &guest.spec) {
                guest.open = OpenDisks::open(files, spec).map_err(refused(vm))?;
            }
            guest.started = Some(generation);
            if off {
                guest.boot(volumes.as_deref());
                guest.with_disks(vm, |_| Ok(()))?;
                guest.note_start(now);
                if mode == StartMode::Paused && !runs_at_once {
                    guest.state = DomainState::Paused(PauseReason::Asked);
                }
            }
            Ok(off)
        })?;
        if began {
            self.emit(Some(vm), DomainEventKind::Started);
        }
        Ok(())
    }

    async fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::NoteCloudInit, "note the cloud-init of", vm).await? {
            return Ok(());
        }
        if self.with(vm, |guest| Ok(guest.cloud_init_done.replace(instance) != Some(instance)))? {
            self.emit(Some(vm), DomainEventKind::Definition);
        }
        Ok(())
    }

    async fn suspend(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Suspend, "suspend", vm).await? {
            return Ok(());
        }
        let paused = self.with(vm, |guest| match guest.state {
            DomainState::Paused(_) => Ok(false),
            DomainState::Off(_) => Err(off("suspend", vm)),
            DomainState::Running | DomainState::ShuttingDown => {
                guest.state = DomainState::Paused(PauseReason::Asked);
                Ok(true)
            }
        })?;
        if paused {
            self.emit(Some(vm), DomainEventKind::Paused);
        }
        Ok(())
    }

    async fn resume(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Resume, "resume", vm).await? {
            return Ok(());
        }
        let resumed = self.with(vm, |guest| match guest.state {
            DomainState::Paused(_) => {
                guest.state = DomainState::Running;
                Ok(true)
            }
            DomainState::Off(_) => Err(off("resume", vm)),
            DomainState::Running | DomainState::ShuttingDown => Ok(false),
        })?;
        if resumed {
            self.emit(Some(vm), DomainEventKind::Started);
        }
        Ok(())
    }

    async fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Adjust, "adjust", vm).await? {
            return Ok(());
        }
        let volumes = self.world.lock().volumes.clone();
        let files = self.world.lock().files.clone();
        self.with(vm, |guest| {
            if let Some(files) = files
                && guest.state.is_active()
                && !guest.refuses_live_changes
            {
                guest.with_disks(vm, |open| open.adjust(&files, adjustment))?;
            }
            guest.adjust(vm, adjustment, volumes.as_deref())?;
            guest.with_disks(vm, |_| Ok(()))
        })
    }

    async fn shutdown(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Shutdown, "shut down", vm).await? {
            return Ok(());
        }
        let accepted = self.with(vm, |guest| {
            // libvirt refuses this too.
            if matches!(guest.state, DomainState::Paused(_)) {
                let source = Cause::new("domain is not running");
                return Err(HypervisorError::Refused { what: "shut down", vm, source });
            }
            Ok((guest.state == DomainState::Running && !guest.ignores_shutdown).then_some(guest.start_count))
        })?;
        if let Some(start_count) = accepted {
            let fake = self.clone();
            let takes = self.world.lock().shutdown_takes;
            tokio::spawn(async move {
                tokio::time::sleep(takes).await;
                fake.stop(vm, OffReason::ShutDown, Some(start_count));
            });
        }
        Ok(())
    }

    async fn force_stop(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::ForceStop, "stop", vm).await? {
            return Ok(());
        }
        match self.with(vm, |_| Ok(())) {
            Ok(()) => self.stop(vm, OffReason::Destroyed, None),
            Err(HypervisorError::NoDomain(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn undefine(&self, vm: VmId) -> Result<(), HypervisorError> {
        if self.only_pretends(HypervisorOp::Undefine, "undefine", vm).await? {
            return Ok(());
        }
        let running = |guest: &mut Guest| match guest.state.is_active() {
            true => Err(HypervisorError::Refused { what: "undefine", vm, source: Cause::new("the guest is running") }),
            false => Ok(()),
        };
        match self.with(vm, running) {
            Ok(()) => {
                let FirmwareFiles { variables, tpm } = self.firmware_of(vm);
                let removed = [variables, tpm].iter().try_for_each(|file| waifud_common::files::remove(file).map(drop));
                removed.map_err(|error| HypervisorError::Refused {
                    what: "undefine",
                    vm,
                    source: Cause::new(error.to_string()),
                })?;
                self.world.lock().guests.remove(&vm);
                self.emit(Some(vm), DomainEventKind::Definition);
                Ok(())
            }
            Err(HypervisorError::NoDomain(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn start_order(&self, vm: VmId) -> Result<(String, Names<VmName>), HypervisorError> {
        let order = |spec: &DomainSpec| (spec.title.to_string(), spec.extras.start_after.clone());
        self.with(vm, |guest| Ok(guest.spec.as_ref().map(order).unwrap_or_default()))
    }

    async fn console(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.meet(HypervisorOp::Console, "open the serial port of", Some(vm)).await?;
        self.open_console(vm)
    }

    async fn screen(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.meet(HypervisorOp::Screen, "open the screen of", Some(vm)).await?;
        self.open_screen(vm)
    }

    fn events(&self) -> broadcast::Receiver<DomainEvent> {
        self.events.subscribe()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }
}

fn off(what: &'static str, vm: VmId) -> HypervisorError {
    HypervisorError::Refused { what, vm, source: Cause::new("the guest is off") }
}
