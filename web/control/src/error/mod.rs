//! Why something could not be decided or recorded, in words for people and with a remedy. The API sends the same words.

pub mod consensus;
mod import;
mod objects;
pub mod refusal;
mod reject;
pub mod storage;

pub use consensus::{AFTER_REMOVAL, REJOIN};
pub use objects::Missing;

use crate::ports::{ImportError, StorageError};
use std::collections::BTreeMap;
use waifud_api::problem::{FieldError, Problem, ProblemCode};
use waifud_consensus::{ProposeError, ReadError};
use waifud_model::{
    digest::Blake3,
    ids::{Generation, NodeId, VmId},
    name::{BridgeName, NodeName, TemplateName, VmName},
    placement::PlacementError,
    reject::Reject,
    vm::Vm,
};

#[derive(Debug, thiserror::Error)]
#[error("{}", self.problem().detail)]
pub enum ControlError {
    Field {
        field: &'static str,
        why: String,
    },
    /// Fields of the body are wrong. Some wrong types are syntax errors for serde_json, and get that status.
    Fields {
        errors: Vec<FieldError>,
        is_syntax: bool,
    },
    Missing(Missing),
    Ambiguous {
        template: TemplateName,
        prefix: String,
        count: usize,
    },
    Refused(PlacementError),
    Rejected {
        reject: Reject,
        names: Box<Names>,
    },
    Propose(ProposeError),
    Storage(VmName, StorageError),
    Linearize(waifud_consensus::LinearizeError),
    Read(ReadError),
    NotInitialised,
    Removed,
    /// The request contradicts the state, in a way that has no code of its own.
    Conflict {
        code: ProblemCode,
        detail: String,
        remedy: String,
    },
    Import(ImportError),
    SecretShown,
    /// Something that only a bug in this program can cause.
    Internal(&'static str),
}

impl From<ReadError> for ControlError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<ImportError> for ControlError {
    fn from(error: ImportError) -> Self {
        Self::Import(error)
    }
}

impl ControlError {
    /// A reject that contains no ids to replace with names.
    pub fn rejected(reject: Reject) -> Self {
        Self::Rejected { reject, names: Box::default() }
    }

    /// Its code, its text and its remedy. Internal details are left out.
    pub fn problem(&self) -> Problem {
        match self {
            Self::Missing(missing) => objects::missing(missing),
            Self::Ambiguous { template, prefix, count } => objects::ambiguous(template, prefix, *count),
            Self::Refused(refusal) => refusal::describe(refusal),
            Self::Rejected { reject, names } => reject::describe(reject, names),
            Self::Propose(error) => consensus::propose(error),
            Self::Linearize(error) => consensus::linearize(error),
            Self::Storage(vm, error) => storage::describe(vm, error),
            Self::Import(error) => import::describe(error),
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
            Self::Fields { errors, is_syntax: true } => fields("", errors),
            Self::Fields { errors, is_syntax: false } => unprocessable(fields("", errors)),
            Self::Field { field, why } => {
                Problem::new(ProblemCode::Invalid, format!("{field}: {why}")).with_field(*field, why.as_str())
            }
            Self::Read(_) | Self::Internal(_) => own_fault(),
        }
    }
}

pub fn own_fault() -> Problem {
    Problem::new(ProblemCode::Internal, "this node could not answer, because of a fault of its own")
        .with_remedy("look for the request id in the log of the node, or ask another node")
}

/// Stands for tags that are of no generation. No object ever reaches it.
pub const FOREIGN_TAG: Generation = Generation(u64::MAX);

/// The names of the objects in a failure. People see ids only where there is no name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Names {
    pub nodes: BTreeMap<NodeId, NodeName>,
    pub vms: BTreeMap<VmId, VmName>,
    /// The bridges that VMs may use on the node.
    pub bridges: Vec<BridgeName>,
    pub is_deleting: bool,
    /// Whether the node is silent.
    pub is_silent: bool,
    /// Whether the node counts only the memory of running VMs.
    pub running_only: bool,
    /// How to make room for a start.
    pub room: Option<String>,
}

impl Names {
    /// The node's name, or its id if the node no longer exists.
    pub fn node(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
    }

    /// The VM's name, or its id if the VM no longer exists.
    pub fn vm(&self, id: VmId) -> String {
        self.vms.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
    }
}

pub fn vms(count: u32) -> String {
    if count == 1 { "1 VM".to_owned() } else { format!("{count} VMs") }
}

/// A digest, shortened for people.
fn short(version: &Blake3) -> String {
    format!("{}…", version.short())
}

pub fn failure_of(vm: &Vm) -> impl FnOnce(StorageError) -> ControlError {
    |error| ControlError::Storage(vm.name.clone(), error)
}

/// Names all wrong fields, after an introduction.
pub fn fields(introduction: &str, errors: &[FieldError]) -> Problem {
    let listed: Vec<String> = errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect();
    let detail = format!("{introduction}{}", listed.join("; "));
    Problem { errors: errors.to_vec(), ..Problem::new(ProblemCode::Invalid, detail) }
}

/// The body can be parsed, but its content is invalid.
pub fn unprocessable(problem: Problem) -> Problem {
    Problem { status: 422, ..problem }
}
