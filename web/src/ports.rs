//! The ports of this crate: traits for what it needs from its node. The node implements them.
//!
//! They give access to gossip ([`Observer`]), other nodes ([`Forwarder`]), the local image store ([`Images`]), the
//! local reconciler ([`Reconciler`]), the encoder of join tokens ([`JoinTokens`]), the wall clock and the source of
//! randomness. No trait here may refer to QUIC, gossip or libvirt, so that tests can use small fakes.

pub(crate) mod agents;
mod backups;
pub(crate) mod ca_generator;
pub(crate) mod consoles;
mod domains;
mod downloads;
pub(crate) mod finder;
pub(crate) mod hardware;
mod host_readings;
mod images;
mod notifier;
mod storage;

use crate::caller::Caller;
pub use agents::{AgentError, GuestAgents, NewFile};
use axum::body::Body;
pub use backups::{Backups, BackupsError, WantedRepository};
pub use ca_generator::{CaGenerator, GenerateCaError};
pub use consoles::{Attached, ConsoleError, Consoles, FromViewer, Line, Log, ToViewer, Viewer};
pub use domains::{Domains, OwnDomain};
pub use downloads::Downloads;
pub use hardware::HostHardware;
pub use host_readings::{DiskSpace, GuestCounters, HostReadings};
pub use images::{Copying, ImageCopies, Images, ImportError, Imported, Upload};
pub use notifier::{Notice, Notifier};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    str::FromStr,
    sync::Arc,
};
pub use storage::{
    DiskBlock, DiskBlocks, Exported, OwnSnapshot, PoolReadings, Requested, Sighting, Storage, StorageError, Survey,
};
use tokio::sync::watch;
use waifud_api::{
    cluster::StateDigest,
    disk::HostDisk,
    doctor::Finding,
    usage::{NodeUsage, UsageHistory, UsageSpan},
    vm::{LastError, PendingChange},
};
pub use waifud_common::clock::Clock;
use waifud_macros::async_trait;
use waifud_model::{
    digest::Blake3,
    hardware::DataDisk,
    ids::{NodeId, TokenId, VmId},
    level,
    observed::{VmObservation, VmUsage},
    size::ByteSize,
    state::ClusterInfo,
    time::Timestamp,
    vm::{Desired, Vm},
};

/// What this node knows about all nodes, including itself.
pub trait Observer: Send + Sync + fmt::Debug {
    /// The newest observations, with a notification whenever they change. This must be cheap, because every list calls
    /// it.
    fn observed(&self) -> watch::Receiver<Arc<Observed>>;

    /// What the node last reported of its pools.
    fn pools(&self, _node: NodeId) -> PoolReadings {
        PoolReadings::new()
    }

    /// What the node last reported of its own load.
    fn node_usage(&self, _node: NodeId) -> Option<NodeUsage> {
        None
    }

    /// What a guest of this node has used lately, or without a VM the node itself.
    fn usage_history(&self, _vm: Option<VmId>, _span: UsageSpan) -> UsageHistory {
        UsageHistory::default()
    }

    /// The last measurement of a guest that runs on this node.
    fn counters(&self, _vm: VmId) -> Option<GuestCounters> {
        None
    }

    /// The name and port at which browsers should open the node's panel, if it has reported them.
    fn panel_authority(&self, _node: NodeId) -> Option<String> {
        None
    }

    /// Whether the node reports that it cannot reach its libvirt.
    fn is_libvirt_down(&self, _node: NodeId) -> bool {
        false
    }

    /// How many bytes of images the node can still store. `None` if it does not report this, as in the first release.
    fn image_room(&self, _node: NodeId) -> Option<ByteSize> {
        None
    }
}

/// The observations of all nodes at one moment, including the answering one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    /// The observations by node. A node that was never heard is absent. Successive values share what has not changed.
    pub nodes: BTreeMap<NodeId, Arc<NodeSeen>>,
    /// True if every node that answers reports that this one was removed from the cluster. The replica may not know
    /// it.
    pub removed: bool,
    /// True if the others refuse this machine because it is a copy of a running node.
    pub copied: bool,
    /// The addresses of nodes that are no members any more, but still try to connect.
    pub former_members: Vec<std::net::SocketAddr>,
}

