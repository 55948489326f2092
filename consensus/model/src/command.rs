//! What the log holds: typed commands in envelopes. Golden bytes pin their encoding; fields are only ever added.

mod create;

pub use create::{CreateVm, PreservedState};

use crate::{
    backup::BackupCommand,
    ca::CertificateAuthority,
    change::VmChange,
    cloud_init::{CloudDefaults, CloudInit, UserData},
    digest::{Blake3, Fingerprint},
    event::EventKind,
    expiry::Expiry,
    firewall::RuleCommand,
    forward::ForwardCommand,
    host::HostCommand,
    ids::{ClusterId, Generation, NodeId, TokenId, VmId},
    labels::LabelPatch,
    mesh::{MeshEnd, MeshKey, NetPeer},
    migration::MigrationCommand,
    name::{NodeName, PeerName, TemplateName, VmName},
    node::{Capacity, Node, Platform},
    safety::SafetyCommand,
    sso::SsoCommand,
    storage::StorageCommand,
    template::{TemplateCommand, TemplateVersion, VersionChange},
    time::Timestamp,
    token::{ApiToken, JoinToken, SessionCommand},
    vm::{Console, Desired, ImageRef, Vm},
};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::{fmt, net::SocketAddr, ops::Not, str::FromStr};

/// A command as it is written to the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// Makes repeating the request harmless.
    pub request: RequestKey,
    /// Who issued the command. Apply checks the actor's permissions again.
    pub actor: Actor,
    /// The time, stamped by the leader. Apply uses the later of this and the last applied time.
    pub at: Timestamp,
    pub command: Command,
}

/// Identifies a request among those of its actor. A repetition within the key's lifetime gets the first reply again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    /// The client's `Idempotency-Key`, or a fresh random one.
    pub key: String,
    /// BLAKE3 of the request. The same key with another body is refused.
    pub body: Blake3,
    /// Who chose the key; this decides how long it is remembered.
    pub origin: Origin,
}

/// Who chose a request key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A client: remembered for 24 hours.
    Client,
    /// A node, for its own retries: remembered for 10 minutes.
    Internal,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Actor {
    /// A process on a node's local socket; always an admin.
    Local {
        node: NodeId,
        /// The process's user id, as reported by the kernel.
        uid: u32,
    },
    /// The holder of an API token; its role is looked up at every apply.
    Token(TokenId),
    /// A node, acting on its own. It may act only for itself and its VMs.
    Node(NodeId),
}

