//! Turns failures into problem documents.
//!
//! Every error of a request is a [`Failure`]. It becomes a problem document (RFC 9457) with a stable code, a message
//! that uses names instead of ids, the evidence, and a remedy. Internal details go to the log, never into an answer.
//! Nothing here decides whether a request fails.

mod consensus;
mod console;
mod import;
mod objects;
pub(crate) mod refusal;
mod reject;
mod removal;
mod request;
mod storage;
pub(crate) mod template_spread;

use crate::ports::{
    AgentError, BackupsError, ConsoleError, DiskRefused, DisksError, ImportError, MintError, StorageError,
    agents::agent_problem,
};
use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use std::{collections::BTreeMap, time::Duration};
use template_spread::SpreadError;
use waifud_api::{
    headers::PROBLEM_JSON,
    problem::{FieldError, Problem, ProblemCode},
};
use waifud_consensus::{ProposeError, ReadError, RemovalError, backup::BackupError};
use waifud_model::{
    digest::Blake3,
    ids::Generation,
    ids::{NodeId, VmId},
    name::{BridgeName, NodeName, TemplateName, VmName},
    placement::PlacementError,
    reject::Reject,
    size::ByteSize,
    token::Role,
};

pub(crate) use consensus::{AFTER_REMOVAL, REJOIN};

pub(crate) use objects::Missing;
pub(crate) use request::cut;

/// Stands for tags that are of no generation. No object ever reaches it.
pub(crate) const FOREIGN_TAG: Generation = Generation(u64::MAX);

