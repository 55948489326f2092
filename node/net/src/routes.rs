//! Checks whether the cluster's address range is free on this host, by its routes and addresses. Read-only.
//!
//! Routes to our own interfaces and those in the mesh's table are ours. A Tailscale route within the cluster's range
//! is usually ours as well: another node's subnet, advertised by its tailscaled. Our routing rules come before
//! Tailscale's, so it does not cut anything off; but [`conflicts`] still reports it if it is not exactly a node's
//! subnet.

use super::{NetworkError, netlink::Netlink};
use futures::TryStreamExt;
use ipnet::Ipv4Net;
use rtnetlink::{
    Handle, RouteMessageBuilder,
    packet_route::{
        address::AddressAttribute,
        link::LinkAttribute,
        route::{RouteAddress, RouteAttribute},
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr},
};
use waifud_mesh::host::plan::TABLE;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsedNetwork {
    pub network: Ipv4Net,
    pub interface: String,
}

impl fmt::Display for UsedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.network, self.interface)
    }
}

/// tailscaled's default interface name.
pub(super) const TAILSCALE: &str = "tailscale0";

/// True if `used` overlaps `cidr` and is not behind one of our `own` interfaces. Default routes are ignored,
/// including the pair of half-size routes that some VPNs use instead.
fn meets(cidr: Ipv4Net, used: &UsedNetwork, own: &[&str]) -> bool {
    let net = used.network;
    let shared = net.contains(&cidr.network()) || cidr.contains(&net.network());
    net.prefix_len() > 1 && shared && !own.contains(&used.interface.as_str())
}

