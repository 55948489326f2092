//! DNS names of VMs and nodes: `<vm>.waifu.internal`, `<node>.node.waifu.internal`, and reverse lookups.
//!
//! The guests' dnsmasq forwards queries for these zones; the answers come from the local replica and work without
//! quorum. This module must not query other name servers: names outside the zones are refused, and dnsmasq resolves
//! them elsewhere.
//!
//! ```text
//!   guest ──> dnsmasq on the bridge ──(our zones)──> server ──> zone (pure) ──> Records: the replica
//!                     └──(all else)──> the host's resolvers, or [network] dns
//! ```
//!
//! While waifud is not running, dnsmasq does not answer queries for these zones, and clients retry. It never returns
//! a wrong address, because it has no records of its own and caches an answer for only [`TTL`] seconds. DHCP and all
//! other names are not affected.

mod replica;
mod server;
mod wire;
mod zone;

pub use replica::{Ipv6Of, Replica};
pub use server::{DEFAULT_LISTEN, NameServer};
pub use zone::{TTL, Zone, reverse_zones};

use async_trait::async_trait;
use std::{
    error::Error,
    fmt::Debug,
    net::{IpAddr, Ipv4Addr},
};
use waifud_model::name::{NodeName, VmName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    Vm(VmName),
    /// A node, by its address on its guests' bridge.
    Node(NodeName),
}

/// The source of names and addresses. Every call is one indexed lookup, so that its cost does not grow with the
/// cluster.
#[async_trait]
pub trait Records: Send + Sync + Debug {
    /// The VM's addresses; none if there is no such VM.
    async fn vm(&self, name: &VmName) -> Result<Vec<IpAddr>, RecordsError>;

    /// The node's address on its guests' bridge; none if there is no such node.
    async fn node(&self, name: &NodeName) -> Result<Option<Ipv4Addr>, RecordsError>;

    /// The owner of the address; none if it is free.
    async fn owner(&self, ip: Ipv4Addr) -> Result<Option<Owner>, RecordsError>;
}

#[derive(Debug, thiserror::Error)]
#[error("could not look up names")]
pub struct RecordsError(#[source] pub Box<dyn Error + Send + Sync>);

#[cfg(test)]
pub mod tests;