/// Everything that ends a request without a success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the caller is not authenticated")]
    Unauthenticated,
    #[error("the role {role} is not enough, {needed} is needed")]
    NotAllowed { needed: Role, role: Role },
    #[error("no route {0}")]
    NoSuchPath(String),
    #[error("method {0} is not allowed")]
    Method(String),
    #[error("the media type is not {wanted}")]
    MediaType { wanted: &'static str },
    #[error("the body has more than {limit}")]
    TooLarge { limit: ByteSize },
    #[error("the body is incomplete")]
    BrokenOff,
    #[error("the body is not JSON: {0}")]
    Syntax(String),
    /// The body is JSON, but no object.
    #[error("the body is no object: {0}")]
    Shape(String),
    /// Fields of the body are wrong. Released servers answered some wrong types with the status of a syntax error.
    #[error("bad fields: {errors:?}")]
    Fields { errors: Vec<FieldError>, is_syntax: bool },
    #[error("bad query: {0}")]
    Query(String),
    #[error("bad parameters: {0:?}")]
    Parameters(Vec<FieldError>),
    #[error("bad path: {0}")]
    Path(String),
    #[error("bad header {name}: {why}")]
    Header { name: &'static str, why: String },
    #[error("bad field {field}: {why}")]
    Field { field: &'static str, why: String },
    /// A cloud-init document is invalid. Messages never repeat its content, which may be secret.
    #[error("bad document {field}: {why}")]
    Document { field: &'static str, why: String, remedy: &'static str },
    #[error("status {status}: {text}")]
    Plain { status: StatusCode, text: String },
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    #[error("no body within {0:?}")]
    TooSlow(Duration),
    #[error("too many requests, the next one is allowed in {0:?}")]
    TooMany(Duration),
    #[error("a handler panicked")]
    Panicked,
    #[error("the revision is {now}, not {seen}")]
    Changed { seen: String, now: String },
    #[error("no such object: {0:?}")]
    Missing(Missing),
    #[error("{prefix} matches {count} versions of {template}")]
    Ambiguous { template: TemplateName, prefix: String, count: usize },
    #[error("no node can take the VM: {0}")]
    Refused(PlacementError),
    #[error("rejected: {reject}")]
    Rejected { reject: Reject, names: Box<Names> },
    #[error("the command could not be proposed")]
    Propose(#[source] ProposeError),
    /// A node cannot be removed now, because its vote is needed. The `silent` nodes prevent it.
    #[error("{node} cannot be removed")]
    Removal {
        node: NodeName,
        silent: Vec<NodeName>,
        #[source]
        error: RemovalError,
    },
    #[error("the disks of this node cannot be used")]
    Disks(#[source] DisksError),
    #[error("{0}: {1}")]
    Storage(VmName, StorageError),
    #[error(transparent)]
    Backups(#[from] BackupsError),
    #[error("the cluster's state could not be backed up")]
    Backup(#[source] BackupError),
    #[error("no disks of a deleted VM {name} are kept")]
    NotKept { name: VmName, silent: Vec<NodeName> },
    #[error("the linearizable read failed")]
    Linearize(#[source] waifud_consensus::LinearizeError),
    #[error("index {wanted} is not applied yet, only {applied}")]
    Behind { wanted: u64, applied: u64 },
    #[error("the state cannot be read")]
    Read(#[source] ReadError),
    #[error("the digest of the state cannot be computed")]
    Digest(#[source] ReadError),
    #[error("not initialised")]
    NotInitialised,
    #[error("this node was removed")]
    Removed,
    /// The request contradicts the state, in a way that has no code of its own.
    #[error("{detail}")]
    Conflict { code: ProblemCode, detail: String, remedy: String },
    #[error("the image could not be imported")]
    Import(#[source] ImportError),
    #[error("the join token could not be created")]
    Mint(#[source] MintError),
    #[error("the secret was already shown")]
    SecretShown,
    #[error("the request is not a WebSocket handshake")]
    NoWebSocket,
    #[error("the request comes from a page of another site")]
    CrossSite,
    #[error("{node}, the owner of {vm}, does not answer")]
    OwnerSilent { vm: VmName, node: NodeName },
    #[error("the console of {vm} could not be opened")]
    Console {
        vm: VmName,
        #[source]
        error: ConsoleError,
    },
    #[error("the guest agent of {vm} did not carry it out")]
    Agent {
        vm: VmName,
        #[source]
        error: AgentError,
    },
    #[error("{node} does not answer: {why}")]
    Silent { node: NodeName, why: String },
    /// A node cannot leave because of its templates.
    #[error(transparent)]
    TemplateSpread(SpreadError),
    /// Something that only a bug in this program can cause.
    #[error("{0}")]
    Internal(&'static str),
}

/// The names of the objects in a failure. People see ids only where there is no name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Names {
    pub(crate) nodes: BTreeMap<NodeId, NodeName>,
    pub(crate) vms: BTreeMap<VmId, VmName>,
    /// The bridges that VMs may use on the node.
    pub(crate) bridges: Vec<BridgeName>,
    pub(crate) is_deleting: bool,
}

impl Names {
    /// The node's name, or its id if the node no longer exists.
    pub(crate) fn node(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
    }

    /// The VM's name, or its id if the VM no longer exists.
    pub(crate) fn vm(&self, id: VmId) -> String {
        self.vms.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Self {
        Self::Import(error)
    }
}

impl Failure {
    /// A reject that contains no ids to replace with names.
    pub(crate) fn rejected(reject: Reject) -> Self {
        Self::Rejected { reject, names: Box::default() }
    }

    pub(crate) fn problem(&self) -> Problem {
        match self {
            Self::Missing(missing) => objects::missing(missing),
            Self::Ambiguous { template, prefix, count } => objects::ambiguous(template, prefix, *count),
            Self::Refused(refusal) => refusal::describe(refusal),
            Self::Rejected { reject, names } => reject::describe(reject, names),
            Self::Propose(error) => consensus::propose(error),
            Self::Removal { node, silent, error } => removal::describe(node, error, silent),
            Self::Linearize(error) => consensus::linearize(error),
            Self::Storage(vm, error) => storage::describe(vm, error),
            Self::Backups(error) => storage::backups(error),
            Self::Import(error) => import::describe(error),
            Self::TemplateSpread(why) => template_spread::describe(why),
            Self::Silent { node, why } => {
                Problem::new(ProblemCode::NodeUnreachable, format!("{node} does not answer: {why}"))
                    .with_remedy("waifuctl cluster status; on the node itself: systemctl status waifud")
            }
            Self::Behind { wanted, applied } => consensus::behind(*wanted, *applied),
            Self::Disks(error) if error.is::<DiskRefused>() => {
                Problem::new(ProblemCode::Invalid, error.to_string()).with_remedy("waifuctl disk list")
            }
            Self::Disks(error) => {
                Problem::new(ProblemCode::Internal, format!("the disks of this node cannot be used: {error}"))
                    .with_remedy("waifuctl doctor")
            }
            Self::Backup(BackupError::NoRoom) => {
                Problem::new(ProblemCode::DiskFull, "this node's disk has no space for a copy of the cluster's state")
                    .with_remedy("ask another node, or free some disk space on this one")
            }
            Self::NotKept { name, silent } => not_kept(name, silent),
            Self::NoWebSocket => console::no_websocket(),
            Self::CrossSite => console::cross_site(),
            Self::OwnerSilent { vm, node } => console::owner_silent(vm, node),
            Self::Console { vm, error } => console::describe(vm, error),
            Self::Agent { vm, error } => agent_problem(vm, error),
            Self::NotInitialised => consensus::no_state(),
            Self::Removed => {
                Problem::new(ProblemCode::Halted, "this node was removed from its cluster").with_remedy(AFTER_REMOVAL)
            }
            Self::Conflict { code, detail, remedy } => Problem::new(*code, detail).with_remedy(remedy),
            Self::SecretShown => Problem::new(
                ProblemCode::KeyReused,
                "an earlier request with this Idempotency-Key made the token, and its secret is shown only once",
            )
            .with_remedy("make another with a fresh key, and revoke the one whose secret nobody has"),
            Self::Backup(BackupError::Copy(_))
            | Self::Read(_)
            | Self::Digest(_)
            | Self::Mint(_)
            | Self::Internal(_)
            | Self::Panicked => {
                Problem::new(ProblemCode::Internal, "this node could not answer, because of a fault of its own")
                    .with_remedy("look for the request id in the log of the node, or ask another node")
            }
            other => request::describe(other),
        }
    }
}

fn not_kept(name: &VmName, silent: &[NodeName]) -> Problem {
    let problem =
        Problem::new(ProblemCode::NoSuchVm, format!("no deleted VM \"{name}\" is kept on the nodes that answer"));
    let remedy = "waifuctl list --deleted shows what is kept";
    match silent {
        [] => problem.with_remedy(remedy),
        _ => {
            let names: Vec<_> = silent.iter().map(NodeName::as_str).collect();
            problem.with_remedy(format!("switch these on, if it was there: {}; {remedy}", names.join(", ")))
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let problem = self.problem();
        if problem.status >= 500 {
            let error = &self as &dyn std::error::Error;
            tracing::warn!(code = problem.code.as_str(), error, "request failed");
        }
        let is_from_replica = match &self {
            Self::Missing(Missing::Task(_)) => false,
            Self::Missing(_) | Self::Refused(_) | Self::Changed { .. } | Self::NotKept { .. } => true,
            Self::Rejected { .. } | Self::Backups(_) => problem.status == StatusCode::NOT_FOUND,
            _ => false,
        };
        let mut response = respond(problem);
        if is_from_replica {
            response.extensions_mut().insert(FromReplica);
        }
        response
    }
}

pub(crate) fn respond(problem: Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let code = problem.code;
    let mut response = (status, Json(&problem)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    if code.is_momentary() {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    if code == ProblemCode::Unauthenticated {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"waifud\""));
    }
    response.extensions_mut().insert(SentProblem(Box::new(problem)));
    response
}

/// The problem of a response. It is kept with the response so that the outermost layer can add the request's id.
#[derive(Debug, Clone)]
pub(crate) struct SentProblem(pub(crate) Box<Problem>);

pub(crate) fn vms(count: u32) -> String {
    if count == 1 { "1 VM".to_owned() } else { format!("{count} VMs") }
}

/// A digest, shortened for people.
fn short(version: &Blake3) -> String {
    format!("{}…", version.short())
}

/// Marks an answer that a newer state could make false.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FromReplica;
