//! The report of a node's self-check, which finds problems that only the node itself can see.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use waifud_model::name::NodeName;

/// The answer of `GET /nodes/{name}/doctor`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeReport {
    /// The node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// When the node was checked, by its own clock.
    pub at: Time,
    /// The build it runs.
    pub version: String,
    /// The findings, including checks that passed. Problems of pools come first, and the others in a fixed order.
    pub findings: Vec<Finding>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// The check.
    pub check: Check,
    /// The verdict.
    pub verdict: Verdict,
    /// What was seen.
    pub seen: String,
    /// What a problem means for the VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub means: Option<String>,
    /// How to fix a problem. If it is a command, it can be copied as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// What was checked if `check` is `other`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// True if an administrator knows of this warning. Clients do not count it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub acknowledged: bool,
    /// The silent node that is its likely cause. Clients show it with that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub silent_node: Option<NodeName>,
}

impl Finding {
    /// The same finding about something that has no [`Check`] of its own, for example `mesh`.
    #[must_use]
    pub fn about(self, topic: impl Into<String>) -> Self {
        Self { check: Check::Other, topic: Some(topic.into()), ..self }
    }

    /// The name of the check, for people.
    pub fn name(&self) -> String {
        self.topic.clone().unwrap_or_else(|| self.check.to_string())
    }

    pub fn well(check: Check, seen: impl Into<String>) -> Self {
        Self {
            check,
            verdict: Verdict::Well,
            seen: seen.into(),
            means: None,
            remedy: None,
            topic: None,
            acknowledged: false,
            silent_node: None,
        }
    }

    /// The check could not be done, or does not apply.
    pub fn unknown(check: Check, seen: impl Into<String>) -> Self {
        Self { verdict: Verdict::Unknown, ..Self::well(check, seen) }
    }

    /// It works, but needs attention.
    pub fn warning(check: Check, seen: impl Into<String>, means: impl Into<String>, remedy: impl Into<String>) -> Self {
        let (means, remedy) = (Some(means.into()), Some(remedy.into()));
        Self { verdict: Verdict::Warning, means, remedy, ..Self::well(check, seen) }
    }

    pub fn wrong(check: Check, seen: impl Into<String>, means: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { verdict: Verdict::Wrong, ..Self::warning(check, seen, means, remedy) }
    }
}

/// The kinds of checks: the ten most common problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// Can the cluster take changes?
    Quorum,
    /// Do the clocks agree?
    Clock,
    /// Is there enough space for disks and state?
    Disk,
    /// Does libvirt answer?
    Libvirt,
    /// Can guests use hardware virtualisation?
    Kvm,
    /// Are the routes correct?
    Routes,
    /// Are the names of VMs resolved?
    Dns,
    /// Are the certificates valid for long enough?
    Certificates,
    /// Do all nodes run the same build?
    Versions,
    /// Does the shared cache answer?
    Redis,
    /// A check that has no value of its own, or that only a newer server knows.
    #[serde(other)]
    Other,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Quorum => "quorum",
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::Libvirt => "libvirt",
            Self::Kvm => "kvm",
            Self::Routes => "routes",
            Self::Dns => "dns",
            Self::Certificates => "certificates",
            Self::Versions => "versions",
            Self::Redis => "redis",
            Self::Other => "other",
        })
    }
}

/// The verdict of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Everything is all right.
    Well,
    /// The check could not be done, or does not apply.
    Unknown,
    /// It works, but needs attention.
    Warning,
    /// It does not work.
    Wrong,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Well => "well",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Wrong => "wrong",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use waifud_model::time::Timestamp;

    #[test]
    fn report_json_is_stable() {
        let report = NodeReport {
            node: NodeName::new("n1").unwrap(),
            at: Time(Timestamp(1_760_000_000_000)),
            version: "0.1.0".to_owned(),
            findings: vec![
                Finding::well(Check::Libvirt, "answers"),
                Finding::wrong(Check::Disk, "full", "no VM can be made", "df -h"),
                Finding::well(Check::Other, "all nodes answer").about("mesh"),
            ],
        };
        expect![[r#"{"node":"n1","at":"2025-10-09T08:53:20.000Z","version":"0.1.0","findings":[{"check":"libvirt","verdict":"well","seen":"answers"},{"check":"disk","verdict":"wrong","seen":"full","means":"no VM can be made","remedy":"df -h"},{"check":"other","verdict":"well","seen":"all nodes answer","topic":"mesh"}]}"#]]
            .assert_eq(&serde_json::to_string(&report).unwrap());
        assert_eq!(serde_json::from_str::<NodeReport>(&serde_json::to_string(&report).unwrap()).unwrap(), report);
        assert_eq!(serde_json::from_str::<Check>("\"moon_phase\"").unwrap(), Check::Other);
    }
}
