//! The ports: traits for what the decisions and the API need from their node. The node implements them.
//!
//! They give access to gossip ([`Observer`]), the local image store ([`Images`]), the
//! local reconciler ([`Reconciler`]), the encoder of join tokens ([`JoinTokens`]), the wall clock and the source of
//! randomness. No trait here may refer to QUIC, gossip or libvirt, so that tests can use small fakes.

pub mod agents;
mod backups;
pub mod ca_generator;
pub mod consoles;
mod disk_copier;
mod disk_status;
mod domains;
mod downloads;
mod failovers;
pub mod finder;
pub mod hardware;
mod host_readings;
mod host_switch;
mod images;
mod moves;
mod notifier;
mod observer;
mod snapshots;
mod storage;

pub use agents::{AgentError, GuestAgents, NewFile};
use async_trait::async_trait;
pub use backups::{Awaited, BackupTargets, Backups, BackupsError, WantedRepository};
pub use ca_generator::{CaGenerator, GenerateCaError};
pub use consoles::{Attached, ConsoleError, Consoles, FromViewer, Line, Log, ToViewer, Viewer};
pub use disk_copier::{DiskBlock, DiskBlocks, DiskCopier, Exported};
pub use disk_status::DiskStatus;
pub use domains::{Domains, OwnDomain, ReleasePlan};
pub use downloads::Downloads;
pub use failovers::{Failovers, FenceStatus, GivenLease};
pub use finder::{FindError, Finder};
pub use hardware::HostHardware;
pub use host_readings::{DiskSpace, GuestCounters, HostReadings};
pub use host_switch::{HostSwitch, Switch};
pub use images::{Copying, ImageCopies, Images, ImportError, Imported, Upload};
pub use moves::{Judgement, Moves, Survey};
pub use notifier::{Notice, Notifier};
pub use observer::{KnownLevel, NodeSeen, Observed, Observer, Outlook};
pub use snapshots::{OwnSnapshot, Requested, Snapshots};
use std::{fmt, net::SocketAddr};
pub use storage::{Diagnosis, PoolReadings, StorageError};
use waifud_api::{
    disk::HostDisk,
    doctor::{Check, Finding},
    vm::{LastError, PendingChange},
};
pub use waifud_common::clock::Clock;
use waifud_model::{
    hardware::DataDisk,
    ids::{TokenId, VmId},
    size::ByteSize,
    state::ClusterInfo,
    vm::{Desired, Vm},
};

/// The disk files on this node.
#[async_trait]
pub trait Disks: Send + Sync + fmt::Debug {
    /// Lists all disks, whether a VM uses them or not.
    async fn list(&self) -> Result<Vec<HostDisk>, DisksError>;

    /// Restarts the retention time of a deleted VM's disks, and returns the VM's last record. `None` if the disks are
    /// not here or the record is unknown.
    ///
    /// If the new time could not be stored.
    async fn renew(&self, vm: VmId) -> Result<Option<Vm>, DisksError>;

    /// Deletes a disk that no VM uses.
    ///
    /// If the disk may still exist.
    async fn delete(&self, file: &str) -> Result<(), DisksError>;

    /// The virtual size of a disk that no VM uses.
    ///
    /// If the size could not be read, or a guest has the disk open after all.
    async fn room(&self, file: &str) -> Result<ByteSize, DisksError>;

    /// Renames the file of a disk that no VM uses to the name for `disk` of `vm`, and returns the new name.
    ///
    /// If the file still has its old name.
    async fn rename(&self, file: &str, vm: VmId, disk: &DataDisk) -> Result<String, DisksError>;

    /// Takes a file that was deleted or attached out of the detached disks of its VM, which count in quotas.
    async fn forget_detached(&self, _file: &str) {}

    /// Undoes [`Self::rename`]. After an error it still has the new name.
    async fn rename_back(&self, renamed: &str, file: &str) -> Result<(), DisksError>;
}

pub type DisksError = Box<dyn std::error::Error + Send + Sync>;

/// A [`DisksError`] that is no fault of the node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DiskRefused(pub String);

