//! The reasons why apply refuses a command. They are deterministic: every node refuses the same command for the same
//! reason.

use crate::{
    digest::Blake3,
    ids::{ForwardId, Generation, NodeId, RuleId, TokenId, VmId},
    labels::LabelError,
    limits::Excess,
    name::{BridgeName, NodeName, PeerName, TemplateName, VmName},
    scope::Scope,
    size::ByteSize,
    token::Role,
};
use serde::{Deserialize, Serialize};

/// Why a command was refused. A refused command does not change the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Reject {
    #[error("the cluster is already initialised")]
    AlreadyInitialised,
    /// The first command must be [`InitCluster`](crate::command::Command::InitCluster).
    #[error("the cluster is not initialised")]
    NotInitialised,
    #[error("the token is unknown, expired or revoked")]
    UnknownActor,
    #[error("this needs the role {needed}")]
    NotAllowed {
        /// The lowest role that allows it.
        needed: Role,
    },
    #[error("a token with a scope changes VMs only")]
    VmsOnly,
    #[error("the VM would not have the labels {scope}")]
    OutsideScope { scope: Scope },
    #[error("the token allows no new network card on bridge {bridge}")]
    BridgeNotAllowed { bridge: BridgeName, allowed: Vec<BridgeName> },
    #[error("the quota for VMs with {scope} is {excess}")]
    OverQuota {
        scope: Scope,
        /// The limit, and by how much it would be exceeded.
        excess: Excess,
    },
    #[error("node {0} may speak for itself and its own VMs only")]
    NotYours(NodeId),
    #[error("only a node does this, on its own account")]
    NodesOnly,
    #[error("the idempotency key was used for a different request")]
    KeyReused,
    #[error("there is no node {0}")]
    NoSuchNode(NodeId),
    #[error("node name {name} is taken by node {holder}")]
    NodeNameTaken { name: NodeName, holder: NodeId },
    #[error("the {what} of the new node is taken by node {holder}")]
    NodeTaken {
        /// "id", "key" or "address".
        what: String,
        holder: NodeId,
    },
    #[error("{count} VMs are placed on node {node}")]
    NodeHasVms { node: NodeId, count: u32 },
    #[error("the last node cannot be removed")]
    LastNode,
    #[error("node {0} is cordoned")]
    Cordoned(NodeId),
    #[error("join token {id} is {why}")]
    BadJoinToken {
        id: TokenId,
        /// "unknown", "expired" or "used up".
        why: String,
    },
    #[error("there is no token {0}")]
    NoSuchToken(TokenId),
    #[error("the id {0} is taken")]
    IdTaken(String),
    #[error("there is no VM {0}")]
    NoSuchVm(VmId),
    #[error("VM name {name} is taken by VM {holder} on node {node}")]
    VmNameTaken { name: VmName, holder: VmId, node: NodeId },
    #[error("VM {0} is being deleted")]
    VmDeleting(VmId),
    #[error("VM {0} is protected")]
    Protected(VmId),
    /// The desired state must be running for a reboot, and must not be stopped for a pause.
    #[error("VM {0} is not to run")]
    NotRunning(VmId),
    #[error("node {node} has no bridge {bridge} for VMs")]
    NoSuchBridge { node: NodeId, bridge: BridgeName },
    /// Only an image of another format can be used for this.
    #[error("template {template} is not {wanted}")]
    WrongFormat {
        template: TemplateName,
        /// "a CD (ISO 9660)".
        wanted: String,
    },
    #[error("VM {vm} is at generation {actual}, not {expected}")]
    Stale { vm: VmId, expected: Generation, actual: Generation },
    #[error("VM {0} was given another power command meanwhile")]
    PowerChanged(VmId),
    #[error("VM {0} is not being deleted")]
    NotDeleting(VmId),
    #[error("{field}: {why}")]
    BadSpec { field: String, why: String },
    /// The VM does not (or no longer) fit on the chosen node; the caller must repeat the placement.
    #[error("node {node} has {free} of {resource} left to promise, {wanted} are wanted")]
    DoesNotFit {
        node: NodeId,
        resource: Resource,
        /// How much is needed; bytes or CPUs.
        wanted: u64,
        /// How much is unallocated; bytes or CPUs.
        free: u64,
    },
    /// See [`CreateVm::beside_at_most`](crate::command::CreateVm::beside_at_most).
    #[error("node {0} has got other VMs since it was chosen")]
    Crowded(NodeId),
    #[error("there is no peer {0}")]
    NoSuchPeer(PeerName),
    #[error("the {what} of the new peer is taken by {holder}")]
    PeerTaken {
        what: String,
        /// The holder: "peer laptop", "node 1f…".
        holder: String,
    },
    #[error("no address is free for another peer")]
    NoPeerAddress,
    #[error("the cluster's cloud-init defaults are at generation {actual}, not {expected}")]
    StaleDefaults { expected: Generation, actual: Generation },
    #[error("no address is free in the subnet of node {0}")]
    NoAddress(NodeId),
    #[error("no subnet is free in the cluster's CIDR")]
    NoSubnet,
    #[error("there is no template {0}")]
    NoSuchTemplate(TemplateName),
    #[error("template {template} has no version {version}")]
    NoSuchVersion { template: TemplateName, version: Blake3 },
    #[error("a disk of {wanted} is smaller than the template's {least}")]
    DiskTooSmall { wanted: ByteSize, least: ByteSize },
    #[error("template {template} has version {version} already")]
    VersionExists { template: TemplateName, version: Blake3 },
    #[error("{count} VMs stand on template {template}")]
    TemplateInUse { template: TemplateName, count: u32 },
    /// Feature levels only rise, and only up to the newest that this build supports.
    #[error("feature level {wanted} cannot follow {current}")]
    BadFeatureLevel { wanted: u32, current: u32 },
    /// A constraint of the database refused the command. Apply should have checked this rule itself.
    #[error("the state refused it: {0}")]
    Constraint(String),
    /// The claim on a download is not the one that the command names.
    #[error("the download has ended, or another node has claimed it")]
    ClaimChanged,
    /// The template has no upstream, or another one than when its refresh began.
    #[error("template {0} has no source for this refresh")]
    NoUpstream(TemplateName),
    #[error("no catalog entry {0} was added to the cluster")]
    NoSuchEntry(TemplateName),
    #[error("VM {0} is moving to another node")]
    Migrating(VmId),
    /// The move that the command names has ended, or is in another phase.
    #[error("the move of VM {0} has gone on meanwhile")]
    MigrationChanged(VmId),
    #[error("{opening} is forwarded already")]
    ForwardTaken {
        opening: String,
        /// Whether the new forward has exactly this opening, and so could replace the present one.
        is_replaceable: bool,
    },
    #[error("there is no forward {0}")]
    NoSuchForward(ForwardId),
    /// The text says what the token lacks.
    #[error("{0}")]
    BeyondToken(String),
    #[error("there is no rule {0}")]
    NoSuchRule(RuleId),
    /// The node has the VM, its replica or its move, and counts only the memory of running VMs. The amounts are bytes.
    #[error("node {node} has too little memory for a start of VM {vm}")]
    NoRoomToStart { vm: VmId, node: NodeId, wanted: u64, free: u64 },
}

impl From<LabelError> for Reject {
    fn from(error: LabelError) -> Self {
        Self::BadSpec { field: "labels".to_owned(), why: error.to_string() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Cpus,
    /// Bytes of memory.
    Memory,
    /// Bytes of disk.
    Disk,
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Cpus => "CPUs",
            Self::Memory => "memory",
            Self::Disk => "disk",
        })
    }
}
