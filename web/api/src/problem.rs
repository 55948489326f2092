//! Problems (RFC 9457): a stable code, a message, the evidence, and a remedy.
//!
//! The API, the command line and the panel show the same text. Internal details are only in the log, under
//! `request_id`.

use crate::exit::Exit;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use waifud_model::name::NodeName;

/// The body of an answer that is not a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// A URI for the kind of problem: [`ProblemCode::uri`].
    #[serde(rename = "type")]
    pub kind: String,
    /// A short title, which is the same for all problems with this code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What is wrong in this case.
    pub detail: String,
    /// The kind of problem, for programs.
    pub code: ProblemCode,
    /// What to do next. If it is a command, it can be copied as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The id of the request, with which to find details in the log of the node that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// What is wrong with each field of the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
    /// The reason of each node involved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeEvidence>,
}

/// What is wrong with one field of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// The field, as in the request.
    pub field: String,
    /// What was expected.
    pub message: String,
}

/// One node's reason for a problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeEvidence {
    /// The node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// Its reason.
    pub reason: String,
}

impl Problem {
    /// A problem of this kind, without remedy or evidence.
    pub fn new(code: ProblemCode, detail: impl Into<String>) -> Self {
        Self {
            kind: code.uri(),
            title: code.title().to_owned(),
            status: code.status(),
            detail: detail.into(),
            code,
            remedy: None,
            request_id: None,
            errors: Vec::new(),
            nodes: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    #[must_use]
    pub fn with_field(mut self, field: impl Into<String>, message: impl Into<String>) -> Self {
        self.errors.push(FieldError { field: field.into(), message: message.into() });
        self
    }

    #[must_use]
    pub fn with_node(mut self, node: NodeName, reason: impl Into<String>) -> Self {
        self.nodes.push(NodeEvidence { node, reason: reason.into() });
        self
    }

    /// The exit status of a command that ends with this problem. If a newer server sent an unknown code, the HTTP
    /// status decides.
    pub const fn exit(&self) -> Exit {
        match (self.code, self.status) {
            (ProblemCode::Other, 400) => Exit::Usage,
            (ProblemCode::Other, 401 | 403) => Exit::NotAllowed,
            (ProblemCode::Other, 404) => Exit::NotFound,
            (ProblemCode::Other, 409 | 412) => Exit::Conflict,
            (code, _) => code.exit(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Problem {}

/// The kinds of problems. Programs rely on these codes, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemCode {
    /// The request could not be parsed, or a field is outside its limits. `errors` names the fields.
    Invalid,
    /// The media type of the body is not supported here.
    UnsupportedMedia,
    /// The body is too large.
    TooLarge,
    /// The path does not exist, or does not support the method.
    NoSuchEndpoint,
    /// The token is missing, unknown, expired or revoked.
    Unauthenticated,
    /// The caller's role or scope does not allow this.
    NotAllowed,
    /// There is no such VM.
    NoSuchVm,
    /// There is no such template.
    NoSuchTemplate,
    /// The template has no such version.
    NoSuchVersion,
    /// There is no such node.
    NoSuchNode,
    /// There is no such token.
    NoSuchToken,
    /// There is no such machine among those that are no nodes and may reach the guests.
    NoSuchPeer,
    /// The name is taken.
    NameTaken,
    /// The template has this version already.
    VersionExists,
    /// VMs still use the object.
    InUse,
    /// The VM is being deleted.
    BeingDeleted,
    /// The VM is protected from deletion.
    Protected,
    /// The VM is not running, or not set to run.
    NotRunning,
    /// The object has changed since the client read it.
    Stale,
    /// The idempotency key was used for a different request.
    KeyReused,
    /// No node can take the VM. `nodes` gives the reason of each node.
    NoNodeFits,
    /// No address or subnet is left.
    Exhausted,
    /// The last node cannot be removed.
    LastNode,
    /// The data is not a bootable image.
    BadImage,
    /// The data does not match the given checksum.
    ChecksumMismatch,
    /// The download failed.
    DownloadFailed,
    /// Downloads from this URL are not allowed.
    UrlNotAllowed,
    /// The node's disk is full.
    DiskFull,
    /// The cluster has no quorum. It accepts no changes until enough voters are back.
    NoQuorum,
    /// There is no leader right now. Send the same request again with the same key.
    NoLeaderYet,
    /// It is unknown whether the change was made. Send the same request again with the same key.
    OutcomeUnknown,
    /// The node that has to handle the request does not answer.
    NodeUnreachable,
    /// The answer took too long.
    TimedOut,
    /// The caller sends too many requests. Send the same request again after `Retry-After`.
    #[serde(rename = "too_many_requests")]
    TooMany,
    /// The node is too busy. Send the same request again.
    Busy,
    /// The clocks of the nodes differ so much that the cluster accepts no changes.
    ClockSkew,
    /// This node has stopped taking part in the cluster, because its storage failed or its version is too old.
    Halted,
    /// The node is not a member of a cluster yet.
    NotInitialised,
    /// There is no such task.
    NoSuchTask,
    /// There is no such rule.
    NoSuchRule,
    /// There is no such forward.
    NoSuchForward,
    /// There is no such object, or no such kind.
    NoSuchObject,
    /// There is no such snapshot.
    NoSuchSnapshot,
    /// There is no such backup, target or file.
    NoSuchBackup,
    /// There would be too many snapshots.
    TooManySnapshots,
    /// A pool has no room.
    PoolFull,
    /// This is not possible now.
    NotNow,
    /// The work on a backup failed.
    BackupFailed,
    /// The stack of an app has not passed its checks, or has not become healthy.
    AppFailed,
    /// Internal error. The server's log has details under `request_id`.
    Internal,
    /// A code that only a newer server knows. Nodes of 0.4.0 also send it for problems that had no code then.
    #[serde(other)]
    Other,
}

struct Facts {
    text: &'static str,
    status: u16,
    exit: Exit,
    title: &'static str,
}

impl ProblemCode {
    /// All codes that a server of this version sends.
    pub const ALL: [Self; 50] = [
        Self::Invalid,
        Self::UnsupportedMedia,
        Self::TooLarge,
        Self::NoSuchEndpoint,
        Self::Unauthenticated,
        Self::NotAllowed,
        Self::NoSuchVm,
        Self::NoSuchTemplate,
        Self::NoSuchVersion,
        Self::NoSuchNode,
        Self::NoSuchToken,
        Self::NoSuchPeer,
        Self::NameTaken,
        Self::VersionExists,
        Self::InUse,
        Self::BeingDeleted,
        Self::Protected,
        Self::NotRunning,
        Self::Stale,
        Self::KeyReused,
        Self::NoNodeFits,
        Self::Exhausted,
        Self::LastNode,
        Self::BadImage,
        Self::ChecksumMismatch,
        Self::DownloadFailed,
        Self::UrlNotAllowed,
        Self::DiskFull,
        Self::NoQuorum,
        Self::NoLeaderYet,
        Self::OutcomeUnknown,
        Self::NodeUnreachable,
        Self::TimedOut,
        Self::TooMany,
        Self::Busy,
        Self::ClockSkew,
        Self::Halted,
        Self::NotInitialised,
        Self::NoSuchTask,
        Self::NoSuchRule,
        Self::NoSuchForward,
        Self::NoSuchObject,
        Self::NoSuchSnapshot,
        Self::NoSuchBackup,
        Self::TooManySnapshots,
        Self::PoolFull,
        Self::NotNow,
        Self::BackupFailed,
        Self::AppFailed,
        Self::Internal,
    ];

    /// The fixed properties of each code in one table.
    const fn facts(self) -> Facts {
        let (text, status, exit, title) = match self {
            Self::Invalid => ("invalid", 400, Exit::Usage, "The request is not valid"),
            Self::UnsupportedMedia => ("unsupported_media", 415, Exit::Usage, "This media type is not supported here"),
            Self::TooLarge => ("too_large", 413, Exit::Failed, "The request is too large"),
            Self::NoSuchEndpoint => ("no_such_endpoint", 404, Exit::Failed, "There is nothing at this path"),
            Self::Unauthenticated => ("unauthenticated", 401, Exit::NotAllowed, "A valid token is needed"),
            Self::NotAllowed => ("not_allowed", 403, Exit::NotAllowed, "The role does not allow this"),
            Self::NoSuchVm => ("no_such_vm", 404, Exit::NotFound, "There is no such VM"),
            Self::NoSuchTemplate => ("no_such_template", 404, Exit::NotFound, "There is no such template"),
            Self::NoSuchVersion => ("no_such_version", 404, Exit::NotFound, "The template has no such version"),
            Self::NoSuchNode => ("no_such_node", 404, Exit::NotFound, "There is no such node"),
            Self::NoSuchToken => ("no_such_token", 404, Exit::NotFound, "There is no such token"),
            Self::NoSuchPeer => ("no_such_peer", 404, Exit::NotFound, "There is no such peer"),
            Self::NameTaken => ("name_taken", 409, Exit::Conflict, "The name is taken"),
            Self::VersionExists => ("version_exists", 409, Exit::Conflict, "The template has this version already"),
            Self::InUse => ("in_use", 409, Exit::Conflict, "VMs still use it"),
            Self::BeingDeleted => ("being_deleted", 409, Exit::Conflict, "It is being deleted"),
            Self::Protected => ("protected", 409, Exit::Failed, "It is protected"),
            Self::NotRunning => ("not_running", 409, Exit::Conflict, "The VM is not running"),
            Self::Stale => ("stale", 412, Exit::Conflict, "It was changed in between"),
            Self::KeyReused => ("key_reused", 422, Exit::Conflict, "The idempotency key was used for another request"),
            Self::NoNodeFits => ("no_node_fits", 409, Exit::Failed, "No node can take the VM"),
            Self::Exhausted => ("exhausted", 409, Exit::Failed, "No address is left"),
            Self::LastNode => ("last_node", 409, Exit::Failed, "The last node cannot be removed"),
            Self::BadImage => ("bad_image", 422, Exit::Failed, "This is not a bootable image"),
            Self::ChecksumMismatch => ("checksum_mismatch", 422, Exit::Failed, "The checksum does not match"),
            Self::DownloadFailed => ("download_failed", 502, Exit::Failed, "The download failed"),
            Self::UrlNotAllowed => ("url_not_allowed", 422, Exit::Failed, "Downloads from this URL are not allowed"),
            Self::DiskFull => ("disk_full", 507, Exit::Failed, "The node's disk is full"),
            Self::NoQuorum => ("no_quorum", 503, Exit::NoQuorum, "The cluster has no quorum"),
            Self::NoLeaderYet => ("no_leader_yet", 503, Exit::NoQuorum, "There is no leader right now"),
            Self::OutcomeUnknown => ("outcome_unknown", 504, Exit::TimedOut, "The outcome is unknown"),
            Self::NodeUnreachable => ("node_unreachable", 503, Exit::Unreachable, "The node does not answer"),
            Self::TimedOut => ("timed_out", 504, Exit::TimedOut, "It took too long"),
            Self::TooMany => ("too_many_requests", 429, Exit::Failed, "Too many requests"),
            Self::Busy => ("busy", 503, Exit::Failed, "The node is too busy"),
            Self::ClockSkew => ("clock_skew", 503, Exit::Failed, "The cluster's clocks differ too much"),
            Self::Halted => ("halted", 503, Exit::Failed, "This node has stopped taking part"),
            Self::NotInitialised => ("not_initialised", 503, Exit::Failed, "The node is in no cluster yet"),
            Self::NoSuchTask => ("no_such_task", 404, Exit::NotFound, "There is no such task"),
            Self::NoSuchRule => ("no_such_rule", 404, Exit::NotFound, "There is no such rule"),
            Self::NoSuchForward => ("no_such_forward", 404, Exit::NotFound, "There is no such forward"),
            Self::NoSuchObject => ("no_such_object", 404, Exit::NotFound, "There is no such object"),
            Self::NoSuchSnapshot => ("no_such_snapshot", 404, Exit::NotFound, "There is no such snapshot"),
            Self::NoSuchBackup => ("no_such_backup", 404, Exit::NotFound, "There is no such backup, target or file"),
            Self::TooManySnapshots => ("too_many_snapshots", 409, Exit::Conflict, "There would be too many snapshots"),
            Self::PoolFull => ("pool_full", 409, Exit::Conflict, "A pool has no room"),
            Self::NotNow => ("not_now", 409, Exit::Conflict, "This is not possible now"),
            Self::BackupFailed => ("backup_failed", 502, Exit::Failed, "The work on a backup failed"),
            Self::AppFailed => ("app_failed", 422, Exit::Failed, "The work on an app failed"),
            Self::Internal => ("internal", 500, Exit::Failed, "Something went wrong in the server"),
            Self::Other => ("other", 500, Exit::Failed, "A problem that this client does not know"),
        };
        Facts { text, status, exit, title }
    }

    pub const fn as_str(self) -> &'static str {
        self.facts().text
    }

    pub const fn status(self) -> u16 {
        self.facts().status
    }

    /// The exit status of a command that ends with this code.
    pub const fn exit(self) -> Exit {
        self.facts().exit
    }

    pub const fn title(self) -> &'static str {
        self.facts().title
    }

    /// The URI for `type`. It is a URN, so it cannot be fetched.
    pub fn uri(self) -> String {
        format!("urn:waifud:problem:{}", self.as_str())
    }

    /// True if the same request, with the same idempotency key, may succeed a moment later.
    pub const fn is_momentary(self) -> bool {
        matches!(self, Self::NoLeaderYet | Self::OutcomeUnknown | Self::TooMany | Self::Busy)
    }

    /// True if the responsible node could not be reached. Another node may still be able to reach it.
    pub const fn is_unreachable(self) -> bool {
        matches!(self, Self::NodeUnreachable)
    }

    /// True if only this node is affected and another one may be able to handle the request.
    pub const fn is_of_this_node(self) -> bool {
        matches!(self, Self::Halted | Self::NotInitialised)
    }
}

impl fmt::Display for ProblemCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn codes_are_stable() {
        let table: String = ProblemCode::ALL
            .iter()
            .map(|code| {
                assert_eq!(serde_json::to_value(code).unwrap(), code.as_str(), "the table and serde agree");
                format!("{code:18} {} {}\n", code.status(), code.exit().code())
            })
            .collect();
        expect![[r#"
            invalid            400 2
            unsupported_media  415 2
            too_large          413 1
            no_such_endpoint   404 1
            unauthenticated    401 9
            not_allowed        403 9
            no_such_vm         404 3
            no_such_template   404 3
            no_such_version    404 3
            no_such_node       404 3
            no_such_token      404 3
            no_such_peer       404 3
            name_taken         409 7
            version_exists     409 7
            in_use             409 7
            being_deleted      409 7
            protected          409 1
            not_running        409 7
            stale              412 7
            key_reused         422 7
            no_node_fits       409 1
            exhausted          409 1
            last_node          409 1
            bad_image          422 1
            checksum_mismatch  422 1
            download_failed    502 1
            url_not_allowed    422 1
            disk_full          507 1
            no_quorum          503 4
            no_leader_yet      503 4
            outcome_unknown    504 6
            node_unreachable   503 5
            timed_out          504 6
            too_many_requests  429 1
            busy               503 1
            clock_skew         503 1
            halted             503 1
            not_initialised    503 1
            no_such_task       404 3
            no_such_rule       404 3
            no_such_forward    404 3
            no_such_object     404 3
            no_such_snapshot   404 3
            no_such_backup     404 3
            too_many_snapshots 409 7
            pool_full          409 7
            not_now            409 7
            backup_failed      502 1
            app_failed         422 1
            internal           500 1
        "#]]
        .assert_eq(&table);
    }

    #[test]
    fn problem_json_is_stable() {
        let problem = Problem::new(ProblemCode::NoNodeFits, "no node has 64 GiB of memory free")
            .with_remedy("waifuctl node list")
            .with_field("memory", "at most 31 GiB")
            .with_node(NodeName::new("n1").unwrap(), "cordoned");
        expect![[r#"
            {
              "type": "urn:waifud:problem:no_node_fits",
              "title": "No node can take the VM",
              "status": 409,
              "detail": "no node has 64 GiB of memory free",
              "code": "no_node_fits",
              "remedy": "waifuctl node list",
              "errors": [
                {
                  "field": "memory",
                  "message": "at most 31 GiB"
                }
              ],
              "nodes": [
                {
                  "node": "n1",
                  "reason": "cordoned"
                }
              ]
            }"#]]
        .assert_eq(&serde_json::to_string_pretty(&problem).unwrap());
        let text = serde_json::to_string(&problem).unwrap();
        assert_eq!(serde_json::from_str::<Problem>(&text).unwrap(), problem);
    }

    #[test]
    fn unknown_code_gets_exit_status_from_http_status() {
        let text = r#"{"type":"urn:x","title":"t","status":404,"detail":"d","code":"no_such_moon"}"#;
        let problem: Problem = serde_json::from_str(text).unwrap();
        assert_eq!((problem.code, problem.exit()), (ProblemCode::Other, Exit::NotFound));
    }
}
