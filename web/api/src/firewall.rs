//! The firewall between VMs: its rules, and what follows from them.

use crate::forward::source;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    firewall::{Allow, Knock, Outside, Rule, Service, Source, Storage},
    ids::{RuleId, VmId},
    labels::Labels,
    name::VmName,
};

/// A rule of the firewall. It has either `isolate` alone, or `to` and `ports`. A source that is `null` or empty is refused.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetRuleSpec {
    /// The key of a label. VMs with different values of it are kept apart, unless a rule has that key in `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolate: Option<String>,
    /// The VMs with all of these labels accept what this rule allows, and nothing that no rule allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub to: Option<Labels>,
    /// `5432`, `53/udp`, `8000-8099` or `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ports: Option<Service>,
    /// The VMs with all of these labels may connect.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "source")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub from: Option<Labels>,
    /// The network that may connect, in place of `from`. The default is `0.0.0.0/0`. One of IPv4 admits its VMs by IPv6
    /// too. It overrules neither an isolation nor a VM's `outside`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "source")]
    #[schema(value_type = Option<String>)]
    pub from_network: Option<IpNet>,
}

impl NetRuleSpec {
    /// The rule, or what is wrong with these fields.
    pub fn rule(&self) -> Result<Rule, &'static str> {
        match self.clone() {
            Self { isolate: Some(key), to: None, ports: None, from: None, from_network: None } => {
                Ok(Rule::Isolate(key))
            }
            Self { from: Some(_), from_network: Some(_), .. } => {
                Err("give from or from_network; both need a rule each")
            }
            Self { isolate: None, to: Some(to), ports: Some(ports), from, from_network } => {
                let from = from.map(Source::Labels).or(from_network.map(|network| Source::Network(network.trunc())));
                Ok(Rule::Allow(Allow { to, ports, from: from.unwrap_or(Source::ANYWHERE) }))
            }
            _ => Err("give either isolate alone, or to and ports"),
        }
    }
}

impl From<Rule> for NetRuleSpec {
    fn from(rule: Rule) -> Self {
        match rule {
            Rule::Isolate(key) => Self { isolate: Some(key), ..Self::default() },
            Rule::Allow(Allow { to, ports, from }) => {
                let (from, from_network) = match from {
                    Source::Labels(labels) => (Some(labels), None),
                    Source::Network(network) => (None, Some(network)),
                };
                Self { isolate: None, to: Some(to), ports: Some(ports), from, from_network }
            }
        }
    }
}

/// A rule of the firewall, with the VMs that it names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetRule {
    /// Its id, which follows from its parts.
    #[schema(value_type = String)]
    pub id: RuleId,
    /// `allow app=db 5432/tcp from app=web`, or `isolate team`.
    pub text: String,
    /// Its parts.
    pub rule: NetRuleSpec,
    /// How many VMs it closes or isolates. A token with a scope counts only its own, as in the next field.
    pub vms: usize,
    /// How many VMs have the labels of `from`. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<usize>,
}

/// Rules to add, or to delete. One request does one of these, for all its rules at once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetRulesChange {
    /// The rules to add. One that exists changes nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<NetRuleSpec>,
    /// The ids of the rules to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub delete: Vec<RuleId>,
}

/// What a change of the rules does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetRulesChanged {
    /// The rules that are added or deleted, without those that were there already.
    pub rules: Vec<NetRule>,
    /// Sentences about the VMs that it closes or opens, and about what may be a mistake.
    pub notes: Vec<String>,
    /// The VMs that lose their last rule, and are then open on every port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub opened: Vec<VmName>,
}

/// The query of `GET /net/check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NetCheckQuery {
    /// Who connects: a VM, a node, a laptop or an IPv4 address.
    pub from: String,
    /// A VM or an IPv4 address.
    pub to: String,
    /// `5432`, `53/udp` or `ping`.
    #[param(value_type = String)]
    pub port: Knock,
}

/// Whether the firewall lets a connection pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetCheck {
    /// Whether it passes.
    pub allowed: bool,
    /// It passes only if this is true, which the cluster cannot see: `10.1.0.9 has a route to 10.77.0.2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// The rule or the setting that decides, as a sentence.
    pub reason: String,
    /// What else may stop it; or how to allow it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The command that does what the note says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// An NFS server of a pool or a backup target, or the servers of Ceph. Their NFS or Ceph ports are closed to VMs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetStorage {
    /// The address of the NFS server, or `ceph`.
    #[schema(value_type = String)]
    pub storage: Storage,
    /// The addresses that are closed. Empty if no pool or target is there now.
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<std::net::Ipv4Addr>,
    /// Who may use it all the same. A token with a scope sees those of its VMs.
    pub exceptions: Vec<StorageException>,
}

/// VMs that may use a server of the storage. It has either `labels` or `vm`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageException {
    /// An administrator has opened it for the VMs with all of these labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// The id of a VM that had a connection when the ports were closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmId>,
    /// The names of the VMs that it applies to, sorted.
    #[schema(value_type = Vec<String>)]
    pub vms: Vec<VmName>,
}

/// An exception to add or to delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageExceptionChange {
    /// The address of an NFS server, or `ceph`.
    #[schema(value_type = String)]
    pub storage: Storage,
    /// True adds the exception, and false deletes it.
    pub open: bool,
    /// The labels that its VMs must all have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// To delete that of one VM: its name or id, in place of `labels`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
}

/// Who can reach a VM at its address, besides the nodes and the clients of its forwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmAccess {
    /// Whether it accepts only what rules allow.
    pub closed: bool,
    /// What it reaches itself: `all`, `internet` or `none`.
    #[schema(value_type = String)]
    pub outside: Outside,
    /// The rules that name its labels, at either end.
    pub rules: Vec<NetRule>,
    /// The other VMs that reach it, grouped by their ports. A token with a scope sees only its own.
    pub vms: Vec<AccessGroup>,
    /// How many other VMs reach none of its ports.
    pub shut_out: usize,
    /// The networks that reach it, if they have a route. `0.0.0.0/0` with `all` if it is not closed.
    pub networks: Vec<AccessNetwork>,
    /// Whether it also has a card in the LAN, which rules do not cover.
    pub in_lan: bool,
}

/// VMs that reach the same ports of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessGroup {
    /// The ports, such as `5432/tcp`; or `all`.
    #[schema(value_type = Vec<String>)]
    pub ports: Vec<Service>,
    /// The names of the VMs, sorted.
    #[schema(value_type = Vec<String>)]
    pub vms: Vec<VmName>,
}

/// A network that reaches ports of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessNetwork {
    /// The network.
    #[schema(value_type = String)]
    pub network: IpNet,
    /// The ports, such as `22/tcp`; or `all`.
    #[schema(value_type = Vec<String>)]
    pub ports: Vec<Service>,
}
