//! Wrappers that record every call that reconcile makes to its services, and can inject a fault before or after one. The calls are
//! found by running a scenario, so new steps are covered automatically.

use crate::{
    jobs::queue::Queue,
    reconcile::{ClaimStep, Claims, DesiredVm, DiskJobError, DiskJobs, EndStep, Ending},
};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    future::{Future, pending},
    io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{broadcast, watch};
use waifud_hypervisor::{
    Adjustment, Cause, Domain, DomainEvent, DomainSpec, Health, Hypervisor, HypervisorError, Line, StartMode, Usage,
};
use waifud_model::{
    digest::Blake3,
    ids::{Generation, TaskId, VmId},
    size::ByteSize,
    template::{ImageFormat, TemplateVersion},
    vm::{Mac, Vm},
};
use waifud_net::{
    Attachment, GuestNetwork, NetworkError, Reservation, SeenGuest,
    lease::{Ticket, Tickets},
};
use waifud_storage::{
    images::{ImageError, ImageStore},
    volumes::{DataVolume, Disks, NewDisk, Volume, VolumeError, Volumes},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// waifud is killed.
    Death,
    Error,
    Hang,
    NoSpace,
    /// No fault by itself: the call is halted until [`Interceptor::heal`], so that the test can break something else
    /// meanwhile.
    Halt,
}

impl Fault {
    /// The faults that need no help from the test.
    pub(super) const ALL: [Self; 4] = [Self::Death, Self::Error, Self::Hang, Self::NoSpace];
}

/// A moment at which a fault can strike: before a call, or after it was carried out but before the caller gets the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Boundary {
    pub(super) call: &'static str,
    pub(super) done: bool,
}

/// A boundary, and how often it had been passed before.
pub(super) type Place = (Boundary, usize);

#[derive(Debug, Default)]
struct Script {
    passed: Vec<Boundary>,
    armed: Option<(Place, Fault)>,
    struck: Option<(Boundary, Fault)>,
}

/// Records the calls and injects the fault.
#[derive(Debug)]
pub(super) struct Interceptor {
    script: Mutex<Script>,
    /// True while a call is halted: the test must now kill waifud or break something else.
    pub(super) halted: watch::Sender<bool>,
    healed: watch::Sender<bool>,
}

/// How long a hung call takes to fail, as with libvirt.
const HUNG: Duration = Duration::from_secs(25);

impl Interceptor {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            script: Mutex::default(),
            halted: watch::Sender::new(false),
            healed: watch::Sender::new(false),
        })
    }

    /// Starts a new recording, and injects a fault at this place. The fault lasts until [`Self::heal`].
    pub(super) fn arm(&self, armed: Option<(Place, Fault)>) {
        *self.script.lock() = Script { armed, ..Script::default() };
    }

    pub(super) fn heal(&self) {
        let mut script = self.script.lock();
        script.armed = None;
        script.struck = None;
        self.halted.send_replace(false);
        self.healed.send_replace(true);
    }

    /// All places that were passed since the fault was armed.
    pub(super) fn places(&self) -> Vec<Place> {
        let passed = self.passed();
        let before = |at: usize| passed[..at].iter().filter(|boundary| **boundary == passed[at]).count();
        (0..passed.len()).map(|at| (passed[at], before(at))).collect()
    }

    /// All boundaries that were passed since the fault was armed.
    pub(super) fn passed(&self) -> Vec<Boundary> {
        self.script.lock().passed.clone()
    }

    /// The boundary at which the fault struck.
    pub(super) fn struck(&self) -> Option<Boundary> {
        self.script.lock().struck.map(|(boundary, _)| boundary)
    }

    fn cross(&self, boundary: Boundary) -> Option<Fault> {
        let mut script = self.script.lock();
        let before = script.passed.iter().filter(|passed| **passed == boundary).count();
        script.passed.push(boundary);
        if let Some((place, fault)) = script.armed
            && place == (boundary, before)
        {
            script.struck = Some((boundary, fault));
        }
        script.struck.filter(|(struck, _)| *struck == boundary).map(|(_, fault)| fault)
    }

    /// Makes a call, unless the fault strikes. `hung` is how long a hung call takes to fail; none means forever.
    async fn call<T, E>(
        &self,
        call: &'static str,
        hung: Option<Duration>,
        fails: impl Fn(Fault) -> E,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.pass(Boundary { call, done: false }, hung).await.map_err(&fails)?;
        let answer = work.await;
        self.pass(Boundary { call, done: true }, hung).await.map_err(&fails)?;
        answer
    }

    async fn pass(&self, boundary: Boundary, hung: Option<Duration>) -> Result<(), Fault> {
        match (self.cross(boundary), hung) {
            (None, _) => return Ok(()),
            (Some(Fault::Death), _) => {
                self.halted.send_replace(true);
                pending().await
            }
            (Some(Fault::Halt), _) => {
                self.halted.send_replace(true);
                self.until_healed().await;
                return Ok(());
            }
            (Some(Fault::Hang), Some(after)) => tokio::time::sleep(after).await,
            (Some(Fault::Hang), None) => {
                self.until_healed().await;
                return Ok(());
            }
            (Some(fault), _) => return Err(fault),
        }
        Err(Fault::Hang)
    }

    async fn until_healed(&self) {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.healed.subscribe().wait_for(|healed| *healed).await;
    }

    pub(super) fn hypervisor(self: &Arc<Self>, real: Arc<dyn Hypervisor>) -> Arc<dyn Hypervisor> {
        Arc::new(Intercepted { real, interceptor: Arc::clone(self) })
    }

    pub(super) fn jobs(self: &Arc<Self>, real: Arc<dyn DiskJobs>) -> Arc<dyn DiskJobs> {
        Arc::new(Intercepted { real, interceptor: Arc::clone(self) })
    }

    pub(super) fn volumes(self: &Arc<Self>, real: Arc<dyn Volumes>) -> Arc<dyn Volumes> {
        Arc::new(Intercepted { real, interceptor: Arc::clone(self) })
    }

    pub(super) fn images(self: &Arc<Self>, real: Arc<dyn ImageStore>) -> Arc<dyn ImageStore> {
        Arc::new(Intercepted { real, interceptor: Arc::clone(self) })
    }

    pub(super) fn network(self: &Arc<Self>, real: Arc<dyn GuestNetwork>) -> Arc<dyn GuestNetwork> {
        Arc::new(Intercepted { real, interceptor: Arc::clone(self) })
    }
}