/// What is known of one node by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeSeen {
    pub alive: bool,
    /// If it is alive, since when. If it is silent, when it was last heard. A time that the node itself publishes is
    /// preferred, so that all nodes show the same.
    pub since: Timestamp,
    /// Why it has stopped taking part in the consensus, if it reported this. Its VMs keep running.
    pub halted: Option<String>,
    /// The last error of the connection to it, while there is no connection.
    pub connection_error: Option<String>,
    /// The version it runs, if it reported one.
    pub version: Option<String>,
    /// The newest feature level that its version supports.
    pub level: KnownLevel,
    /// The log index it has applied, if it reported one.
    pub applied: Option<u64>,
    /// The history of its copy of the state: zero before any takeover. `None` if it has no copy yet.
    pub history: Option<u64>,
    /// The history in which the answering node is no member, if this node refuses it for that reason.
    pub refuses_in: Option<u64>,
    /// The names of the VMs that were changed through it since the histories diverged, as text.
    pub changed: Option<String>,
    /// The digest of its copy of the state, from when the state last did not change.
    pub copy: Option<StateDigest>,
    /// Its VMs, as it last reported them.
    pub vms: BTreeMap<VmId, VmObservation>,
    /// The last measured resource usage of its running VMs. A change of usage alone is not published immediately.
    pub usage: BTreeMap<VmId, VmUsage>,
    /// The moment that each replica on it has.
    pub replicas: BTreeMap<VmId, Timestamp>,
    /// The addresses that its guests use on bridges.
    pub lan: BTreeMap<VmId, Vec<std::net::IpAddr>>,
    pub images: BTreeSet<Blake3>,
}

/// The newest feature level that a node's version supports, and since when the node has run such a version. Written as
/// `2 1766448000000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KnownLevel {
    pub level: u32,
    /// Since when the node has supported it.
    pub since: Timestamp,
}

impl Default for KnownLevel {
    /// The level of a node of the first release, which does not report levels.
    fn default() -> Self {
        Self { level: level::FIRST, since: Timestamp::default() }
    }
}

impl fmt::Display for KnownLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.level, self.since.0)
    }
}

impl FromStr for KnownLevel {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (level, since) = text.split_once(' ').unwrap_or((text, "0"));
        Ok(Self { level: level.parse()?, since: Timestamp(since.parse()?) })
    }
}

impl Observed {
    /// The version to which a node must be upgraded before it can take part again. It is the version of `me`, if the
    /// cluster's feature level is higher than the node supports.
    pub(crate) fn needed_version(&self, me: NodeId, node: NodeId, level: u32) -> Option<&str> {
        let seen = self.seen(node).filter(|seen| seen.version.is_some() && seen.level.level < level)?;
        seen.alive.then_some(self.seen(me)?.version.as_deref()).flatten()
    }

    /// The observations of a node, whether it is alive or silent.
    pub fn seen(&self, node: NodeId) -> Option<&NodeSeen> {
        self.nodes.get(&node).map(Arc::as_ref)
    }

    pub fn alive(&self, node: NodeId) -> Option<&NodeSeen> {
        self.seen(node).filter(|seen| seen.alive)
    }

    /// True if a live node has the image with this digest.
    pub(crate) fn has_image(&self, image: Blake3) -> bool {
        self.nodes.values().any(|seen| seen.alive && seen.images.contains(&image))
    }

    /// True if the node is alive and takes part in the consensus.
    pub fn takes_part(&self, node: NodeId) -> bool {
        self.alive(node).is_some_and(|seen| seen.halted.is_none())
    }
}

/// Sends an HTTP request to the same router on another node.
#[async_trait]
pub trait Forwarder: Send + Sync + fmt::Debug {
    /// Sends `request` on behalf of `caller` and returns the answer, whose body is still streaming.
    ///
    /// The caller's identity is sent in [`Caller::HEADER`]. The other node accepts it because the stream is
    /// authenticated as a member's. There is no timeout: the caller of this function drops the future to give up. All
    /// headers are passed on unchanged, including the request's id.
    ///
    /// If the node cannot be reached, or disconnects before the head of the answer.
    async fn forward(
        &self,
        to: NodeId,
        caller: &Caller,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, ForwardError>;
}

#[derive(Debug, thiserror::Error)]
#[error("node {to} did not answer")]
pub struct ForwardError {
    pub to: NodeId,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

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

    /// The acknowledged warnings: the name of each one's check, and what it has seen.
    async fn acknowledged(&self) -> std::io::Result<Vec<(String, String)>> {
        Ok(Vec::new())
    }

    /// Replaces them.
    async fn acknowledge(&self, _warnings: Vec<(String, String)>) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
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

pub(crate) fn draw<const N: usize>(random: &dyn Random) -> [u8; N] {
    let mut bytes = [0; N];
    random.fill(&mut bytes);
    bytes
}
