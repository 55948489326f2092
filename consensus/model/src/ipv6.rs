//! The IPv6 side of the guests' network. A VM's address is the cluster's [`Prefix`] and its IPv4 address, so nothing is allocated.
//!
//! ```text
//!   10.77.1.2 ──> fd3c:9a1e:52b7::a4d:102
//! ```

use crate::{digest::Blake3, ids::ClusterId};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub const ANYWHERE: IpNet = net(0, 0);
/// All but the global addresses, 2000::/3. That includes the range of NAT64, which leads to IPv4.
pub const NOT_GLOBAL: [IpNet; 3] = [net(0, 3), net(0x4000, 2), net(0x8000, 1)];
/// The addresses that Tailscale gives out.
pub const TAILNET: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0xfd7a, 0x115c, 0xa1e0, 0, 0, 0, 0, 0), 48);
/// The smallest MTU that IPv6 allows (RFC 8200, 5).
pub const MTU_MIN: u16 = 1280;

const fn net(first: u16, length: u8) -> IpNet {
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0), length))
}

/// The private /64 of a cluster's VMs (RFC 4193).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefix(u128);

impl Prefix {
    /// It follows from the cluster's id, so it is random, and the same whenever IPv6 is switched on.
    pub fn of(cluster: ClusterId) -> Self {
        let Blake3([a, b, c, d, e, ..]) = Blake3::of(cluster.to_string().as_bytes());
        Self(u128::from(u64::from_be_bytes([0xfd, a, b, c, d, e, 0, 0])) << 64)
    }

    pub fn whole(self) -> Ipv6Net {
        Ipv6Net::new_assert(self.0.into(), 64)
    }

    pub fn address(self, ip: Ipv4Addr) -> Ipv6Addr {
        (self.0 | u128::from(ip.to_bits())).into()
    }

    /// The opposite of [`Self::address`].
    pub fn ipv4(self, ip: Ipv6Addr) -> Option<Ipv4Addr> {
        u32::try_from(ip.to_bits() ^ self.0).ok().map(Ipv4Addr::from_bits)
    }
}

impl From<Ipv6Net> for Prefix {
    fn from(whole: Ipv6Net) -> Self {
        Self(whole.network().to_bits())
    }
}

/// One of the two ways to write the addresses of VMs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    V4,
    V6(Prefix),
}

impl Family {
    /// Those of a cluster that has IPv6 with this prefix, or has it switched off.
    pub fn all(ipv6: Option<Prefix>) -> impl Iterator<Item = Self> + Clone {
        std::iter::once(Self::V4).chain(ipv6.map(Self::V6))
    }

    pub fn has(self, ip: IpAddr) -> bool {
        ip.is_ipv4() == (self == Self::V4)
    }

    pub fn address(self, ip: Ipv4Addr) -> IpAddr {
        self.network(ip.into()).addr()
    }

    pub fn network(self, network: Ipv4Net) -> IpNet {
        match self {
            Self::V4 => network.into(),
            Self::V6(prefix) => Ipv6Net::new_assert(prefix.address(network.addr()), 96 + network.prefix_len()).into(),
        }
    }

    /// What a rule's network covers in this family. One of IPv4 covers its VMs in both.
    pub fn covered_by(self, network: IpNet) -> Option<IpNet> {
        match network {
            IpNet::V4(network) => Some(self.network(network)),
            IpNet::V6(_) => (self != Self::V4).then_some(network),
        }
    }
}

/// What counts as the LANs around a host's IPv6 address. Providers give a site a /56, which its router divides (RFC 6177).
pub fn site(of_host: IpAddr) -> Option<IpNet> {
    IpNet::new(of_host, 56).ok().as_ref().map(IpNet::trunc)
}

/// The IPv6 networks that are not the internet, for hosts with these addresses.
pub fn near(of_hosts: impl IntoIterator<Item = IpAddr>) -> Vec<IpNet> {
    IpNet::aggregate(&of_hosts.into_iter().filter_map(site).chain(NOT_GLOBAL).collect())
}

/// The last 64 bits of an IPv6 address. As a floating address, `::50` stands for that address in the LAN's present prefix.
pub fn suffix(ip: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(ip) = ip else { return None };
    Some(IpAddr::V6((ip.to_bits() & u128::from(u64::MAX)).into()))
}

pub fn is_suffix(at: IpAddr) -> bool {
    suffix(at) == Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Users have these addresses in their files, so no release may change them.
    #[test]
    fn address_follows_from_the_cluster_and_the_ipv4_address() {
        let (prefix, ip) = (Prefix::of(ClusterId::from_random([1; 16])), Ipv4Addr::new(10, 77, 1, 2));
        assert_eq!(prefix.address(ip).to_string(), "fd08:1c3b:2b54::a4d:102");
        assert_eq!(prefix.ipv4(prefix.address(ip)), Some(ip));
        assert_eq!(Prefix::of(ClusterId::from_random([2; 16])).ipv4(prefix.address(ip)), None);
    }

    #[test]
    fn site_of_a_host_and_private_networks_are_near() {
        let near = near(["192.0.2.1", "2001:db8:0:101::7"].map(|ip| ip.parse().unwrap()));
        let is_near = |ip: &str| near.iter().any(|network| network.contains(&ip.parse::<IpAddr>().unwrap()));
        assert!(["2001:db8:0:1ff::1", "fd00::1", "fe80::1", "64:ff9b::c0a8:101"].into_iter().all(is_near));
        assert!(!is_near("2001:db8:0:200::1"));
    }
}