#[derive(Debug)]
struct Intercepted<T: ?Sized> {
    interceptor: Arc<Interceptor>,
    real: Arc<T>,
}

impl Intercepted<dyn Hypervisor> {
    async fn of<T>(
        &self,
        what: &'static str,
        vm: Option<VmId>,
        work: impl Future<Output = Result<T, HypervisorError>>,
    ) -> Result<T, HypervisorError> {
        let fails = |fault| match (fault, vm) {
            (Fault::Hang, _) => HypervisorError::Hung { what, after: HUNG },
            (Fault::NoSpace, Some(vm)) => {
                HypervisorError::Refused { what, vm, source: Cause::new("No space left on device") }
            }
            (_, Some(vm)) => HypervisorError::Refused { what, vm, source: Cause::new("injected") },
            (_, None) => HypervisorError::Failed { what, source: Cause::new("injected") },
        };
        self.interceptor.call(what, Some(HUNG), fails, work).await
    }
}

#[async_trait]
impl Hypervisor for Intercepted<dyn Hypervisor> {
    async fn list(&self) -> Result<Vec<Domain>, HypervisorError> {
        self.of("list", None, self.real.list()).await
    }

    async fn find(&self, vm: VmId) -> Result<Option<Domain>, HypervisorError> {
        self.of("find", Some(vm), self.real.find(vm)).await
    }

    async fn usage(&self) -> Result<Vec<Usage>, HypervisorError> {
        self.real.usage().await
    }

    async fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>, HypervisorError> {
        self.of("ask the agent of", Some(vm), self.real.agent_addresses(vm)).await
    }

    async fn define(&self, spec: &DomainSpec) -> Result<(), HypervisorError> {
        self.of("define", Some(spec.vm), self.real.define(spec)).await
    }

    async fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<(), HypervisorError> {
        self.of("start", Some(vm), self.real.start(vm, generation, mode)).await
    }

    async fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<(), HypervisorError> {
        self.of("note the cloud-init of", Some(vm), self.real.note_cloud_init(vm, instance)).await
    }

    async fn suspend(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.of("suspend", Some(vm), self.real.suspend(vm)).await
    }

    async fn resume(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.of("resume", Some(vm), self.real.resume(vm)).await
    }

    async fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError> {
        self.of("adjust", Some(vm), self.real.adjust(vm, adjustment)).await
    }

    async fn shutdown(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.of("shut down", Some(vm), self.real.shutdown(vm)).await
    }

    async fn force_stop(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.of("force off", Some(vm), self.real.force_stop(vm)).await
    }

    async fn undefine(&self, vm: VmId) -> Result<(), HypervisorError> {
        self.of("undefine", Some(vm), self.real.undefine(vm)).await
    }

