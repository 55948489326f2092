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
    routes::TAILSCALE,
};
use askama::Template;
use ipnet::Ipv4Net;
use std::{future, net::Ipv4Addr, process::Stdio, time::Duration};
use tokio::{io::AsyncWriteExt, process::Command, sync::watch};
use waifud_model::{
    firewall::Closed,
    hardware::{BRIDGES_MAX, bridge_mac},
    network,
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
#[template(
    ext = "txt",
    source = r#"table inet waifud
delete table inet waifud
table bridge waifud
delete table bridge waifud
table inet waifud {
	set direct {
		type ipv4_addr
		flags interval
		auto-merge
		elements = { {% for net in direct %}{% if !loop.first %}, {% endif %}{{ net }}{% endfor %} }
	}
{%- if !friends.is_empty() %}
	set friends {
		type ipv4_addr
		flags interval
		auto-merge
		elements = { {% for net in friends %}{% if !loop.first %}, {% endif %}{{ net }}{% endfor %} }
	}
{%- endif %}
	set nodes {
		type ipv4_addr
{%- if !nodes.is_empty() %}
		elements = { {% for node in nodes %}{% if !loop.first %}, {% endif %}{{ node }}{% endfor %} }
{%- endif %}
	}
{%- if !closed.is_empty() %}
	set closed {
		type ipv4_addr
		flags interval
		auto-merge
		elements = { {% for net in closed %}{% if !loop.first %}, {% endif %}{{ net }}{% endfor %} }
	}
{%- endif %}
{{ storage }}
	chain prerouting {
		type filter hook prerouting priority dstnat - 5; policy accept;
		iifname "{{ bridge }}" fib daddr type local ct mark & {{ self::MARK }} == 0 jump guest_to_host
	}
{%- if let Some(laptops) = laptops %}
	chain passed_on {
		type filter hook prerouting priority raw; policy accept;
		iifname "{{ mesh }}" ip saddr {{ laptops }} ip daddr {{ cluster }} ip daddr != {{ laptops }} fib daddr oifname "{{ mesh }}" ct zone set {{ self::ZONE }}
		iifname "{{ mesh }}" ip daddr {{ own_aliases }} ct zone set {{ self::ZONE }}
	}
	chain to_laptop {
		type nat hook prerouting priority dstnat; policy accept;
		iifname "{{ mesh }}" ip daddr {{ own_aliases }} dnat ip to ip daddr & {{ subnet.hostmask() }} | {{ laptops.network() }}
		iifname "{{ bridge }}" ip daddr {{ laptops }} tcp flags & syn == 0 goto after_a_move
	}
	chain after_a_move {
{%- for (other, aliases) in other_aliases %}
		ip saddr {{ other }} dnat ip to ip daddr & {{ subnet.hostmask() }} | {{ aliases.network() }}
{%- endfor %}
	}
{%- endif %}
	chain any_gateway {
		type nat hook prerouting priority dstnat; policy accept;
		iifname "{{ bridge }}" ip daddr {{ cluster }} ip daddr & {{ subnet.hostmask() }} == 0.0.0.1 meta l4proto { tcp, udp } th dport { 53, 67 } dnat ip to {{ gateway }}
	}
	chain output {
		type filter hook output priority filter - 5; policy accept;
		oifname { "{{ bridge }}", "{{ mesh }}" } icmp type redirect drop
	}
	chain input {
		type filter hook input priority filter - 5; policy accept;
		iifname "{{ bridge }}" jump guest_to_host
		iifname "{{ mesh }}" jump mesh_to_host
	}
	chain guest_to_host {
		ct state established,related accept
		udp sport 68 udp dport 67 accept
		meta nfproto != ipv4 drop
		ip saddr != {{ cluster }} drop
		ip daddr {{ gateway }} udp dport 53 accept
		ip daddr {{ gateway }} tcp dport 53 accept
		ip daddr {{ gateway }} ct status dnat meta l4proto { tcp, udp } th dport {{ names }} accept
		ip protocol icmp accept
		jump to_storage
		reject with icmpx admin-prohibited
	}
	chain mesh_to_host {
		ct state established,related accept
		meta nfproto != ipv4 drop
		ip saddr != {{ cluster }} drop
		ip daddr {{ gateway }} udp dport 53 accept
		ip daddr {{ gateway }} tcp dport 53 accept
		ip protocol icmp accept
		reject with icmpx admin-prohibited
	}
	chain clamp {
		type filter hook forward priority mangle; policy accept;
		oifname "{{ mesh }}" tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
		iifname "{{ mesh }}" tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
	}
	chain forward {
		type filter hook forward priority filter - 5; policy accept;
		iifname "{{ bridge }}" goto guest_to_world
		oifname "{{ bridge }}" goto world_to_guest
		iifname "{{ mesh }}" goto mesh_to_world
		oifname "{{ mesh }}" goto world_to_mesh
	}
	chain guest_to_world {
		meta nfproto != ipv4 drop
		ip saddr != {{ cluster }} drop
		ip daddr {{ link_local }} goto guest_to_metadata
		ct direction reply accept
		oifname { "{{ bridge }}", "{{ mesh }}" } accept
		jump to_storage
		ip daddr @nodes ip protocol != icmp reject with icmpx admin-prohibited
		oifname "{{ self::TAILSCALE }}" ip daddr {{ network::TAILNET }} ip daddr != @direct ip daddr != @nodes reject with icmpx admin-prohibited
{%- if !closed.is_empty() %}
		ip daddr @closed reject with icmpx admin-prohibited
{%- endif %}
		accept
	}
	chain guest_to_metadata {
		oifname "{{ mesh }}" ip daddr {{ metadata }} tcp dport 80 accept
		reject with icmpx admin-prohibited
	}
	chain world_to_guest {
		ct state established,related accept
		ct mark & {{ self::MARK }} != 0 accept
		iifname "{{ mesh }}" ip saddr { {{ cluster }}, {{ aliases }} } accept
		goto from_outside
	}
	chain from_outside {
{%- if !friends.is_empty() %}
		ip saddr @friends accept
{%- endif %}
{%- if tailscale %}
		iifname "{{ self::TAILSCALE }}" accept
{%- endif %}
		reject with icmpx admin-prohibited
	}
	chain mesh_to_world {
		ct state established,related accept
		oifname "{{ mesh }}" ip saddr {{ cluster }} ip daddr {{ cluster }} accept
		reject with icmpx admin-prohibited
	}
	chain world_to_mesh {
		ct state established,related accept
		ct mark & {{ self::MARK }} != 0 accept
		ip daddr {{ subnet }} goto from_outside
		reject with icmpx admin-prohibited
	}
	chain postrouting {
		type nat hook postrouting priority srcnat; policy accept;
		ip saddr {{ subnet }} ip daddr != @direct oifname != { "{{ bridge }}", "{{ mesh }}" } masquerade
		iifname "{{ bridge }}" ip saddr != {{ subnet }} oifname != { "{{ bridge }}", "{{ mesh }}" } masquerade
		oifname "{{ mesh }}" ip saddr != {{ cluster }} snat ip to {{ gateway }}
{%- if let Some(laptops) = laptops %}
		ct zone {{ self::ZONE }} ip saddr {{ laptops }} snat ip to ip saddr & {{ subnet.hostmask() }} | {{ own_aliases.network() }}
		oifname "{{ bridge }}" ip saddr {{ aliases }} snat ip to ip saddr & {{ subnet.hostmask() }} | {{ laptops.network() }}
		oifname "{{ mesh }}" ip saddr {{ laptops }} snat ip to {{ gateway }}
{%- endif %}
	}
}
table bridge waifud {
	set same_port {
		type iface_index . iface_index
		flags dynamic,timeout
		timeout 60s
	}
	chain between_guests {
		type filter hook forward priority filter; policy accept;
		iifname "vnet*" ether saddr 52:54:01:00:00:00-52:54:ff:ff:ff:ff arp saddr ip {{ cluster }} drop
		iifname "vnet*" ether saddr 52:54:01:00:00:00-52:54:ff:ff:ff:ff meta pkttype { broadcast, multicast } update @same_port { iif . iif } iif . oif @same_port drop
	}
	set cards {
		type ether_addr
		flags interval
		elements = { {% for card in cards %}{% if !loop.first %}, {% endif %}{{ card }}{% endfor %} }
	}
	chain prerouting {
		type filter hook prerouting priority filter; policy accept;
		iifname "vnet*" ether saddr 52:54:01:00:00:00-52:54:ff:ff:ff:ff meta pkttype != host ip saddr { 0.0.0.0, {{ cluster }} } ip daddr != 224.0.0.0/4 ip daddr & {{ subnet.hostmask() }} != {{ subnet.hostmask() }} drop
		iifname "vnet*" ether saddr @cards goto guest_to_lan
		iifname "{{ crate::CARD_TAP }}*" goto guest_to_lan
	}
{%- for family in [4, 6] %}
	set senders{{ family }} {
		type ether_addr . ipv{{ family }}_addr
		size 16384
		flags dynamic,timeout
		timeout {{ super::senders::KEPT_S }}s
	}
{%- endfor %}
	chain guest_to_lan {
		arp saddr ip != 0.0.0.0 update @senders4 { ether saddr . arp saddr ip }
		icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 saddr != { ::, fe80::/10 } update @senders6 { ether saddr . ip6 saddr }
{%- if !guest_routers %}
		udp dport { 68, 546 } drop
		icmpv6 type nd-router-advert drop
{%- endif %}
	}
}
"#
)]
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
    /// Networks that guests reach from their own address, without masquerading.
    direct: Vec<Ipv4Net>,
    /// Networks that may open connections to guests.
    friends: &'a [Ipv4Net],
    nodes: Vec<Ipv4Addr>,
    storage: String,
    /// Networks that guests must not reach.
    closed: Vec<Ipv4Net>,
    /// Whether machines in the tailnet may open connections to guests.
    tailscale: bool,
    /// The MAC addresses of guests' cards on bridges of the host, as ranges. libvirt's filter makes sure that a guest
    /// uses no other.
    cards: Vec<String>,
    /// Whether they may be DHCP servers and IPv6 routers there.
    guest_routers: bool,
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
    let nodes = &closed.nodes;
    // Masquerading does not help for multicast and broadcast.
    let groups = [Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4), Ipv4Net::from(Ipv4Addr::BROADCAST)];
    let direct = [layout.cluster].into_iter().chain(layout.no_masquerade.iter().copied()).chain(groups);
    let gateways = nodes.iter().filter(|ip| layout.cluster.contains(*ip) && **ip != layout.gateway());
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
        direct: direct.map(|net| net.trunc()).collect(),
        friends: &layout.no_masquerade,
        nodes: nodes.iter().copied().collect(),
        storage: storage::render(closed, !access.closed.is_empty()),
        closed: access.closed.iter().map(Ipv4Net::trunc).collect(),
        tailscale: access.tailscale,
        cards: card_ranges(),
        guest_routers: access.guest_routers,
    };
    // Rendering into memory cannot fail.
    ruleset.render().unwrap_or_default()
}

/// The MAC addresses that [`bridge_mac`] can return, as one range for each card of a VM.
fn card_ranges() -> Vec<String> {
    let cards = (0_u8..).take(BRIDGES_MAX);
    cards.map(|n| format!("{}-{}", bridge_mac(Ipv4Addr::UNSPECIFIED, n), bridge_mac(Ipv4Addr::BROADCAST, n))).collect()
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
