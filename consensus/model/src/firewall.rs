//! The firewall between VMs: rules that name labels, and what a VM may reach outside.
//!
//! Rules have no order, and name no node and no VM's address, so they follow a VM everywhere. [`Policy`] turns them into addresses.

mod coverage;
mod hosts;
mod policy;

pub use coverage::Guards;
pub use hosts::{Borders, Closed, Server, ServerKind, Storage, StorageAccess, StorageClient};
pub use policy::{Barrier, Between, Decision, Guest, Opening, Policy, Reason};

use crate::{
    digest::Blake3,
    forward::{PortRange, Ports, Protocol, network},
    ids::RuleId,
    labels::Labels,
    vm::VmSpec,
};
use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    Allow(Allow),
    /// Keeps VMs apart that have different values of the label with this key.
    Isolate(String),
}

/// The VMs with the labels `to` accept this, and nothing that no rule allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allow {
    pub to: Labels,
    pub ports: Service,
    pub from: Source,
}

/// `5432`, `53/udp`, `8000-8099` or `all`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Service {
    /// Also protocols without ports.
    All,
    Ports(PortRange, Protocol),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The VMs that have all of these labels.
    Labels(Labels),
    /// One of IPv4 admits its VMs by both families.
    Network(#[serde(with = "crate::untagged")] IpNet),
}

/// What a VM reaches by itself, from the most to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outside {
    #[default]
    All,
    Internet,
    None,
}

/// The first packet of a connection: `5432`, `53/udp` or `ping`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Knock {
    Ping,
    Port(u16, Protocol),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleCommand {
    /// All at once, because the first rule for a VM closes what the next one opens.
    Add(Vec<Rule>),
    Delete(Vec<RuleId>),
    /// Since feature level 5, as the next one.
    OpenStorage(Vec<StorageAccess>),
    CloseStorage(Vec<StorageAccess>),
}

impl Rule {
    /// A digest of its text. That is unambiguous, because the values in a rule have no commas and no spaces.
    pub fn id(&self) -> RuleId {
        let Blake3(digest) = Blake3::of(self.to_string().as_bytes());
        RuleId::from_random(u64::from_be_bytes(std::array::from_fn(|at| digest[at])))
    }

    /// Whether it limits who reaches a VM with these labels.
    pub fn guards(&self, labels: &Labels) -> bool {
        match self {
            Self::Allow(allow) => labels.contains_all(&allow.to),
            Self::Isolate(key) => labels.get(key).is_some(),
        }
    }

    pub const fn uses_ipv6(&self) -> bool {
        matches!(self, Self::Allow(Allow { from: Source::Network(IpNet::V6(_)), .. }))
    }

    /// Whether it names a VM, at either end.
    pub fn names(&self, VmSpec { labels, passive, .. }: &VmSpec) -> bool {
        self.guards(labels)
            || matches!(self, Self::Allow(Allow { from: Source::Labels(from), .. }) if !passive && labels.contains_all(from))
    }
}

impl Service {
    /// A source that may use some port may also ping.
    pub fn admits(self, knock: Knock) -> bool {
        match (self, knock) {
            (Self::All, _) | (_, Knock::Ping) => true,
            (Self::Ports(ports, own), Knock::Port(port, protocol)) => own == protocol && ports.contains(port),
        }
    }
}

impl Source {
    pub const ANYWHERE: Self = Self::Network(IpNet::V4(Ipv4Net::new_assert(std::net::Ipv4Addr::UNSPECIFIED, 0)));

    /// Reads a list such as `app=web,env=prod,10.1.0.0/24`. Its labels together are one source, and each network is another.
    pub fn list(text: &str) -> Result<Vec<Self>, String> {
        let (labels, networks): (Vec<_>, Vec<_>) = text.split(',').map(str::trim).partition(|part| part.contains('='));
        let of_network = |part: &str| {
            let wrong = |_| format!("{part:?} is neither a label such as app=web nor a network such as 10.1.0.0/24");
            network(part).map(Self::Network).map_err(wrong)
        };
        let labels = (!labels.is_empty()).then(|| selector(&labels.join(",")).map(Self::Labels));
        labels.into_iter().chain(networks.into_iter().map(of_network)).collect()
    }
}

/// Reads labels that a VM must all have: `app=web,env=prod`.
pub fn selector(text: &str) -> Result<Labels, String> {
    text.parse().map_err(|error: crate::labels::LabelError| error.to_string())
}

/// The opposite of [`selector`].
pub fn spelled(labels: &Labels) -> String {
    Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
}

impl Outside {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }
}

impl FromStr for Service {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse::<Ports>() {
            _ if text == "all" => Ok(Self::All),
            Ok(ports) if !text.contains(':') => Ok(Self::Ports(ports.outer, ports.protocol)),
            _ => Err("write ports from 1 to 65535 as 5432, 53/udp or 8000-8099; or all"),
        }
    }
}

impl FromStr for Knock {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            _ if text == "ping" => Ok(Self::Ping),
            Ok(Service::Ports(ports, protocol)) if ports.first == ports.last => Ok(Self::Port(ports.first, protocol)),
            _ => Err("write one port, such as 5432 or 53/udp; or ping"),
        }
    }
}

impl FromStr for Outside {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = [Self::All, Self::Internet, Self::None].into_iter().find(|one| one.to_string() == text);
        known.ok_or("write all, internet or none")
    }
}

impl fmt::Display for Rule {
    /// `allow app=db 5432/tcp from app=web` or `isolate team`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allow(allow) => allow.fmt(f),
            Self::Isolate(key) => write!(f, "isolate {key}"),
        }
    }
}

impl fmt::Display for Allow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "allow {} {} from {}", spelled(&self.to), self.ports, self.from)
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Ports(ports, protocol) => write!(f, "{ports}/{protocol}"),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Labels(labels) => f.write_str(&spelled(labels)),
            Self::Network(network) => network.fmt(f),
        }
    }
}

impl fmt::Display for Knock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ping => f.write_str("ping"),
            Self::Port(port, protocol) => write!(f, "{port}/{protocol}"),
        }
    }
}

impl fmt::Display for Outside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::All => "all",
            Self::Internet => "internet",
            Self::None => "none",
        })
    }
}

crate::stored_as_text!(Service);
crate::stored_as_text!(Knock);

#[cfg(test)]
mod tests;