    async fn console(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.real.console(vm).await
    }

    async fn screen(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError> {
        self.real.screen(vm).await
    }

    fn events(&self) -> broadcast::Receiver<DomainEvent> {
        self.real.events()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.real.health()
    }
}

impl Intercepted<dyn Volumes> {
    async fn of<T>(
        &self,
        call: &'static str,
        vm: Option<VmId>,
        work: impl Future<Output = Result<T, VolumeError>>,
    ) -> Result<T, VolumeError> {
        let dir = || PathBuf::from("/fake/volumes");
        let fails = |fault| match (fault, vm) {
            (Fault::NoSpace, Some(vm)) => VolumeError::NoSpace { vm, dir: dir() },
            _ => VolumeError::Io { doing: "use", path: dir(), source: io::Error::other("injected") },
        };
        self.interceptor.call(call, None, fails, work).await
    }
}

#[async_trait]
impl Volumes for Intercepted<dyn Volumes> {
    async fn ensure(
        &self,
        vm: VmId,
        disk_life: u32,
        base: Option<(&Path, ImageFormat)>,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.of("make a root disk", Some(vm), self.real.ensure(vm, disk_life, base, size, new)).await
    }

    async fn find(&self, vm: VmId, disk_life: u32) -> Result<Option<Volume>, VolumeError> {
        self.of("find a root disk", Some(vm), self.real.find(vm, disk_life)).await
    }

    async fn disks(&self, vm: VmId) -> Result<Disks, VolumeError> {
        self.of("list disks", Some(vm), self.real.disks(vm)).await
    }

    async fn missing(&self, vm: VmId) -> Result<Disks, VolumeError> {
        self.of("list missing disks", Some(vm), self.real.missing(vm)).await
    }

    async fn remove_old_lives(&self, vm: VmId, keep: u32) -> Result<(), VolumeError> {
        self.of("remove old root disks", Some(vm), self.real.remove_old_lives(vm, keep)).await
    }

    async fn ensure_data(
        &self,
        vm: VmId,
        disk: &DataVolume,
        size: ByteSize,
        new: &NewDisk,
    ) -> Result<Volume, VolumeError> {
        self.of("make a disk", Some(vm), self.real.ensure_data(vm, disk, size, new)).await
    }

    async fn find_data(&self, vm: VmId, disk: &DataVolume) -> Result<Option<Volume>, VolumeError> {
        self.of("find a disk", Some(vm), self.real.find_data(vm, disk)).await
    }

    async fn remove_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.of("remove a disk", Some(vm), self.real.remove_data(vm, disk)).await
    }

    async fn keep_data(&self, vm: VmId, disk: &DataVolume) -> Result<(), VolumeError> {
        self.of("keep a disk", Some(vm), self.real.keep_data(vm, disk)).await
    }

    async fn write_seed(&self, vm: VmId, contents: Vec<u8>) -> Result<PathBuf, VolumeError> {
        self.of("write a seed", Some(vm), self.real.write_seed(vm, contents)).await
    }

    async fn set_aside(&self, vm: VmId, was: Option<&Vm>) -> Result<(), VolumeError> {
        self.of("move all disks aside", Some(vm), self.real.set_aside(vm, was)).await
    }

    async fn take_back(&self, vm: VmId) -> Result<(), VolumeError> {
        self.of("take disks back", Some(vm), self.real.take_back(vm)).await
    }

    async fn remove(&self, vm: VmId) -> Result<(), VolumeError> {
        self.of("remove all disks", Some(vm), self.real.remove(vm)).await
    }

    async fn list(&self) -> Result<Vec<VmId>, VolumeError> {
        self.of("list all disks", None, self.real.list()).await
    }
}

#[async_trait]
impl ImageStore for Intercepted<dyn ImageStore> {
    async fn ensure(&self, version: &TemplateVersion) -> Result<PathBuf, ImageError> {
        let dir = || PathBuf::from("/fake/images");
        let fails = |fault| match fault {
            Fault::NoSpace => ImageError::NoSpace { dir: dir(), needed: version.size, free: ByteSize::ZERO },
            _ => ImageError::Io { doing: "fetch", path: dir(), source: io::Error::other("injected") },
        };
        self.interceptor.call("fetch an image", None, fails, self.real.ensure(version)).await
    }

    async fn present(&self, version: Blake3) -> bool {
        self.real.present(version).await
    }
}

