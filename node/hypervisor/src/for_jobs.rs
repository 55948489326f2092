//! What only a VM's jobs ask of the hypervisor. Reconcile needs none of it.

use super::{DomainSpec, DomainState, Element, Hypervisor, HypervisorError, Migrations};
use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use uuid::Uuid;
use waifud_model::{ids::VmId, size::ByteSize};
use waifud_storage::volumes::{CephAccess, GuestStep};

type Result<T> = std::result::Result<T, HypervisorError>;

pub trait FullHypervisor: Hypervisor + BlockJobs + ForeignDomains + Migrations + Trials {}

impl<T: Hypervisor + BlockJobs + ForeignDomains + Migrations + Trials> FullHypervisor for T {}

/// The files of guests, and the steps that the storage returns for running ones.
#[async_trait]
pub trait BlockJobs: Sync {
    /// The files and devices that make up the disks of a guest; none if it is off.
    async fn open_files(&self, vm: VmId) -> Result<BTreeSet<PathBuf>>;

    /// The disk files of all domains on this host, including foreign ones. Fails unless that is known of all.
    async fn disk_files(&self) -> Result<BTreeSet<PathBuf>>;

    /// Carries out a switch, or begins a merge or a copy.
    async fn begin_step(&self, vm: VmId, step: GuestStep) -> Result<()>;

    /// The merge or copy of a guest, until it has ended or failed.
    async fn block_job(&self, vm: VmId) -> Result<Option<BlockJob>>;

    /// Ends the merge or copy of a guest, if it has one. With `pivot` the guest changes to its target, if it may write there.
    async fn end_block_job(&self, vm: VmId, pivot: bool) -> Result<()>;

    async fn firmware_files(&self, vm: VmId) -> Result<FirmwareFiles>;

    /// Lets guests log in to Ceph with the key in the text of this keyring.
    async fn add_ceph_key(&self, _access: &CephAccess, _keyring: &str) -> Result<()> {
        Ok(())
    }
}

/// Where a domain keeps its UEFI variables and the state of its TPM. Each file exists from the first start with it on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirmwareFiles {
    pub variables: PathBuf,
    pub tpm: PathBuf,
}

/// The file in which swtpm keeps the TPM 2.0 of the domain with this UUID.
pub fn tpm_file(uuid: impl std::fmt::Display) -> PathBuf {
    format!("/var/lib/libvirt/swtpm/{uuid}/tpm2/tpm2-00.permall").into()
}

/// A merge or copy that a guest is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockJob {
    pub done: ByteSize,
    pub total: ByteSize,
    /// True if it waits for the guest to change to its target. A merge below the top of a chain ends by itself.
    pub is_ready: bool,
}

/// Domains that are not waifud's, and the few changes that an import or a release needs.
///
/// The caller must have an administrator's request for the domain that it changes. A domain with the mark of any cluster is
/// never changed here.
#[async_trait]
pub trait ForeignDomains {
    /// All domains that do not belong to this cluster, by name.
    async fn foreign_domains(&self) -> Result<Vec<ForeignDomain>>;

    async fn foreign_domain(&self, uuid: Uuid) -> Result<Option<ForeignDomain>>;

    /// Asks libvirt about the disks and networks of a foreign domain.
    async fn foreign_details(&self, uuid: Uuid) -> Result<DomainDetails>;

    /// Whether libvirt has this network, with a bridge.
    async fn has_network(&self, name: &'static str) -> Result<bool>;

    /// Whether a network runs. A guest with a card in it does not start otherwise.
    async fn is_network_active(&self, name: &'static str) -> Result<bool>;

    /// Changes a foreign domain. Nothing happens if it is gone, or if its guest's state does not allow the change.
    async fn change_foreign(&self, uuid: Uuid, change: ForeignChange) -> Result<()>;

    /// Defines a domain without a mark.
    async fn define_foreign(&self, xml: String) -> Result<()>;

    async fn definition(&self, vm: VmId) -> Result<Option<String>>;
}

/// A domain that does not belong to this cluster.
#[derive(Debug, Clone)]
pub struct ForeignDomain {
    pub name: String,
    pub uuid: Uuid,
    /// Its definition, with passwords.
    pub xml: Element,
    pub state: DomainState,
    /// False if it has no definition, and so ends with its guest.
    pub persistent: bool,
    pub autostart: bool,
    /// Whether its memory is saved, for the next start.
    pub saved: bool,
    /// Whether it has the mark of another cluster.
    pub marked: bool,
    /// The files and devices of its disks, by libvirt's names for the disks.
    pub paths: BTreeMap<String, String>,
}

/// What libvirt knows about a domain besides its definition.
#[derive(Debug, Clone, Default)]
pub struct DomainDetails {
    /// The size of each disk in [`ForeignDomain::paths`], or why it is unknown.
    pub sizes: BTreeMap<String, std::result::Result<ByteSize, String>>,
    /// The bridges of the libvirt networks that it uses, if they have one.
    pub bridges: BTreeMap<String, String>,
    pub snapshots: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForeignChange {
    Resume,
    /// Press its power button.
    ShutDown,
    /// Remove its definition. Its disks, UEFI variables and TPM stay.
    Undefine,
    Autostart(bool),
    Start,
}

/// Boots a guest without network, to see whether a backup works. Its domain has no mark, and a random id that no VM has.
#[async_trait]
pub trait Trials {
    /// Starts the guest. libvirt switches it off if this daemon ends.
    async fn begin_trial(&self, spec: DomainSpec) -> Result<()>;

    async fn trial_state(&self, id: VmId) -> Result<TrialState>;

    /// A picture of its screen, as PNG.
    async fn trial_screen(&self, id: VmId) -> Result<Vec<u8>>;

    /// Removes the domain, if there is one.
    async fn end_trial(&self, id: VmId) -> Result<()>;
}

/// What a guest does that is booted for a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrialState {
    Off,
    On,
    /// Its agent has opened its channel.
    HasAgent,
}