fn in_order(found: impl Iterator<Item = UsedNetwork>) -> Vec<UsedNetwork> {
    found.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The networks that overlap `cidr` in such a way that one of the two would be unreachable. `own` are our interfaces.
pub(super) fn overlaps(cidr: Ipv4Net, used: &[UsedNetwork], own: &[&str]) -> Vec<UsedNetwork> {
    let offered = |used: &UsedNetwork| used.interface == TAILSCALE && cidr.contains(&used.network);
    in_order(used.iter().filter(|used| meets(cidr, used, own) && !offered(used)).cloned())
}

/// All networks of this host that overlap the cluster's address range, or the subnet of a node or peer, for people to
/// check. `subnets` are those of nodes and peers; a Tailscale route to exactly one of them is no conflict. `own` are
/// our interfaces.
pub fn conflicts(cluster: Ipv4Net, subnets: &[Ipv4Net], used: &[UsedNetwork], own: &[&str]) -> Vec<UsedNetwork> {
    let ranges: Vec<_> = [cluster].into_iter().chain(subnets.iter().copied()).collect();
    let offered = |used: &UsedNetwork| used.interface == TAILSCALE && subnets.contains(&used.network);
    let stands_in = |used: &&UsedNetwork| ranges.iter().any(|range| meets(*range, used, own)) && !offered(used);
    in_order(used.iter().filter(stands_in).cloned())
}

/// The current [`conflicts`] on this host.
pub async fn conflicting(
    cluster: Ipv4Net,
    subnets: &[Ipv4Net],
    own: &[&str],
) -> Result<Vec<UsedNetwork>, NetworkError> {
    let used = used_networks().await.map_err(|source| NetworkError::Routes { source })?;
    Ok(conflicts(cluster, subnets, &used, own))
}

/// Returns an error if this host already uses a part of `cidr`, with the networks that do. `own` are our interfaces.
pub async fn refuse_overlap(cidr: Ipv4Net, own: &[&str]) -> Result<(), NetworkError> {
    let used = used_networks().await.map_err(|source| NetworkError::Routes { source })?;
    let found = overlaps(cidr, &used, own);
    if found.is_empty() { Ok(()) } else { Err(NetworkError::Overlap { cidr, found }) }
}

/// All IPv4 networks that this host has addresses in or routes to, except for routes in the mesh's table.
async fn used_networks() -> Result<Vec<UsedNetwork>, rtnetlink::Error> {
    let netlink = Netlink::open()?;
    read(&netlink).await
}

async fn read(handle: &Handle) -> Result<Vec<UsedNetwork>, rtnetlink::Error> {
    let mut names = BTreeMap::new();
    let mut links = handle.link().get().execute();
    while let Some(link) = links.try_next().await? {
        let name = link.attributes.into_iter().find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name),
            _ => None,
        });
        names.extend(name.map(|name| (link.header.index, name)));
    }
    let interface = |index: Option<u32>| {
        index.and_then(|index| names.get(&index).cloned()).unwrap_or_else(|| "several interfaces".to_owned())
    };
    let mut used = Vec::new();
    let mut routes = handle.route().get(RouteMessageBuilder::<Ipv4Addr>::new().build()).execute();
    while let Some(route) = routes.try_next().await? {
        let mut to = None;
        let mut via = None;
        let mut table = u32::from(route.header.table);
        for attribute in route.attributes {
            match attribute {
                RouteAttribute::Destination(RouteAddress::Inet(address)) => to = Some(address),
                RouteAttribute::Oif(index) => via = Some(index),
                RouteAttribute::Table(number) => table = number,
                _ => {}
            }
        }
        if table == TABLE {
            continue;
        }
        // A route without a destination is a default route.
        let network = to.and_then(|to| Ipv4Net::new(to, route.header.destination_prefix_length).ok());
        used.extend(network.map(|network| UsedNetwork { network: network.trunc(), interface: interface(via) }));
    }
    // Networks of addresses without a route of their own (noprefixroute) are in use as well.
    let mut addresses = handle.address().get().execute();
    while let Some(address) = addresses.try_next().await? {
        let ip = address.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Local(IpAddr::V4(ip)) => Some(*ip),
            _ => None,
        });
        let network = ip.and_then(|ip| Ipv4Net::new(ip, address.header.prefix_len).ok());
        let interface = interface(Some(address.header.index));
        used.extend(network.map(|network| UsedNetwork { network: network.trunc(), interface }));
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(network: &str, interface: &str) -> UsedNetwork {
        UsedNetwork { network: network.parse().unwrap(), interface: interface.to_owned() }
    }

    #[test]
    fn overlaps_are_found_in_both_directions() {
        let host = [
            used("0.0.0.0/0", "eth0"),
            used("10.0.0.0/8", "tun0"),
            used("10.77.3.0/24", "waifubr0"),
            used("10.77.9.0/24", "docker0"),
            used("10.78.0.0/16", "eth1"),
            used("192.168.0.0/24", "eth0"),
        ];
        let found = overlaps("10.77.0.0/16".parse().unwrap(), &host, &["waifubr0"]);
        assert_eq!(found, [used("10.0.0.0/8", "tun0"), used("10.77.9.0/24", "docker0")]);
        assert_eq!(overlaps("172.20.0.0/16".parse().unwrap(), &host, &[]), []);
    }

    #[test]
    fn tailscale_routes_to_nodes_are_no_overlap() {
        let cluster = "10.77.0.0/16".parse().unwrap();
        let nodes = ["10.77.1.0/24".parse().unwrap(), "10.77.2.0/24".parse().unwrap()];
        let host = [
            used("10.77.1.0/24", "tailscale0"),
            used("10.77.9.0/24", "tailscale0"),
            used("10.0.0.0/8", "tailscale0"),
            used("10.77.2.0/24", "eth1"),
            used("10.77.2.0/24", "waifu0"),
            used("0.0.0.0/1", "tun0"),
        ];
        let own = ["waifubr0", "waifu0"];
        assert_eq!(overlaps(cluster, &host, &own), [used("10.0.0.0/8", "tailscale0"), used("10.77.2.0/24", "eth1")]);
        // People see it, unless it is certainly a node's subnet.
        let named =
            [used("10.0.0.0/8", "tailscale0"), used("10.77.2.0/24", "eth1"), used("10.77.9.0/24", "tailscale0")];
        assert_eq!(conflicts(cluster, &nodes, &host, &own), named);
        // A node's subnet outside the cluster's address range.
        let outside = "192.168.50.0/24".parse().unwrap();
        let lan = [used("192.168.0.0/16", "eth0")];
        assert_eq!(conflicts(cluster, &nodes, &lan, &own), []);
        assert_eq!(conflicts(cluster, &[outside], &lan, &own), lan);
    }

    const INSIDE: &str = "WAIFUD_TEST_ROUTES";

    #[test]
    fn routes_of_the_mesh_are_ignored() {
        if std::env::var_os(INSIDE).is_some() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let found = runtime.block_on(conflicting("10.77.0.0/16".parse().unwrap(), &[], &[])).unwrap();
            assert_eq!(found, [used("10.77.6.0/24", "other0")]);
            return;
        }
        let script = "ip link add other0 type veth peer name other1; ip link set other0 up; ip link set other1 up
            ip route add 10.77.5.0/24 dev other0 table 7744; ip route add 10.77.6.0/24 dev other0 table 7745; exec \"$@\"";
        let output = std::process::Command::new("unshare")
            .args(["--map-root-user", "--net", "sh", "-ec", script, "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "routes::tests::routes_of_the_mesh_are_ignored", "--nocapture"])
            .env(INSIDE, "yes")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    }

    #[tokio::test]
    async fn networks_are_read_from_the_kernel() {
        // The loopback interface has this network on every host and in every namespace in which it is up.
        let error = refuse_overlap("127.0.0.0/16".parse().unwrap(), &[]).await.unwrap_err();
        assert!(error.to_string().contains("127.0.0.0/8 on lo"), "{error}");
        assert!(refuse_overlap("127.0.0.0/16".parse().unwrap(), &["lo"]).await.is_ok());
        // TEST-NET-3, which no host uses (RFC 5737).
        refuse_overlap("203.0.113.0/24".parse().unwrap(), &[]).await.unwrap();
    }
}