impl Intercepted<dyn GuestNetwork> {
    async fn of<T>(
        &self,
        doing: &'static str,
        work: impl Future<Output = Result<T, NetworkError>>,
    ) -> Result<T, NetworkError> {
        let fails = |fault| match fault {
            Fault::Hang => NetworkError::Hung { doing, after: HUNG },
            fault => NetworkError::Libvirt { doing, message: format!("injected: {fault:?}") },
        };
        self.interceptor.call(doing, Some(HUNG), fails, work).await
    }
}

#[async_trait]
impl GuestNetwork for Intercepted<dyn GuestNetwork> {
    async fn reserve(&self, vm: VmId, ip: Ipv4Addr, mac: Mac) -> Result<(), NetworkError> {
        self.of("reserve an address", self.real.reserve(vm, ip, mac)).await
    }

    async fn release(&self, vm: VmId, ip: Ipv4Addr) -> Result<(), NetworkError> {
        self.of("release an address", self.real.release(vm, ip)).await
    }

    async fn reserved(&self) -> Result<Vec<Reservation>, NetworkError> {
        self.of("list reservations", self.real.reserved()).await
    }

    async fn seen_guests(&self) -> Result<Vec<SeenGuest>, NetworkError> {
        self.of("scan the network", self.real.seen_guests()).await
    }

    async fn enforce_rules(&self, guest: Ipv4Addr) -> Result<(), NetworkError> {
        self.of("enforce the rules", self.real.enforce_rules(guest)).await
    }

    async fn start_ticket(&self, ticket: Ticket) -> Result<(), NetworkError> {
        self.real.start_ticket(ticket).await
    }

    async fn give_tickets(&self, tickets: &Tickets) -> Result<(), NetworkError> {
        self.real.give_tickets(tickets).await
    }

    async fn tickets(&self) -> Result<Tickets, NetworkError> {
        self.real.tickets().await
    }

    async fn switch_ports(&self, cards: &[Mac], is_up: bool) -> Result<bool, NetworkError> {
        self.real.switch_ports(cards, is_up).await
    }

    fn attachment(&self) -> Attachment {
        self.real.attachment()
    }
}

impl Intercepted<dyn DiskJobs> {
    async fn of<T>(
        &self,
        doing: &'static str,
        work: impl Future<Output = Result<T, DiskJobError>>,
    ) -> Result<T, DiskJobError> {
        self.interceptor.call(doing, Some(HUNG), |fault| format!("injected: {fault:?}").into(), work).await
    }
}

#[async_trait]
impl DiskJobs for Intercepted<dyn DiskJobs> {
    fn queue(&self, vm: VmId) -> Arc<Queue> {
        self.real.queue(vm)
    }

    fn follow_record(&self, id: VmId, vm: Option<&Vm>) {
        self.real.follow_record(id, vm);
    }

    async fn changed(&self) -> VmId {
        self.real.changed().await
    }

    fn report(&self, vm: VmId, message: String) {
        self.real.report(vm, message);
    }

    async fn ending(&self, vm: VmId, is_assigned: bool) -> Result<Option<Ending>, DiskJobError> {
        self.of("look for an ending", self.real.ending(vm, is_assigned)).await
    }

    async fn claims(&self, desired: &DesiredVm) -> Result<Claims, DiskJobError> {
        self.of("look at the claims", self.real.claims(desired)).await
    }

    async fn full_pool(&self, vm: &Vm) -> Result<Option<String>, DiskJobError> {
        self.real.full_pool(vm).await
    }

    async fn end(&self, vm: VmId, ending: &Ending, step: EndStep) -> Result<(), DiskJobError> {
        self.of("take a step of an ending", self.real.end(vm, ending, step)).await
    }

    async fn claim(&self, vm: &Vm, step: ClaimStep) -> Result<(), DiskJobError> {
        self.of("take a step of a claim", self.real.claim(vm, step)).await
    }

    async fn send_vm(&self, vm: VmId, id: TaskId) -> Result<(), DiskJobError> {
        self.real.send_vm(vm, id).await
    }

    async fn save_replaced(&self, vm: &Vm) -> Result<(), DiskJobError> {
        self.real.save_replaced(vm).await
    }

    async fn install_variables(&self, vm: &Vm) -> Result<(), DiskJobError> {
        self.real.install_variables(vm).await
    }

    async fn fence(&self, vm: &Vm) -> Result<(), DiskJobError> {
        self.of("fence", self.real.fence(vm)).await
    }

    async fn register(&self, vm: VmId) -> Result<(), DiskJobError> {
        self.of("register", self.real.register(vm)).await
    }

    async fn hand_over(&self, vm: &Vm) -> Result<(), DiskJobError> {
        self.real.hand_over(vm).await
    }
}
