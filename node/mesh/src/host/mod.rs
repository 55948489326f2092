//! Configures the host for the mesh's interface: the link itself, its sysctls, rules and routes. This is the same for
//! the kernel's WireGuard and for our own data plane.
//!
//! [`ensure`] compares the current state with the wanted one and changes only the differences, so it may be called at
//! any time. Our own settings are identified by name (the interface), or by table and protocol number; nothing else
//! on the host is touched. The firewall must be configured elsewhere: it has to accept UDP on the mesh's port,
//! forward between the bridge and the mesh, not masquerade packets into the mesh, and clamp the MSS of TCP that is
//! forwarded into it (`oifname "waifu0" tcp flags syn tcp option maxseg size set rt mtu`, and the same for
//! `iifname`).

mod netlink;
pub mod plan;

use std::io;
use std::path::Path;

pub use plan::{Routing, Step};

use crate::config::Kind;
use netlink::{Link, LinkKind, Links, Netlink};

#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("could not open the kernel's routing socket")]
    Socket(#[source] io::Error),
    #[error("cannot {what}: {reason}")]
    Refused { what: String, reason: String },
    #[error("the interface {0} does not exist")]
    NoInterface(String),
    #[error("the interface {0} already exists and does not belong to waifud")]
    Foreign(String),
    #[error("cannot set {name}")]
    Sysctl {
        name: String,
        #[source]
        source: io::Error,
    },
}

/// Sets up the link, sysctls, routes and rules, and returns the steps that were necessary. If a step fails, the
/// others are still tried. The first error is returned.
pub async fn ensure(routing: &Routing) -> Result<Vec<Step>, HostError> {
    let netlink = Netlink::open()?;
    let link = bring_up_by(&netlink, &routing.interface, routing.mtu).await?;
    let bridge = netlink.link(&routing.bridge).await?;
    let links = Links { mesh: link.index, bridge: bridge.map_or(0, |bridge| bridge.index) };
    let seen = (netlink.rules().await?, netlink.routes(links).await?);
    let steps = plan::plan(&plan::rules(routing), &plan::routes(routing), &seen.0, &seen.1);
    execute(&netlink, links, &steps).await?;
    Ok(steps)
}

/// Removes the rules, the routes and the interface, when the node leaves the cluster. Whatever no longer exists is
/// ignored.
pub async fn remove(interface: &str) -> Result<(), HostError> {
    let netlink = Netlink::open()?;
    let link = netlink.link(interface).await?;
    // A route is removed whichever way it leads.
    let links = Links::default();
    let steps = plan::plan(&[], &[], &netlink.rules().await?, &netlink.routes(links).await?);
    let done = execute(&netlink, links, &steps).await;
    match link {
        Some(link) if link.kind != LinkKind::Other => netlink.delete(interface, link.index).await?,
        _ => {}
    }
    done
}

async fn execute(netlink: &Netlink, links: Links, steps: &[Step]) -> Result<(), HostError> {
    let mut first = Ok(());
    for step in steps {
        if let Err(error) = netlink.execute(links, step).await {
            tracing::warn!(%step, %error, "a host routing step failed");
            first = first.and(Err(error));
        } else {
            tracing::info!(%step, "host routing");
        }
    }
    first
}

/// Brings the interface up, with its MTU and sysctls, without an address.
pub(crate) async fn bring_up(name: &str, mtu: u16) -> Result<(), HostError> {
    bring_up_by(&Netlink::open()?, name, mtu).await.map(|_| ())
}

async fn bring_up_by(netlink: &Netlink, name: &str, mtu: u16) -> Result<Link, HostError> {
    let link = netlink.link(name).await?.ok_or_else(|| HostError::NoInterface(name.to_owned()))?;
    // Do this before the interface is up, or it would send IPv6 router solicitations through every tunnel.
    sysctls(name)?;
    if !link.up || link.mtu != u32::from(mtu) {
        netlink.set_up(name, link.index, mtu).await?;
    }
    Ok(link)
}

/// Deletes a leftover interface of our own if it is of the other kind, because a kernel module was added or removed.
pub(crate) async fn clear_other_kind(name: &str, wanted: Kind) -> Result<(), HostError> {
    let netlink = Netlink::open()?;
    let Some(link) = netlink.link(name).await? else {
        return Ok(());
    };
    match (link.kind, wanted) {
        (LinkKind::Tun, Kind::Userspace) | (LinkKind::Wireguard, Kind::Kernel) => Ok(()),
        (LinkKind::Tun | LinkKind::Wireguard, _) => netlink.delete(name, link.index).await,
        (LinkKind::Other, _) => Err(HostError::Foreign(name.to_owned())),
    }
}

/// Creates a WireGuard interface in the kernel, unless it exists.
pub(crate) async fn add_wireguard(name: &str) -> Result<(), HostError> {
    let netlink = Netlink::open()?;
    match netlink.link(name).await? {
        Some(_) => Ok(()),
        None => netlink.add_wireguard(name).await,
    }
}

pub(crate) async fn delete_link(name: &str) -> Result<(), HostError> {
    let netlink = Netlink::open()?;
    match netlink.link(name).await? {
        Some(link) => netlink.delete(name, link.index).await,
        None => Ok(()),
    }
}

const SYSCTLS: [(&str, &str, &str); 7] = [
    // Replies from 169.254.169.254 arrive on this interface, but the main table has another route there, or none.
    // WireGuard itself checks the source of every packet, which is stricter than this filter.
    ("ipv4", "rp_filter", "0"),
    // Guests' packets are forwarded, whatever the host's default is.
    ("ipv4", "forwarding", "1"),
    // A route from one peer to another through this node is intentional.
    ("ipv4", "send_redirects", "0"),
    ("ipv4", "accept_redirects", "0"),
    // IPv6 only passes through: the interface has no address, and does not look for routers.
    ("ipv6", "addr_gen_mode", "1"),
    ("ipv6", "accept_ra", "0"),
    ("ipv6", "disable_ipv6", "0"),
];

fn sysctls(interface: &str) -> Result<(), HostError> {
    for (family, setting, value) in SYSCTLS {
        let path = Path::new("/proc/sys/net").join(family).join("conf").join(interface).join(setting);
        let failed = |source| HostError::Sysctl { name: format!("net.{family}.conf.{interface}.{setting}"), source };
        match std::fs::read_to_string(&path) {
            Ok(now) if now.trim() == value => {}
            Ok(_) => std::fs::write(&path, value).map_err(failed)?,
            // A host without IPv6 does not need this.
            Err(error) if error.kind() == io::ErrorKind::NotFound && family == "ipv6" => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Ok(())
}
