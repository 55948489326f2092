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
    /// The name of the check, for people. Without it, `check` is the name.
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
    /// The same finding under another name than that of its [`Check`].
    #[must_use]
    pub fn about(self, topic: impl Into<String>) -> Self {
        Self { topic: Some(topic.into()), ..self }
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
            // Programs of 0.4.0 read every check after `Redis` as `other`, and show the topic.
            topic: (check > Check::Redis).then(|| check.to_string()),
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

/// The kinds of checks.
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
    /// Does the endpoint answer?
    Api,
    /// Can waifud change the guests' AppArmor rules?
    Apparmor,
    /// Are the apps healthy, and their systems recent?
    Apps,
    /// Does everything have a recent, verified backup?
    BackupCoverage,
    /// Do backups finish within their interval?
    BackupSchedules,
    /// Are the backup targets usable, and their backups intact?
    Backups,
    /// Does the node take part in changes?
    Consensus,
    /// Does the CPU have the features of the cluster's VMs?
    Cpu,
    /// Does the host have the devices that its VMs need?
    Devices,
    /// Is every disk used by a VM?
    Disks,
    /// Does libvirt have domains of other programs?
    Domains,
    /// Are the drives and arrays healthy?
    Drives,
    /// Is a guest emulated although its node has KVM?
    Emulation,
    /// Can expired VMs be handled?
    Expiry,
    /// Can VMs fail over?
    Failover,
    /// May the node fence others in Ceph?
    Fence,
    /// Are the node's own files intact?
    Files,
    /// Does another program's packet filter drop packets of VMs?
    Firewall,
    /// Are the ports and addresses of forwards free?
    Forwards,
    /// Is the guests' network set up?
    GuestNetwork,
    /// Do packets pass the tunnels to the other nodes?
    Mesh,
    /// Does the node report its findings?
    Node,
    /// Do the connections to the other nodes work?
    Nodes,
    /// Does the node have more of a VM than the cluster's state records?
    OlderState,
    /// Does a forward open a port that the firewall closes?
    OpenForwards,
    /// Is a pool overcommitted?
    Overcommit,
    /// Do the host's packages have known faults?
    Packages,
    /// Does this build have the web panel?
    Panel,
    /// Does periodic work succeed?
    PeriodicWork,
    /// Are the VMs on the nodes that their settings ask for?
    Placement,
    /// Are the pools healthy?
    Pools,
    /// Are the replicas recent?
    Replicas,
    /// Will a changed schedule delete snapshots or backups?
    Retention,
    /// Are the firewall's rules in force?
    Rules,
    /// Do the VMs have what their safety rules ask for?
    Safety,
    /// Does single sign-on work?
    Sso,
    /// Do the VMs in `start_after` exist?
    StartOrder,
    /// Are the needed systemd units active?
    Systemd,
    /// Are the base images intact and refreshed?
    Templates,
    /// Does the host know the cluster's time zone?
    TimeZone,
    /// Does the host wait for security updates, or for a reboot after them?
    Updates,
    /// Are the VMs in their desired state?
    Vms,
    /// A check that only a newer server knows. Nodes of 0.4.0 also send it for every check after `redis`.
    #[serde(other)]
    Other,
}

/// Acknowledgements are stored under these names, so they must not change.
impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Quorum => "quorum",
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::Libvirt => "libvirt",
            Self::Kvm | Self::Emulation => "kvm",
            Self::Routes => "routes",
            Self::Dns => "dns",
            Self::Certificates => "certificates",
            Self::Versions => "versions",
            Self::Redis => "redis",
            Self::Api => "api",
            Self::Apparmor => "AppArmor",
            Self::Apps => "apps",
            Self::BackupCoverage => "backup coverage",
            Self::BackupSchedules => "backup schedules",
            Self::Backups => "backups",
            Self::Consensus => "consensus",
            Self::Cpu => "cpu",
            Self::Devices => "devices",
            Self::Disks => "disks",
            Self::Domains => "domains",
            Self::Drives => "drives",
            Self::Expiry => "expiry",
            Self::Failover => "failover",
            Self::Fence => "fence",
            Self::Files => "files",
            Self::Firewall => "firewall",
            Self::Forwards => "forwards",
            Self::GuestNetwork => "guest network",
            Self::Mesh => "mesh",
            Self::Node => "node",
            Self::Nodes => "nodes",
            Self::OlderState => "older state",
            Self::OpenForwards => "open forwards",
            Self::Overcommit => "overcommit",
            Self::Packages => "packages",
            Self::Panel => "panel",
            Self::PeriodicWork => "periodic work",
            Self::Placement => "placement",
            Self::Pools => "pools",
            Self::Replicas => "replicas",
            Self::Retention => "retention",
            Self::Rules => "rules",
            Self::Safety => "safety",
            Self::Sso => "sso",
            Self::StartOrder => "start order",
            Self::Systemd => "systemd",
            Self::Templates => "templates",
            Self::TimeZone => "time zone",
            Self::Updates => "updates",
            Self::Vms => "VMs",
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
                Finding::well(Check::Mesh, "all nodes answer"),
            ],
        };
        expect![[r#"{"node":"n1","at":"2025-10-09T08:53:20.000Z","version":"0.1.0","findings":[{"check":"libvirt","verdict":"well","seen":"answers"},{"check":"disk","verdict":"wrong","seen":"full","means":"no VM can be made","remedy":"df -h"},{"check":"mesh","verdict":"well","seen":"all nodes answer","topic":"mesh"}]}"#]]
            .assert_eq(&serde_json::to_string(&report).unwrap());
        assert_eq!(serde_json::from_str::<NodeReport>(&serde_json::to_string(&report).unwrap()).unwrap(), report);
        assert_eq!(serde_json::from_str::<Check>("\"moon_phase\"").unwrap(), Check::Other);
    }

    #[test]
    fn finding_of_0_4_has_the_same_name() {
        let old = r#"{"check":"other","verdict":"well","seen":"up","topic":"guest network"}"#;
        let old: Finding = serde_json::from_str(old).unwrap();
        assert_eq!(old.name(), Finding::well(Check::GuestNetwork, "up").name());
    }
}
