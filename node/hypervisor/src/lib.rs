//! Running guests: the [`Hypervisor`] trait, its implementation with libvirt, and an in-memory fake for simulations.
//!
//! The input is a [`DomainSpec`], which is plain data. The output is [`Domain`]s, the observed states, and
//! [`DomainEvent`]s, which are only hints to check a state again and may be lost. A domain without our mark, or with
//! the mark of another cluster, is never listed and never touched through that trait. No libvirt type leaves this module, and nothing
//! here decides *whether* a guest may run: that is the job of `reconcile`.
//!
//! ```text
//!   reconcile ──> Hypervisor ──┬── libvirt/   lane (thread, queue, deadline) ──> session ──> ffi ──> libvirtd
//!      ▲                       └── fake/      in memory, with faults, on tokio's clock
//!      └────── DomainEvent, Health ─────────────┘
//! ```

pub mod agent;
pub mod devices;
mod disk_io;
mod domain;
mod element;
mod error;
mod extras;
pub mod fake;
mod for_jobs;
mod hanging;
pub mod import;
pub mod libvirt;
mod live;
mod mark;
mod migration;
mod oom;
mod pty;
pub mod serial;
pub mod xml;

pub use agent::AgentError;
pub use disk_io::IoUring;
pub use domain::{
    Accel, Card, Cpus, Disk, DiskCache, Domain, DomainEvent, DomainEventKind, DomainSpec, DomainState, Drive,
    ExtraDisk, Health, Machine, Memory, Nic, OffReason, PauseReason, Smbios, Usage,
};
pub use element::Element;
pub use error::{Cause, HypervisorError};
pub use extras::{DiskLimit, Extras, LiveExtras, MEMORY_BLOCK, UsbPlug};
pub use for_jobs::{
    BlockJob, BlockJobs, DomainDetails, FirmwareFiles, ForeignChange, ForeignDomain, ForeignDomains, FullHypervisor,
    TrialState, Trials, tpm_file,
};
pub use hanging::switch_off_hanging;
pub use libvirt::read_only_rules;
pub use libvirt::{Libvirt, LibvirtConfig};
pub use live::{Adjustment, Boot, Live, LiveCard, LiveDisk, StartMode};
pub use mark::Mark;
pub use migration::{Channel, Channels, HostFacts, Migrations, Outbound};
pub use waifud_storage::volumes::wire::Line;
pub use xml::{DomainType, domain_xml};

use async_trait::async_trait;
use std::{fmt::Debug, net::Ipv4Addr};
use tokio::sync::{broadcast, watch};
use waifud_model::{
    host::DeviceSource,
    ids::{Generation, VmId},
    name::{Names, VmName},
};

/// Runs guests on this node.
///
/// Every call returns: if the hypervisor does not respond in time, the result is [`HypervisorError::Hung`], and
/// whether the call took effect is unknown. All calls are idempotent: repeating a completed one is not an error. A
/// call's future may be dropped at any time; the call then takes effect or not, and repeating it repairs any partial
/// effect.
#[async_trait]
pub trait Hypervisor: Send + Sync + Debug {
    /// All domains of this cluster on this node, sorted by id. One bulk request, however many there are. An error never means
    /// that there are no domains.
    async fn list(&self) -> Result<Vec<Domain>, HypervisorError>;

    /// One domain, with its current state. None if there is no such domain, or only a foreign one of that name.
    async fn find(&self, vm: VmId) -> Result<Option<Domain>, HypervisorError>;

    /// Why a guest must not start with this device of the host. Blocks.
    fn device_obstacle(&self, source: &DeviceSource) -> Option<String> {
        devices::obstacle(source)
    }

    /// Whether any guest of this machine has this disk of the host open. Blocks.
    fn is_in_a_guest(&self, disk: &str) -> bool {
        devices::is_in_a_guest(disk)
    }

    /// The resource usage of the running domains, sorted by id. One bulk request. Domains that are busy are left out.
    async fn usage(&self) -> Result<Vec<Usage>, HypervisorError>;

    /// The IPv4 addresses that the guest's agent reports; none if no agent responds.
    async fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>, HypervisorError>;

    /// Sends one request to the guest's agent, and returns its answer, both as JSON. Use [`agent::Agent`] instead. A slow request
    /// may take a minute.
    async fn ask_agent(&self, _vm: VmId, _request: String, _is_slow: bool) -> Result<String, AgentError> {
        Err(AgentError::Absent)
    }

    /// Creates the domain, or updates its definition to `spec`. A running guest keeps its current hardware; the new
    /// definition applies at its next start. Fails with [`HypervisorError::Foreign`] if a foreign domain has that name or UUID.
    async fn define(&self, spec: &DomainSpec) -> Result<(), HypervisorError>;

    /// Starts the domain, and records in its mark the `generation` it was started for, the time, and the boot
    /// counters. If the guest is already on, only the generation is recorded, and the guest stays running or paused
    /// as it is. Fails if the domain is not defined.
    async fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<(), HypervisorError>;

    /// Records in the domain's mark that the guest's cloud-init has finished for this `instance` number of the VM,
    /// and emits a [`DomainEventKind::Definition`]. If that is already recorded, no event is emitted. Fails if the domain is
    /// not defined.
    async fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<(), HypervisorError>;

    /// Pauses the guest. Its memory is kept, and the guest does not notice. A domain that is off or not defined is an error; a
    /// paused guest is not.
    async fn suspend(&self, vm: VmId) -> Result<(), HypervisorError>;

    /// Resumes a paused guest, whatever the reason for the pause was. A domain that is off or not defined is an error; a
    /// running guest is not.
    async fn resume(&self, vm: VmId) -> Result<(), HypervisorError>;

    /// Applies a change to the running guest. The definition does not change; use [`Self::define`] for that. After a
    /// reduction of memory, the guest may still be giving some back when this returns. Fails if the guest is off, and with
    /// [`HypervisorError::NotLive`] if it cannot apply the change while it runs.
    async fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError>;

    /// Asks the guest to shut down, like a press of its power button. Returns once the guest was asked, before it is
    /// off. A domain that is not defined is an error; a guest that is off is not.
    async fn shutdown(&self, vm: VmId) -> Result<(), HypervisorError>;

    /// Powers the guest off by force. Data that the guest has not written to disk is lost. After an error, the guest may still
    /// run. A domain that is off or does not exist is not an error.
    async fn force_stop(&self, vm: VmId) -> Result<(), HypervisorError>;

    /// Removes the definition and everything that the hypervisor stores with it: saved memory, firmware variables, the
    /// TPM, snapshot records. The disks are kept. A running guest is an error; a domain that does not exist is not.
    async fn undefine(&self, vm: VmId) -> Result<(), HypervisorError>;

    /// The name of a domain's VM, and the VMs after which it starts.
    async fn start_order(&self, _vm: VmId) -> Result<(String, Names<VmName>), HypervisorError> {
        Ok(Default::default())
    }

    /// Opens the host's end of the guest's serial port; none if the guest is off. While nobody has it open, the
    /// guest's output goes only to the log. Open it once at a time: two readers would each get some of the bytes.
    async fn console(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError>;

    /// A new connection to the guest's screen, in RFB (RFC 6143), without authentication; none if the guest is off. Fails if
    /// the guest was started without a screen.
    async fn screen(&self, vm: VmId) -> Result<Option<Box<dyn Line>>, HypervisorError>;

    /// Subscribes to domain events from now on. A receiver that lags loses the oldest events, and should then check
    /// all domains.
    fn events(&self) -> broadcast::Receiver<DomainEvent>;

    fn health(&self) -> watch::Receiver<Health>;
}
