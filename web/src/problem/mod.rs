//! Turns failures into problem documents.
//!
//! Every error of a request is a [`Failure`]. It becomes a problem document (RFC 9457) with a stable code, a message
//! that uses names instead of ids, the evidence, and a remedy. Internal details go to the log, never into an answer.
//! Nothing here decides whether a request fails.

mod console;
mod removal;
mod request;
pub(crate) mod template_spread;

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use std::time::Duration;
use template_spread::SpreadError;
use waifud_api::{
    headers::PROBLEM_JSON,
    problem::{FieldError, Problem, ProblemCode},
};
use waifud_consensus::{ReadError, RemovalError, backup::BackupError};
use waifud_control::{
    error::{ControlError, Missing, consensus, own_fault, storage},
    ports::{
        AgentError, BackupsError, ConsoleError, DiskRefused, DisksError, ImportError, MintError, agents::agent_problem,
    },
};
use waifud_model::{
    name::{NodeName, VmName},
    size::ByteSize,
    token::Role,
};

pub(crate) use request::cut;

/// Everything that ends a request without a success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    // The log needs the causes, which its text for people leaves out.
    #[error("{0:?}")]
    Control(#[from] ControlError),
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
    #[error("bad query: {0}")]
    Query(String),
    #[error("bad parameters: {0:?}")]
    Parameters(Vec<FieldError>),
    #[error("bad path: {0}")]
    Path(String),
    #[error("bad header {name}: {why}")]
    Header { name: &'static str, why: String },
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
    #[error(transparent)]
    Backups(#[from] BackupsError),
    #[error("the cluster's state could not be backed up")]
    Backup(#[source] BackupError),
    #[error("no disks of a deleted VM {name} are kept")]
    NotKept { name: VmName, silent: Vec<NodeName> },
    #[error("index {wanted} is not applied yet, only {applied}")]
    Behind { wanted: u64, applied: u64 },
    #[error("the digest of the state cannot be computed")]
    Digest(#[source] ReadError),
    #[error("the join token could not be created")]
    Mint(#[source] MintError),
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
    /// Another node has refused.
    #[error(transparent)]
    Forwarded(Box<Problem>),
    /// A node cannot leave because of its templates.
    #[error(transparent)]
    TemplateSpread(SpreadError),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::Control(error.into())
    }
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Self {
        Self::Control(error.into())
    }
}

/// A request that the present state does not allow.
pub(crate) fn conflict(code: ProblemCode, detail: String, remedy: impl Into<String>) -> Failure {
    ControlError::Conflict { code, detail, remedy: remedy.into() }.into()
}

impl Failure {
    pub(crate) fn problem(&self) -> Problem {
        match self {
            Self::Control(error) => error.problem(),
            Self::Forwarded(problem) => (**problem).clone(),
            Self::Removal { node, silent, error } => removal::describe(node, error, silent),
            Self::Backups(error) => storage::backups(error),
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
            Self::Backup(BackupError::Copy(_)) | Self::Digest(_) | Self::Mint(_) | Self::Panicked => own_fault(),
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
            Self::Control(ControlError::Missing(Missing::Task(_))) => false,
            Self::Control(ControlError::Missing(_) | ControlError::Refused(_))
            | Self::Changed { .. }
            | Self::NotKept { .. } => true,
            Self::Control(ControlError::Rejected { .. }) | Self::Backups(_) => problem.status == StatusCode::NOT_FOUND,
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

/// Marks an answer that a newer state could make false.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FromReplica;
