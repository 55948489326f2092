//! Forwards: ports of all hosts, or of a floating address of the LAN, that lead to VMs.

use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use std::{collections::BTreeSet, net::IpAddr, ops::Not};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    forward::{self, Ports},
    ids::{ForwardId, VmId},
    labels::Labels,
    name::{NodeName, VmName},
};

/// A forward to add. Its target is one of `vm`, `labels` and `cluster`. `ports`, `at` and `from` limit what it opens, so they may
/// be left out, but are refused if they are `null` or empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForwardCreate {
    /// The VM that it leads to, by its name or id. It stays with that VM if it is renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// It leads to all VMs with these labels, which share the connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// It leads to the API and the panel. This needs `at`, no `ports`, and the role admin.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub cluster: bool,
    /// `443`, `8080:80` for another port in the guest, `53/udp` or `5000-5010`. Without this, all of `at` is the VM's.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "ports")]
    #[schema(value_type = Option<String>)]
    pub ports: Option<Ports>,
    /// A free address of the hosts' LAN, which one of them then holds. Without this, the ports are opened on every host.
    /// `::50` is that IPv6 address in the LAN's present prefix.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "address")]
    #[schema(value_type = Option<String>)]
    pub at: Option<IpAddr>,
    /// The networks that may connect, such as `192.168.1.0/24`. Without this all may, but a host's globally routable
    /// addresses stay closed. A port that the firewall closes needs it. Only networks of IPv6 open the hosts' IPv6 addresses;
    /// `::/0` does that in addition to IPv4.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty", deserialize_with = "networks")]
    #[schema(value_type = Vec<String>)]
    pub from: BTreeSet<IpNet>,
}

/// Refuses `null` for a field whose absence opens more. It is what a forgotten value or an unset variable becomes.
fn limit<'de, T: Deserialize<'de>, D: Deserializer<'de>>(d: D, absent: &str) -> Result<T, D::Error> {
    Option::deserialize(d)?.ok_or_else(|| D::Error::custom(format!("it has no value; to {absent}, leave it out")))
}

fn ports<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Ports>, D::Error> {
    limit(d, "forward the whole address").map(Some)
}

fn address<'de, D: Deserializer<'de>>(d: D) -> Result<Option<IpAddr>, D::Error> {
    limit(d, "open the ports on every host").map(Some)
}

pub(crate) fn source<'de, T: Deserialize<'de>, D: Deserializer<'de>>(d: D) -> Result<Option<T>, D::Error> {
    limit(d, "allow everyone").map(Some)
}

fn networks<'de, D: Deserializer<'de>>(d: D) -> Result<BTreeSet<IpNet>, D::Error> {
    let listed = source(d)?.filter(|all: &BTreeSet<IpNet>| !all.is_empty());
    listed.ok_or_else(|| D::Error::custom("it is empty; to allow everyone, leave it out"))
}

impl ForwardCreate {
    /// See [`Forward::opening`].
    pub fn opening(&self) -> String {
        forward::opening(self.at, self.ports)
    }
}

/// A forward, with the addresses that it opens and the VMs that it reaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Forward {
    /// Its id. A forward with another target or other settings has another one.
    #[schema(value_type = String)]
    pub id: ForwardId,
    /// Where clients connect, unique in the cluster: `8080/tcp`, `192.168.1.50:443/tcp`, `[::50]:443/tcp` or `192.168.1.50`.
    pub opening: String,
    /// The present name of the VM that it leads to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub vm: Option<VmName>,
    /// The labels that it leads to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// Whether it leads to the API and the panel.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub cluster: bool,
    /// Its ports, such as `8080:80/tcp`. Absent if the whole address is a VM's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ports: Option<Ports>,
    /// Its floating address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub at: Option<IpAddr>,
    /// The networks that may connect. Absent if all may.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub from: BTreeSet<IpNet>,
    /// The addresses of live hosts at which it is open; or its floating address, if a host holds that.
    pub addresses: Vec<ForwardAddress>,
    /// The VMs that it reaches, by name. A token with a scope sees only those in its scope.
    pub vms: Vec<ForwardVm>,
    /// What to know about a new forward. Lists have only one: that the firewall closes its port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Forward {
    /// The request that adds it.
    pub fn request(&self) -> ForwardCreate {
        let Self { vm, labels, cluster, ports, at, from, .. } = self.clone();
        ForwardCreate { vm, labels, cluster, ports: ports.filter(|_| !cluster), at, from }
    }
}

/// An address at which a forward is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForwardAddress {
    /// The address.
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// The host that has it.
    #[schema(value_type = String)]
    pub node: NodeName,
}

/// A VM that a forward reaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForwardVm {
    /// Its id.
    #[schema(value_type = String)]
    pub id: VmId,
    /// Its name.
    #[schema(value_type = String)]
    pub name: VmName,
    /// Whether it runs and, if several VMs share a TCP port, whether that port answers.
    pub ready: bool,
}

/// The query of `GET /net/forwards`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ForwardsQuery {
    /// Only the forwards that name this VM or its labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub vm: Option<VmName>,
}

/// The query of `POST /net/forwards`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ForwardCreateQuery {
    /// Take the place of a forward with the same address and ports.
    #[serde(default)]
    pub replace: bool,
    /// Only show what would be opened.
    #[serde(default)]
    pub dry_run: bool,
}

/// The query of `GET /net/obstacle`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ObstacleQuery {
    /// The ports to look for among the host's sockets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub ports: Option<Ports>,
    /// Whether the host's globally routable addresses count too.
    #[serde(default)]
    pub global: bool,
    /// Whether its IPv6 addresses count too.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub ipv6: bool,
    /// The floating address to ask for in the host's LAN instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub at: Option<IpAddr>,
}

/// What one host finds in the way of a forward.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForwardObstacle {
    /// What uses the ports or the address. Absent if they are free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
}