/// This node's reconciler, which runs the VMs of this node.
#[async_trait]
pub trait Reconciler: Send + Sync + fmt::Debug {
    /// The details of `vm` that only its owner knows. `None` if this node has no task for it.
    fn details(&self, vm: VmId) -> Option<OwnerDetails>;

    /// Starts, stops, pauses or resumes a VM of this node without the cluster. It takes effect immediately, and the
    /// cluster is informed as soon as possible. `vm` is the record as this node has it. After an error nothing will be
    /// done.
    async fn power(&self, vm: &Vm, desired: Desired, grace: Option<u32>) -> Result<(), PowerError>;
}

/// The field of the pending change of a guest that is emulated although its node has KVM.
pub const ACCEL: &str = "accel";

/// The details of a VM that only its owner knows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OwnerDetails {
    /// The error that prevents it from reaching its desired state.
    pub last_error: Option<LastError>,
    /// The changes that take effect at the guest's next start.
    pub changes: Vec<PendingChange>,
    pub doing: Option<String>,
    /// Why nothing is done although the desired state is not reached, or another unusual condition.
    pub held: Option<String>,
    /// How often its guest has crashed and was restarted since it last ran well.
    pub restarts: u32,
    /// Whether its guest was ever started on this node.
    pub has_started: bool,
}

/// Why a VM's owner does not change its power state without the cluster.
#[derive(Debug, thiserror::Error)]
pub enum PowerError {
    /// The VM is not running, so it cannot be paused.
    #[error("it is not running")]
    NotRunning,
    /// The VM was started without the cluster. It can be paused once the cluster knows that it runs.
    #[error("it was started without the cluster, and can only be paused once the cluster knows this")]
    NotYet,
    #[error("this node runs no VMs yet")]
    NotReady,
    /// The change could not be stored, so it would be lost at a restart.
    #[error("the change could not be stored")]
    NotKept(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The node's self-check, which finds problems that only the node itself can see.
#[async_trait]
pub trait Doctor: Send + Sync + fmt::Debug {
    /// What monitoring systems watch on this host. Must not wait for other programs.
    fn readings(&self) -> HostReadings {
        HostReadings::default()
    }

    /// Runs all checks and returns the findings in a fixed order, including checks that passed. Takes at most two
    /// seconds, even if something hangs.
    async fn examine(&self) -> Vec<Finding>;

    /// The acknowledged warnings.
    async fn acknowledged(&self) -> std::io::Result<Vec<AcknowledgedWarning>> {
        Ok(Vec::new())
    }

    /// Replaces them.
    async fn acknowledge(&self, _warnings: Vec<AcknowledgedWarning>) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgedWarning {
    /// The name of its check.
    pub check: String,
    pub seen: String,
}

/// A part of the daemon that can examine itself.
#[async_trait]
pub trait Probe: Send + Sync + fmt::Debug {
    /// The check under which the doctor reports that this probe did not answer in time.
    fn check(&self) -> Check;

    /// Its findings, good ones included. Must not change anything.
    async fn findings(&self) -> Vec<Finding>;
}

pub trait JoinTokens: Send + Sync + fmt::Debug {
    /// Generates a secret for the token `id`, and encodes the token's text for the new machine.
    ///
    /// If the text could not be encoded.
    fn mint(&self, id: TokenId, cluster: &ClusterInfo, addresses: &[SocketAddr]) -> Result<MintedToken, MintError>;
}

/// The two parts of a join token: the text for the person, and the key for the replicated state.
#[derive(Clone)]
pub struct MintedToken {
    /// The text for the new machine. It contains the secret and is never stored.
    pub text: String,
    /// The key with which the proof of the secret is checked.
    pub key: [u8; 32],
}

impl fmt::Debug for MintedToken {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MintedToken").finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the join token could not be created")]
pub struct MintError(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// The source of randomness: ids, names and secrets are drawn from it.
pub trait Random: Send + Sync + fmt::Debug {
    fn fill(&self, bytes: &mut [u8]);
}

pub fn draw<const N: usize>(random: &dyn Random) -> [u8; N] {
    let mut bytes = [0; N];
    random.fill(&mut bytes);
    bytes
}
