//! Forwards on this host: a table of the packet filter that translates their connections, and the floating addresses.
//!
//! ```text
//!   LAN, this host ──► an address of this host ─┬─ judge: mark or refuse ─► translate ─► a guest here, or the mesh
//!   a guest here ────► an address of any host ──┘
//! ```
//!
//! A guest's connection is translated on its own node. So it never arrives at another node, where it could reach a service
//! or pass for that node. The table is apart from the [`firewall`](super::firewall), because it changes often and must not
//! wait for libvirt; the firewall lets connections with [`MARK`] pass. The table stays when the daemon stops.

mod floating;
mod flows;
mod host;
mod neighbours;
mod rules;
#[cfg(test)]
mod tests;

pub use floating::{Floating, Wanted};
pub use host::{Interfaces, Socket, is_inside};
pub use neighbours::answering;

use super::{
    NetworkError,
    firewall::nft,
    nftables::{self, Family, NftRule},
    turns,
};
use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv4Addr},
};
use waifud_model::{
    forward::{Forward, Protocol},
    ipv6::Prefix,
};

const TABLE: &str = "waifud-forwards";

/// The bit in the marks of forwarded connections. Tailscale, Docker and Kubernetes use lower ones.
pub(super) const MARK: u32 = 1 << 28;
/// The bit in the marks of connections that a guest has begun, and that have a floating address as their source.
const SENT: u32 = 1 << 27;
/// The bit in the marks of forwarded connections that need a rule to get into a closed VM.
pub(super) const NEEDS_RULE: u32 = 1 << 26;

/// Everything that the rules are made from. The IPv4 addresses of guests stand for both families.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub bridge: String,
    pub gateway: Ipv4Addr,
    /// The range of all guests.
    pub cluster: ipnet::Ipv4Net,
    pub ipv6: Option<Prefix>,
    /// The addresses of all hosts.
    pub hosts: BTreeSet<IpAddr>,
    /// The sockets of this host whose ports a forward would take.
    pub kept: BTreeSet<Socket>,
    /// The guests that would answer a client's own address through their cards in the LAN.
    pub in_lan: BTreeSet<Ipv4Addr>,
    pub entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its floating address is complete.
    pub forward: Forward,
    /// Whether its clients from outside get into a closed VM without a rule.
    pub passes_rules: bool,
    /// The addresses of all its VMs.
    pub members: Vec<Ipv4Addr>,
    /// Those that get new connections.
    pub receivers: Vec<Ipv4Addr>,
    /// Those that have taken their IPv6 addresses.
    pub with_ipv6: Vec<Ipv4Addr>,
    /// Those on other nodes, which answer only senders of the cluster's range.
    pub elsewhere: Vec<Ipv4Addr>,
    /// The one that its floating address follows.
    pub leader: Option<Ipv4Addr>,
    /// This host's interface in the network of that address.
    pub interface: Option<String>,
    /// Whether this host is the holder of that address.
    pub is_held: bool,
}

impl Table {
    /// The IPv4 address that stands for this one, if it is of the guests' range.
    fn guest(&self, address: IpAddr) -> Option<Ipv4Addr> {
        let ip = match address {
            IpAddr::V4(ip) => ip,
            IpAddr::V6(ip) => self.ipv6?.ipv4(ip)?,
        };
        self.cluster.contains(&ip).then_some(ip)
    }
}

impl Entry {
    /// Connections of IPv6 go to the receivers that have it, unless none is known to.
    fn receivers(&self, is_ipv6: bool) -> Vec<Ipv4Addr> {
        let able = Vec::from_iter(self.receivers.iter().copied().filter(|ip| is_ipv6 && self.with_ipv6.contains(ip)));
        if able.is_empty() { self.receivers.clone() } else { able }
    }

    /// Whether datagrams from the guest's ports leave from the floating address. Their answers must return to that guest, and
    /// from their real sender. So it has to be the only one, and on the holder.
    fn answers_udp(&self) -> bool {
        self.is_held
            && self.members.len() == 1
            && self.forward.ports.is_some_and(|ports| ports.protocol == Protocol::Udp)
    }
}

/// Keeps the kernel's table as it is wanted.
#[derive(Debug, Default)]
pub struct Filter {
    written: Option<(Table, Vec<NftRule>)>,
    /// The generation of the packet filter at which the rules were last seen.
    seen: u32,
}

impl Filter {
    /// Writes the table if it has changed or another program has removed it. Otherwise this costs one system call.
    pub async fn ensure(&mut self, table: &Table, host: &Interfaces) -> Result<(), NetworkError> {
        let unreadable = |source| NetworkError::Unreadable { source };
        let generation = nftables::generation().map_err(unreadable)?;
        let written = self.written.as_ref().filter(|(written, _)| written == table);
        if written.is_some() && generation == self.seen {
            return Ok(());
        }
        let rules = || nftables::rules_in(&[Family::Ipv4, Family::Ipv6], TABLE);
        let present = rules()?;
        let is_right = written.map_or(table.entries.is_empty() && present.is_empty(), |(_, rules)| *rules == present);
        if !is_right {
            turns::after_libvirt(turns::PATIENCE).await;
            self.written = None;
            nft(&["-f", "-"], &rules::render(table)).await?;
            let wanted = table.clone();
            let host = host.clone();
            let ended = tokio::task::spawn_blocking(move || flows::end_outdated(&wanted, &host)).await;
            ended.map_err(io::Error::other).flatten().map_err(NetworkError::Connections)?;
        }
        self.seen = nftables::generation().map_err(unreadable)?;
        // Another program may have removed the table again already.
        self.written =
            Some((table.clone(), rules()?)).filter(|(_, rules)| rules.is_empty() == table.entries.is_empty());
        Ok(())
    }
}

/// Lets guests reach their own forwards on a host with `br_netfilter`, which Docker may load. There the bridge itself passes a
/// translated packet on, and by default never through the port by which it came.
pub fn let_ports_reflect(bridge: &str) -> Result<(), NetworkError> {
    if !fs::read_to_string("/proc/sys/net/bridge/bridge-nf-call-iptables").is_ok_and(|is| is.trim() == "1") {
        return Ok(());
    }
    // The bridge may not exist yet, and a port goes with its guest.
    for port in fs::read_dir(format!("/sys/class/net/{bridge}/brif")).into_iter().flatten().flatten() {
        let setting = port.path().join("hairpin_mode");
        if fs::read_to_string(&setting).is_ok_and(|is| is.trim() == "0") {
            fs::write(setting, "1").map_err(NetworkError::Reflection)?;
        }
    }
    Ok(())
}
