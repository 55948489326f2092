//! The errors of calls, with the reason of each endpoint.

use super::Endpoint;
use crate::{exit::Exit, problem::Problem};
use std::{error::Error, fmt, io, path::PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("no endpoint is given")]
    NoEndpoint,
    #[error("the token contains invalid characters")]
    Token,
    #[error("the CA file has no valid PEM certificate: {0}")]
    Ca(String),
    #[error("HTTPS could not be set up: {0}")]
    Http(String),
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Problem(#[from] Box<Problem>),
    /// No endpoint could be reached; nothing was done.
    #[error("no endpoint answers: {}", Listed(.0))]
    Unreachable(Vec<Refusal>),
    /// The request was sent but not answered, so it may or may not have been done.
    #[error("the request was sent but not answered, so it may or may not have been done: {}", Listed(.0))]
    Unanswered(Vec<Refusal>),
    #[error("{endpoint} does not speak this API: {what}")]
    Protocol { endpoint: Endpoint, what: String },
    #[error("{path:?} cannot be read")]
    File { path: PathBuf, source: io::Error },
}

impl ClientError {
    pub fn exit(&self) -> Exit {
        match self {
            Self::Problem(problem) => problem.exit(),
            Self::Unreachable(_) => Exit::Unreachable,
            Self::Unanswered(_) => Exit::TimedOut,
            Self::Protocol { .. } | Self::File { .. } => Exit::Failed,
        }
    }

    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem(problem) => Some(problem),
            _ => None,
        }
    }
}

/// Why one endpoint gave no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub endpoint: Endpoint,
    pub reason: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.reason)
    }
}

struct Listed<'a>(&'a [Refusal]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, refusal) in self.0.iter().enumerate() {
            write!(f, "{}{refusal}", if n == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

/// The reason in a [`Refusal`] if an endpoint's CA is unknown.
pub const UNTRUSTED: &str = "its certificate is signed by an unknown CA";

/// The innermost cause of an HTTP error. The outer layers only repeat that a request was made.
pub(super) fn plain(error: &reqwest::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    let words = match cause.downcast_ref::<io::Error>() {
        Some(io) => io_message(io),
        None if error.is_timeout() => "no answer in time".to_owned(),
        None => cause.to_string(),
    };
    // rustls reports an unknown CA like this, wrapped in errors of several types.
    if words.ends_with("UnknownIssuer") { UNTRUSTED.to_owned() } else { words }
}

fn io_message(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "there is no such socket; is waifud running here?".to_owned(),
        io::ErrorKind::PermissionDenied => {
            "permission denied; the local socket is for root and the group waifud".to_owned()
        }
        io::ErrorKind::ConnectionRefused => "connection refused; is waifud running there?".to_owned(),
        io::ErrorKind::TimedOut => "no answer in time".to_owned(),
        _ => error.to_string(),
    }
}