impl Actor {
    /// Whose request keys these are. A local user who retries through another node's socket counts as the same
    /// requester: users of a local socket are admins everywhere, and a retry must find the first reply.
    pub fn requester(&self) -> String {
        match self {
            Self::Local { uid, .. } => format!("uid:{uid}"),
            Self::Token(_) | Self::Node(_) => self.to_string(),
        }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local { node, uid } => write!(f, "uid:{uid}@{node}"),
            Self::Token(id) => write!(f, "token:{id}"),
            Self::Node(id) => write!(f, "node:{id}"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it names nobody who acts")]
pub struct ActorError;

impl FromStr for Actor {
    type Err = ActorError;

    fn from_str(text: &str) -> Result<Self, ActorError> {
        let parse = || {
            let (kind, rest) = text.split_once(':')?;
            Some(match kind {
                "uid" => {
                    let (uid, node) = rest.split_once('@')?;
                    Self::Local { node: node.parse().ok()?, uid: uid.parse().ok()? }
                }
                "token" => Self::Token(rest.parse().ok()?),
                "node" => Self::Node(rest.parse().ok()?),
                _ => return None,
            })
        };
        parse().ok_or(ActorError)
    }
}

/// Everything that can change the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    InitCluster(Box<InitCluster>),
    AddNode(Box<AddNode>),
    UpdateNode {
        node: NodeId,
        /// The address where peers now reach it.
        advertise: SocketAddr,
        capacity: Capacity,
        /// What its guests can be given; none leaves it as it is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        platform: Option<Platform>,
    },
    /// Records a node's renewed key; the old one is refused from then on.
    RotateNodeKey {
        node: NodeId,
        /// The new key.
        fingerprint: Fingerprint,
    },
    /// Sets or replaces a node's mesh key and port.
    SetMeshEnd {
        node: NodeId,
        end: MeshEnd,
    },
    /// Stops or resumes placing new VMs on a node.
    SetCordon {
        node: NodeId,
        cordoned: bool,
    },
    /// Removes a node for good.
    RemoveNode {
        node: NodeId,
        /// Remove it even if VMs are placed on it; they are lost with it.
        force: bool,
    },
    CreateJoinToken(JoinToken),
    RevokeJoinToken(TokenId),
    CreateApiToken(Box<ApiToken>),
    RevokeApiToken(TokenId),
    /// Creates a VM on a node that was already chosen; apply checks the choice again.
    CreateVm(Box<CreateVm>),
    /// Start, stop, pause or resume a VM.
    SetPower {
        vm: VmId,
        desired: Desired,
        /// How long the guest may take to shut down, in seconds: see [`Vm::grace`].
        grace: Option<u32>,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
        /// When the command was given to a node that could not reach the cluster. It is refused if another power
        /// command came later.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        asked: Option<Timestamp>,
    },
    /// Reboots a VM, which also applies its pending changes.
    RebootVm {
        vm: VmId,
        /// How long the guest may take to shut down, in seconds: see [`Vm::grace`].
        grace: Option<u32>,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
        /// Boot once from the CD. This also starts a VM that is stopped.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        from_cd: bool,
    },
    ChangeVm {
        vm: VmId,
        change: Box<VmChange>,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    RenameVm {
        vm: VmId,
        name: VmName,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    /// Recreates a VM: it gets a new root disk from a version of its template, and its guest begins a new life.
    ReinitVm {
        vm: VmId,
        /// The image for its root disk.
        image: ImageRef,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
    },
    SetNodeLabels {
        node: NodeId,
        labels: LabelPatch,
    },
    /// Replaces all cloud-init data of a VM.
    SetCloudInit(Box<SetCloudInit>),
    /// Replaces the cloud-init data that all guests get.
    SetCloudDefaults(Box<SetCloudDefaults>),
    /// Lets a machine outside the cluster reach the guests; apply gives it an address.
    AddNetPeer {
        name: PeerName,
        key: MeshKey,
    },
    RemoveNetPeer(PeerName),
    /// Deletes a VM and its disks.
    DeleteVm {
        vm: VmId,
        /// Refuse unless the VM has this generation.
        expect: Option<Generation>,
        /// Delete the disks immediately instead of keeping them for a while.
        #[serde(default, skip_serializing_if = "Not::not")]
        now: bool,
    },
    /// The owner has removed everything of a VM in phase *deleting*: its name, address and MAC are free again.
    ConfirmVmGone {
        vm: VmId,
    },
    /// Records that a user opened a console of a VM; changes nothing else.
    OpenConsole {
        vm: VmId,
        console: Console,
    },
    /// Adds a version to a template; the first version creates the template.
    AddTemplateVersion(Box<TemplateVersion>),
    /// Deletes a template or one of its versions. Refused while VMs use it.
    DeleteTemplate {
        template: TemplateName,
        /// Only this version; none means all.
        version: Option<Blake3>,
    },
    /// What a node observed about its VMs, in order.
    ReportVmEvents(Vec<VmReport>),
    /// All members support a higher feature level; proposed by the leader.
    RaiseFeatureLevel(u32),
    /// Records that a user had a node delete a disk that no VM uses.
    DeleteDisk {
        node: NodeId,
        disk: String,
    },
    /// Adds the CA that will replace the one for HTTPS.
    AddHttpsCa(CertificateAuthority),
    /// Replaces the CA for HTTPS with the added one.
    RetireHttpsCa,
    /// Replaces the CA that signs the nodes' certificates for each other. Join tokens name the old one, so this revokes
    /// them.
    ReplaceNodeCa(CertificateAuthority),
    /// Changes what is recorded about a template version, or makes it the newest one.
    ChangeTemplateVersion(VersionChange),
    /// Downloads, the settings of templates, and the catalog.
    Template(TemplateCommand),
    Storage(StorageCommand),
    Session(SessionCommand),
    Backup(BackupCommand),
    Migration(MigrationCommand),
    Host(HostCommand),
    Forward(ForwardCommand),
    Rule(RuleCommand),
    /// The owner deletes a VM whose time has passed, if it still has this expiry.
    ExpireVm {
        vm: VmId,
        expiry: Expiry,
    },
    Sso(SsoCommand),
    Safety(SafetyCommand),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitCluster {
    pub cluster: ClusterId,
    /// The certificate of the nodes' CA, DER.
    #[serde(with = "crate::bytes")]
    pub ca_cert: Vec<u8>,
    /// The CA's private key, PKCS #8 DER: replicated, so that any node can let others join.
    #[serde(with = "crate::bytes")]
    pub ca_key: Vec<u8>,
    /// The network that all VMs' addresses come from.
    pub cidr: Ipv4Net,
    pub subnet_prefix: u8,
    pub node: NewNode,
    /// The cluster's first feature level. The logs of 0.4 lack it, and this version cannot apply them from their start.
    #[serde(default, skip_serializing_if = "crate::settings::is_zero")]
    pub level: u32,
}

impl fmt::Debug for InitCluster {
    /// Leaves out the CA's key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InitCluster")
            .field("cluster", &self.cluster)
            .field("cidr", &self.cidr)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// What a machine reports about itself when it joins; apply allocates the subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNode {
    pub id: NodeId,
    pub name: NodeName,
    /// The address where peers reach it.
    pub advertise: SocketAddr,
    /// The key in its certificate.
    pub fingerprint: Fingerprint,
    pub capacity: Capacity,
}

/// A machine joins with a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddNode {
    pub node: NewNode,
    /// The token; this takes one of its uses.
    pub token: TokenId,
}

/// Replaces a VM's cloud-init data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCloudInit {
    pub vm: VmId,
    pub cloud_init: CloudInit,
    /// True begins a new life of the guest: cloud-init runs all its steps again at the next boot.
    pub rerun: bool,
    /// Refuse unless the VM has this generation.
    pub expect: Option<Generation>,
}

/// Replaces the cloud-init data that all guests get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCloudDefaults {
    /// User-data that is merged with each VM's own; the VM's own wins.
    pub user_data: Option<UserData>,
    pub vendor_data: Option<UserData>,
    /// Refuse unless the defaults have this generation.
    pub expect: Option<Generation>,
}

/// What a node observed about one of its VMs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmReport {
    pub vm: VmId,
    pub kind: EventKind,
    /// The generation the node was working on. A report about an older one never changes the desired state.
    pub generation: Generation,
    /// The guest was shut down from inside, so the desired state becomes stopped.
    pub by_guest: bool,
    /// The error, if something failed; at most 1 KiB is kept.
    pub detail: Option<String>,
}

/// The result of an accepted command. Stored with the request key, so that a repetition gets the same reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Done; there is nothing to return.
    Done,
    Node(Box<Node>),
    Vm(Box<Vm>),
    Template(Box<TemplateVersion>),
    /// The cloud-init defaults as they are now.
    CloudDefaults(Box<CloudDefaults>),
    NetPeer(Box<NetPeer>),
}
