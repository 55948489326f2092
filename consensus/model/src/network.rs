//! Address allocation: each node gets a subnet of the cluster's CIDR, and each VM an address of its node's subnet.
//! A VM may also have a *foreign* address, of any other subnet: one that was chosen, or that it had on another node.
//!
//! Both are allocated next-fit: the search begins after the last allocated one and wraps around. So a freed address
//! is reused as late as possible, when caches, leases and open connections no longer refer to its previous holder.
//! Callers pass in a function that says what is taken; nothing is stored here.
//!
//! ```text
//!   10.77.0.0/16 ──> 10.77.0.0/24   .0 network   .1 gateway (the node)   .2 … .254 guests   .255 broadcast
//!                    10.77.1.0/24   …
//! ```

use ipnet::Ipv4Net;
use std::net::Ipv4Addr;

/// The default network for all VMs' addresses; `waifud init` can set another. It is rarely in use elsewhere, unlike
/// the beginnings of 10/8, 172.16/12 and 192.168/16.
pub const DEFAULT_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 77, 0, 0), 16);

/// The addresses that Tailscale gives out. Providers use them behind their NAT too (RFC 6598).
pub const TAILNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);

/// The default prefix length of a node's subnet; `waifud init` can set another. It allows 253 guests on each of 256
/// nodes.
pub const DEFAULT_SUBNET_PREFIX: u8 = 24;

/// The largest subnet of a node. More guests would overload the forwarding table of one bridge.
const SUBNET_PREFIX_MIN: u8 = 16;
/// The smallest subnet of a node: 13 guests.
const SUBNET_PREFIX_MAX: u8 = 28;

/// Address blocks that are free for private use: RFC 1918, RFC 6598 (shared by carriers, and by Tailscale in part) and
/// RFC 2544 (benchmarks).
pub const PRIVATE: [Ipv4Net; 5] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
    TAILNET,
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    #[error("{given} is an address within a network; the network is {meant}")]
    HostBits { given: Ipv4Net, meant: Ipv4Net },
    /// The network is not for private use, or cannot be routed.
    #[error("{0} is not for private use; take a network within 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16")]
    NotPrivate(Ipv4Net),
    #[error("a node's subnet of /{0} is not possible; choose /16 to /28")]
    SubnetPrefix(u8),
    #[error("a node's subnet of /{prefix} does not fit into {cidr}")]
    TooNarrow { cidr: Ipv4Net, prefix: u8 },
}

/// Checks a cluster's CIDR and the prefix length of its nodes' subnets.
pub fn check(cidr: Ipv4Net, subnet_prefix: u8) -> Result<(), CidrError> {
    if cidr.trunc() != cidr {
        return Err(CidrError::HostBits { given: cidr, meant: cidr.trunc() });
    }
    if !PRIVATE.iter().any(|private| private.contains(&cidr)) {
        return Err(CidrError::NotPrivate(cidr));
    }
    if !(SUBNET_PREFIX_MIN..=SUBNET_PREFIX_MAX).contains(&subnet_prefix) {
        return Err(CidrError::SubnetPrefix(subnet_prefix));
    }
    if subnet_prefix < cidr.prefix_len() {
        return Err(CidrError::TooNarrow { cidr, prefix: subnet_prefix });
    }
    Ok(())
}

/// Returns the host's `routes` that overlap with the cluster's network.
///
/// Default routes cover everything and do not count. VPN clients write them as two halves (0/1 and 128/1).
pub fn overlaps(cidr: Ipv4Net, routes: &[Ipv4Net]) -> Vec<Ipv4Net> {
    let hides = |route: &&Ipv4Net| route.prefix_len() > 1 && (route.contains(&cidr) || cidr.contains(*route));
    routes.iter().filter(hides).copied().collect()
}

/// All subnets of `cidr` in the order to try them: from the one after `last`, once around.
///
/// Empty if the subnets do not fit into `cidr`.
pub fn subnets(cidr: Ipv4Net, prefix: u8, last: Option<Ipv4Net>) -> impl Iterator<Item = Ipv4Net> {
    let step = 1_u64.checked_shl(32_u32.saturating_sub(u32::from(prefix))).unwrap_or(0);
    let count = if (cidr.prefix_len()..=32).contains(&prefix) { 1_u64 << (prefix - cidr.prefix_len()) } else { 0 };
    let base = u64::from(cidr.network().to_bits());
    let given = last.filter(|last| cidr.contains(last)).map(|last| (u64::from(last.network().to_bits()) - base) / step);
    let first = given.map_or(0, |given| given + 1);
    (0..count).filter_map(move |n| {
        let bits = u32::try_from(base + (first + n) % count * step).ok()?;
        Ipv4Net::new(Ipv4Addr::from_bits(bits), prefix).ok()
    })
}

/// The next free subnet for a node; none if all are taken.
pub fn next_subnet(
    cidr: Ipv4Net,
    prefix: u8,
    last: Option<Ipv4Net>,
    mut taken: impl FnMut(Ipv4Net) -> bool,
) -> Option<Ipv4Net> {
    subnets(cidr, prefix, last).find(|subnet| !taken(*subnet))
}

/// The subnet for peers, which are machines outside the cluster. It is the last one, because next-fit reaches it
/// last. None if the cluster has only one subnet, which its only node needs.
pub fn peer_subnet(cidr: Ipv4Net, prefix: u8) -> Option<Ipv4Net> {
    (cidr.prefix_len() + 1..=32).contains(&prefix).then(|| subnet_of(cidr.broadcast(), prefix))
}

/// The node's own address in its subnet: the guests' gateway and name server.
pub fn gateway(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits().saturating_add(1))
}

/// True for addresses that a guest can have: within the subnet, but not its network, gateway or broadcast address.
pub fn is_guest(subnet: Ipv4Net, ip: Ipv4Addr) -> bool {
    subnet.contains(&ip) && ip > gateway(subnet) && ip != subnet.broadcast()
}

/// The subnet that contains `ip`.
pub fn subnet_of(ip: Ipv4Addr, prefix: u8) -> Ipv4Net {
    Ipv4Net::new(ip, prefix).map_or(ip.into(), |subnet| subnet.trunc())
}

/// Why no VM of the cluster can have this address, as the continuation of a sentence that begins with it.
pub fn unusable(cidr: Ipv4Net, prefix: u8, ip: Ipv4Addr) -> Option<String> {
    let subnet = subnet_of(ip, prefix);
    if !cidr.contains(&ip) {
        Some(format!("is not in the cluster's range, {cidr}"))
    } else if Some(subnet) == peer_subnet(cidr, prefix) {
        Some(format!("is in {subnet}, which is reserved for laptops"))
    } else if !is_guest(subnet, ip) {
        Some(format!("is the network, gateway or broadcast address of {subnet}"))
    } else {
        None
    }
}

/// All guest addresses of a subnet in the order to try them: from the one after `last`, once around.
pub fn guest_addresses(subnet: Ipv4Net, last: Option<Ipv4Addr>) -> impl Iterator<Item = Ipv4Addr> {
    let first = gateway(subnet).to_bits().saturating_add(1);
    // The range is first..end. Subnets that are too small have an empty range.
    let end = subnet.broadcast().to_bits().max(first);
    let from = last.filter(|last| is_guest(subnet, *last)).map_or(first, |last| last.to_bits() + 1);
    (from..end).chain(first..from.min(end)).map(Ipv4Addr::from_bits)
}

#[cfg(test)]
mod tests;
