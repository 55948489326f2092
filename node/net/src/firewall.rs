//! The firewall around the guests' network: two nftables tables, one for packets that are routed and one for packets
//! that pass a bridge of the host. Both are always replaced as a whole in one transaction. Other tables are never
//! written here; they may still drop a packet that these accept.
//!
//! ```text
//!   guest ──> the host            DHCP, DNS on the gateway, ICMP; else refused
//!   guest ──> 169.254.0.0/16      metadata, through the mesh's interface; else refused
//!   guest ──> other nodes         ICMP; else refused: guests arrive there under the address of their own node
//!   guest ──> NFS and Ceph ports  of the servers of pools and targets: refused. An exception opens them, also on a node
//!   guest ──> closed networks     answers; else refused
//!   guest ──> the tailnet         the same, unless it is in no_masquerade: there, the host's address is its identity
//!   guest ──> near, by IPv6       while any network is closed: only those that are opened; else refused
//!   guest ──> anywhere else       yes; under the host's address if the destination has no route back
//!   anywhere ──> guest            answers; guests of other nodes and laptops, through the mesh; networks in
//!                                 no_masquerade; the tailnet; connections that the table of the forwards has marked
//!   mesh ──> the host             DNS on the gateway, ICMP; else refused
//!   mesh ──> anywhere else        the mesh; else refused: joining it gives no way into a node's own networks
//!   guest ──> bridge of the host  anything but answers of a DHCP server and router advertisements
//! ```
//!
//! A guest may have an address of any subnet. Its DNS and DHCP requests to the gateway of another node are answered here.
//! Outside it always has the host's address, because answers to its own would go to another node. The LAN and the
//! tailnet send to the node of its subnet, which passes their packets on from its gateway: WireGuard accepts no other
//! source, and the answers must return the same way.
//!
//! A laptop's packets are passed on from its [alias] at that node, and the guest's node restores the laptop's address. So
//! a connection looks the same to both ends before and after a move. Either end may send first then, and each node has a
//! rule for both cases. What is passed on is tracked in a zone of its own, apart from the time when the guest was here.
//!
//! The chain `between_guests` belongs to the [`router`](super::router), as does the first rule of the bridges' `prerouting`. That drops
//! packets for one address in frames that are not for the router. Not all kernels can match a bridge's name, so both
//! recognise our guests by their addresses: libvirt's own MAC addresses begin with `52:54:00`. The second rule of
//! `between_guests` keeps a guest's broadcasts from returning to it where [forwards](super::forwards) need a port to reflect frames.
//! nft cannot compare two interfaces, so it looks the pair up in a set.
//!
//! IPv6 takes the same chains. The outside reaches it only through forwards, and it always leaves under the host's address. Its frames
//! never pass from port to port, so guests cannot advertise routes to each other or meet by link-local addresses. One whose source is
//! not link-local needs a mark of the table of the [rules](super::rules), which knows each card's address; without that table, none
//! passes. A guest may answer the host's kernel only for link-local addresses, so it cannot claim another guest's. If the host has no
//! route, TCP gets a reset: the kernel's own errors are limited to one in a second.
//!
//! Services that others offer in 169.254.0.0/16 (the metadata service of the cloud that this host runs in, with its
//! credentials) are reachable only from the host.
//!
//! The filter chains run slightly before those of other tables (`filter - 5`), so that a packet rejected here gets a
//! reply. What a guest sends to the host itself is also checked before other programs can redirect it (`dstnat - 5`):
//! otherwise, guests would reach every port that Docker publishes.

mod storage;

use super::{
    NetworkError,
    forwards::MARK,
    layout::{Access, MESH, METADATA, NetworkLayout},
    mesh::alias,
    nftables::text::{NEIGHBOURS, Words, ranges, set},
    routes::TAILSCALE,
    rules::OWN_SOURCE,
};
use askama::Template;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::{
    future,
    net::{IpAddr, Ipv4Addr},
    process::Stdio,
    time::Duration,
};
use tokio::{io::AsyncWriteExt, process::Command, sync::watch};
use waifud_model::{
    firewall::Closed,
    hardware::{BRIDGES_MAX, bridge_mac},
    ipv6::{self, Family, TAILNET},
    network,
    vm::Mac,
};

pub(super) const TABLE: &str = "waifud";

/// The deadline for nft. It takes milliseconds, or seconds if another program holds its lock.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A zone of the kernel's connection tracking. The number only has to be unused.
const ZONE: u16 = 7744;

/// Link-local addresses, which no router forwards (RFC 3927, 2.7). Clouds use them for more than metadata.
const LINK_LOCAL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16);

/// The first lines create each table if necessary, so that it can be deleted; the kernel applies everything at once.
#[derive(Debug, Template)]
#[template(path = "firewall.nft", escape = "none")]
struct Ruleset<'a> {
    bridge: &'a str,
    mesh: &'static str,
    subnet: Ipv4Net,
    cluster: Ipv4Net,
    laptops: Option<Ipv4Net>,
    aliases: Ipv4Net,
    own_aliases: Ipv4Net,
    /// The subnets of the other nodes, and the laptops' aliases there.
    other_aliases: Vec<(Ipv4Net, Ipv4Net)>,
    gateway: Ipv4Addr,
    /// The port of our own name server, to which the [rules](super::rules) send the queries of guests without an outside.
    names: u16,
    metadata: Ipv4Addr,
    link_local: Ipv4Net,
    sides: Vec<Side>,
    ipv6: Option<Ipv6>,
    /// The texts of the sets for routed packets, of the part for storage servers, and of the sets for bridges.
    sets: String,
    storage: String,
    cards: String,
    /// Whether machines in the tailnet may open connections to guests.
    tailscale: bool,
    /// Whether guests may be DHCP servers and IPv6 routers on bridges of the host.
    guest_routers: bool,
}

