//! Makes the guests' bridge a router, so that it does not matter to a guest which node its neighbours are on.
//!
//! The bridge has the same MAC address on all nodes, and answers all ARP requests with it. A rule of the
//! [`firewall`](super::firewall) keeps guests from answering each other. So no ARP entry is out of date when a guest goes to
//! another node. Only broadcast and multicast pass from port to port, whatever ARP entries a guest gives itself.
//!
//! Rewriting the frames' destination would work too, but some kernels refuse that in containers.

use super::{NetworkError, addresses::index, netlink::Netlink};
use rtnetlink::LinkUnspec;
use std::{fs, net::Ipv4Addr, path::PathBuf};
use waifud_model::vm::Mac;

/// No guest has the address that it belongs to.
pub(super) const MAC: Mac = Mac::of(Ipv4Addr::new(0, 0, 0, 1));

/// The kernel's settings and their values.
fn settings(bridge: &str) -> [(PathBuf, &'static str); 5] {
    let [a, b, c, d] = [
        ("conf", "proxy_arp", "1"),
        // Also for addresses on the same bridge.
        ("conf", "proxy_arp_pvlan", "1"),
        // By default, these answers wait for up to 0.8 s.
        ("neigh", "proxy_delay", "0"),
        // Running guests learn a new MAC address at once.
        ("conf", "arp_notify", "1"),
    ]
    .map(|(kind, name, value)| (format!("/proc/sys/net/ipv4/{kind}/{bridge}/{name}").into(), value));
    // A guest that returns has used its connections elsewhere. The kernel would call their packets invalid, and not translate them.
    [a, b, c, d, ("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal".into(), "1")]
}

/// True if the bridge exists, and is no router.
pub(super) fn is_missing(bridge: &str) -> bool {
    let differs = |path: PathBuf, value: &str| fs::read_to_string(path).is_ok_and(|now| now.trim() != value);
    let Ok(mac) = fs::read_to_string(format!("/sys/class/net/{bridge}/address")) else { return false };
    mac.trim() != MAC.to_string() || settings(bridge).into_iter().any(|(path, value)| differs(path, value))
}

/// Does nothing if there is no such bridge.
pub(super) async fn set_up(bridge: &str) -> Result<(), NetworkError> {
    if !is_missing(bridge) {
        return Ok(());
    }
    for (path, value) in settings(bridge) {
        fs::write(&path, value).map_err(|source| NetworkError::Forwarding { path, source })?;
    }
    let failed = |source| NetworkError::Bridge { bridge: bridge.to_owned(), source };
    let change = LinkUnspec::new_with_index(index(bridge).map_err(failed)?).address(MAC.0.to_vec()).build();
    Netlink::open().map_err(failed)?.link().set(change).execute().await.map_err(failed)
}