/// The cluster's addresses in one family.
#[derive(Debug)]
struct Side {
    words: Words,
    cluster: IpNet,
    gateway: IpAddr,
}

#[derive(Debug)]
struct Ipv6 {
    whole: Ipv6Net,
    closes_near: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Firewall {
    pub(super) layout: NetworkLayout,
    pub(super) access: Access,
    /// It changes while the node runs.
    pub(super) closed: watch::Receiver<Closed>,
}

impl Firewall {
    /// Applies the ruleset; it replaces the previous one.
    pub(super) async fn apply(&mut self) -> Result<(), NetworkError> {
        let closed = self.closed.borrow_and_update().clone();
        nft(&["-f", "-"], &ruleset(&self.layout, &self.access, &closed)).await.map(drop)
    }

    /// Waits until something else is closed than what was last applied.
    pub(super) async fn outdated(&mut self) {
        if self.closed.changed().await.is_err() {
            // Nobody follows the addresses any more.
            future::pending().await
        }
    }
}

/// The ruleset as one transaction for `nft -f`.
pub(super) fn ruleset(layout: &NetworkLayout, access: &Access, closed: &Closed) -> String {
    let side = |family: Family| Side {
        words: Words::of(family),
        cluster: family.network(layout.cluster.trunc()),
        gateway: family.address(layout.gateway()),
    };
    let gateways = closed.nodes.iter().filter_map(|ip| match ip {
        IpAddr::V4(ip) if layout.cluster.contains(ip) && *ip != layout.gateway() => Some(ip),
        _ => None,
    });
    let others = gateways.map(|ip| network::subnet_of(*ip, layout.subnet.prefix_len()));
    let ruleset = Ruleset {
        bridge: &layout.bridge,
        mesh: MESH,
        subnet: layout.subnet.trunc(),
        cluster: layout.cluster.trunc(),
        laptops: network::peer_subnet(layout.cluster, layout.subnet.prefix_len()),
        aliases: alias(layout.cluster),
        own_aliases: alias(layout.subnet),
        other_aliases: others.map(|subnet| (subnet, alias(subnet))).collect(),
        gateway: layout.gateway(),
        names: layout.names.port(),
        metadata: METADATA,
        link_local: LINK_LOCAL,
        sides: Family::all(closed.ipv6).map(side).collect(),
        ipv6: closed.ipv6.map(|prefix| Ipv6 { whole: prefix.whole(), closes_near: !access.closed.is_empty() }),
        sets: sets(layout, access, closed),
        storage: storage::render(closed),
        tailscale: access.tailscale,
        cards: cards(),
        guest_routers: access.guest_routers,
    };
    // Rendering into memory cannot fail. It drops the end of the last line.
    ruleset.render().unwrap_or_default() + "\n"
}

fn sets(layout: &NetworkLayout, access: &Access, closed: &Closed) -> String {
    // Masquerading does not help for multicast and broadcast.
    let groups = [Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4), Ipv4Net::from(Ipv4Addr::BROADCAST)];
    let friends = layout.no_masquerade.iter().map(Ipv4Net::trunc);
    // Guests reach these from their own addresses. Friends may also open connections to guests.
    let direct = [layout.cluster.trunc()].into_iter().chain(friends.clone()).chain(groups);
    let mut sets = ranges("direct", Words::V4.kind, direct) + &ranges("friends", Words::V4.kind, friends);
    for family in Family::all(closed.ipv6) {
        let Words { ip, kind, .. } = Words::of(family);
        sets += &set(&format!("{ip}_nodes"), kind, closed.nodes.iter().filter(|node| family.has(**node)));
        let networks = access.closed.iter().filter(|network| family.has(network.addr()));
        sets += &ranges(&format!("{ip}_closed"), kind, networks.map(IpNet::trunc));
    }
    if closed.ipv6.is_some() {
        sets += &ranges("near", Words::V6.kind, ipv6::near(closed.nodes.iter().copied()));
        sets += &ranges("open", Words::V6.kind, access.open_ipv6.iter().map(Ipv6Net::trunc));
    }
    sets
}

/// The sets of all MAC addresses that guests can have in the cluster's network, and on bridges of the host. libvirt's filter makes
/// sure that a guest uses no other.
fn cards() -> String {
    let guests = network::PRIVATE.map(|all| format!("{}-{}", Mac::of(all.network()), Mac::of(all.broadcast())));
    let cards = (0_u8..).take(BRIDGES_MAX);
    let cards =
        cards.map(|n| format!("{}-{}", bridge_mac(Ipv4Addr::UNSPECIFIED, n), bridge_mac(Ipv4Addr::BROADCAST, n)));
    set("guests", "ether_addr; flags interval", guests) + &set("cards", "ether_addr; flags interval", cards)
}

/// Removes both tables. After that, only the host's other rules limit the guests.
pub(super) async fn remove() -> Result<(), NetworkError> {
    let tables = "table inet waifud\ndelete table inet waifud\ntable bridge waifud\ndelete table bridge waifud\n";
    nft(&["-f", "-"], tables).await.map(drop)
}

pub(super) async fn nft(arguments: &[&str], input: &str) -> Result<String, NetworkError> {
    let failed = |source| NetworkError::Firewall { source };
    let mut child = Command::new("nft")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let mut stdin = child.stdin.take();
    let work = async {
        if let Some(mut stdin) = stdin.take() {
            stdin.write_all(input.as_bytes()).await?;
            stdin.shutdown().await?;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(TIMEOUT, work)
        .await
        .map_err(|_| NetworkError::FirewallHung { after: TIMEOUT })?
        .map_err(failed)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    Err(NetworkError::Ruleset { message })
}

#[cfg(test)]
pub(super) mod tests;
