//! The node's configuration: its settings, their defaults, and error messages that list all mistakes at once.
//!
//! In: the text of `waifud.toml`, `WAIFUD_…` variables and flags; later ones override earlier ones. Out: a [`Config`], or all
//! [`ConfigError`]s. [`load::load`] is the only function that reads a file; [`parse::parse`] is pure.
//!
//! ```text
//!   file ─┐
//!   env  ─┼─> parse: each value through its entry in keys::KEYS ──> Config | every error, with file and line
//!   flags ┘
//! ```
//!
//! A new setting needs a field here, a row in `keys`, and a line in `docs/waifud.example.toml`; a test checks that they match.

mod advertise;
mod error;
mod keys;
mod load;
mod parse;
mod pools;
mod values;

pub use advertise::Advertise;
pub use error::{ConfigError, Place};
pub use keys::{KEYS, Key};
pub use load::{DEFAULT_FILE, LoadError, load};
pub use parse::{Given, parse};
pub use values::Accel;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use waifud_model::{
    name::{BridgeName, NodeName},
    size::ByteSize,
};
use waifud_storage::{images::Proxy, volumes::PoolSettings};

/// The prefix length of each node's subnet: 253 guests a node, and 256 nodes in the default /16.
pub const SUBNET_PREFIX: u8 = 24;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    pub node: NodeConfig,
    pub api: ApiConfig,
    pub network: NetworkConfig,
    pub cache: CacheConfig,
    pub hypervisor: HypervisorConfig,
    /// Where images may come from, and how large they may be.
    pub images: ImagesConfig,
    pub cluster: ClusterConfig,
    /// The pools besides the default one.
    pub pools: Vec<PoolSettings>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its name in the cluster, used by `init` and `join`. Default: the host's name.
    pub name: Option<NodeName>,
    pub data_dir: PathBuf,
    /// Where peers reach it, used by `init` and `join`. Determined automatically if not set.
    pub advertise: Option<Advertise>,
    /// Where it listens for peers (UDP).
    pub listen: SocketAddr,
    /// How many virtual CPUs can be allocated in total.
    pub cpus: Option<u32>,
    /// Maximum memory to allocate to VMs.
    pub memory: Option<ByteSize>,
    /// Maximum disk space to allocate to VMs.
    pub disk: Option<ByteSize>,
    /// Disk space reserved for the node itself. Default: a share of the file system.
    pub disk_reserve: Option<ByteSize>,
    /// How long the disks of a deleted VM are kept.
    pub keep_deleted: Duration,
    /// How long the host's shutdown waits for its VMs to move away. Zero if they stay.
    pub evacuate_at_shutdown: Duration,
    /// The program and its arguments. Empty if the cluster may not reboot this host.
    pub reboot_command: Vec<String>,
    pub poweroff_command: Vec<String>,
    /// For a host that is still on at the deadline of a shutdown.
    pub force_poweroff_command: Vec<String>,
    pub accel: Accel,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            name: None,
            data_dir: "/var/lib/waifud".into(),
            advertise: None,
            listen: any(7443),
            cpus: None,
            memory: None,
            disk: None,
            disk_reserve: None,
            keep_deleted: Duration::from_hours(24),
            evacuate_at_shutdown: Duration::ZERO,
            reboot_command: ["systemctl", "reboot"].map(String::from).into(),
            poweroff_command: ["systemctl", "poweroff"].map(String::from).into(),
            // This does not ask logind, whose inhibitors refuse even root since systemd 257. Services still stop in order.
            force_poweroff_command: [
                "systemctl",
                "start",
                "--no-block",
                "--job-mode=replace-irreversibly",
                "poweroff.target",
            ]
            .map(String::from)
            .into(),
            accel: Accel::Auto,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiConfig {
    pub socket: PathBuf,
    /// A group that may use the local socket like root; its members are admins. Without it, only root may.
    pub socket_group: Option<String>,
    /// Where HTTPS is served (TCP).
    pub listen: SocketAddr,
    /// The operator's own certificate for HTTPS (PEM, with its chain). Default: one signed by the cluster's CA.
    pub tls_cert: Option<PathBuf>,
    /// The key of `tls_cert` (PEM).
    pub tls_key: Option<PathBuf>,
}

impl Default for ApiConfig {
    fn default() -> Self {
        Self {
            socket: "/run/waifud/api.sock".into(),
            socket_group: None,
            listen: any(7443),
            tls_cert: None,
            tls_key: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// The address range for all VMs; used by `init`.
    pub cidr: Ipv4Net,
    /// The bridge that guests are attached to.
    pub bridge: String,
    /// Bridges of this host to which VMs may have network cards.
    pub bridges: Vec<BridgeName>,
    /// Whether VMs may answer DHCP and send router advertisements on those bridges.
    pub guest_routers: bool,
    /// Largest packet of guests, in bytes. It must fit through the mesh between nodes.
    pub mtu: u16,
    /// Networks that guests reach with their own address, because the machines there have a route back.
    pub no_masquerade: Vec<Ipv4Net>,
    /// Networks that guests must not reach.
    pub closed: Vec<IpNet>,
    /// While any are closed, the only private or nearby networks of IPv6 that guests reach.
    pub open_ipv6: Vec<Ipv6Net>,
    /// Name servers for names outside of the cluster. Default: those of the host.
    pub dns: Vec<Ipv4Addr>,
    /// Where this node serves the names of VMs to the guests' name server.
    pub names_listen: SocketAddr,
    /// The port on which this node listens for the mesh (UDP, all addresses).
    pub mesh_port: u16,
    /// Whether to let tailscaled, if it runs here, advertise this node's subnet.
    pub tailscale: bool,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self {
            cidr: Ipv4Net::new_assert(Ipv4Addr::new(10, 77, 0, 0), 16),
            bridge: "waifubr0".to_owned(),
            bridges: Vec::new(),
            guest_routers: false,
            // 1500 minus WireGuard's overhead of 80 bytes over IPv6.
            mtu: 1420,
            no_masquerade: Vec::new(),
            closed: Vec::new(),
            open_ipv6: Vec::new(),
            dns: Vec::new(),
            names_listen: waifud_net::names::DEFAULT_LISTEN,
            mesh_port: 7444,
            tailscale: true,
        }
    }
}

/// `[cache]`: a Redis server with the rendered cloud-config, for nodes whose replica is behind and for other tools.
#[derive(Clone, PartialEq, Eq)]
pub struct CacheConfig {
    /// The server's URL. Without it there is no cache.
    pub redis_url: Option<String>,
    /// The CA of its certificate (PEM). Default: the CAs that the host trusts.
    pub redis_ca: Option<PathBuf>,
    /// How long an entry is kept that is not renewed.
    pub expire: Duration,
}

impl fmt::Debug for CacheConfig {
    /// Omits the URL, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheConfig")
            .field("redis_url", &self.redis_url.as_ref().map(|_| "…"))
            .field("redis_ca", &self.redis_ca)
            .field("expire", &self.expire)
            .finish()
    }
}

impl Default for CacheConfig {
    fn default() -> Self {
        // A month, so that entries outlast a holiday during which a node is down.
        Self { redis_url: None, redis_ca: None, expire: Duration::from_secs(30 * 24 * 60 * 60) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HypervisorConfig {
    pub uri: String,
    /// How long a guest may take to shut down before it is switched off.
    pub shutdown_grace: Duration,
}

impl Default for HypervisorConfig {
    fn default() -> Self {
        Self { uri: "qemu:///system".to_owned(), shutdown_grace: Duration::from_secs(60) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImagesConfig {
    pub max_size: ByteSize,
    pub max_virtual_size: ByteSize,
    /// Allow downloads from private, link-local and loopback addresses.
    pub allow_private_urls: bool,
    /// Private hosts from which downloads are allowed anyway: host names, `.domain` for all hosts below one, addresses, networks.
    pub allowed_hosts: Vec<String>,
    /// A download is aborted if the server sends nothing for this long.
    pub download_timeout: Duration,
    pub proxy: Option<Proxy>,
    /// A file with more catalog entries.
    pub catalog: Option<PathBuf>,
    /// The time between two refreshes of a template.
    pub refresh_every: Duration,
    /// The most bytes in a second that this node copies from others.
    pub copy_rate: Option<ByteSize>,
}

impl Default for ImagesConfig {
    fn default() -> Self {
        Self {
            max_size: ByteSize::gib(64),
            max_virtual_size: ByteSize::gib(2048),
            allow_private_urls: false,
            allowed_hosts: Vec::new(),
            download_timeout: Duration::from_secs(30),
            proxy: None,
            catalog: None,
            refresh_every: Duration::from_hours(24),
            copy_rate: None,
        }
    }
}

/// `[cluster]`: timing between nodes. The defaults suit machines in one building as well as sites that are up to 400 ms apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// A voter that has been dead for this long is replaced.
    pub replace_dead_after: Duration,
    /// How long all nodes must run a new version before the cluster uses its new features.
    pub upgrade_after: Duration,
    /// How often to exchange gossip with a few peers.
    pub gossip_interval: Duration,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        let timing = waifud_consensus::Timing::default();
        Self {
            heartbeat: timing.heartbeat,
            election_min: timing.election_min,
            election_max: timing.election_max,
            replace_dead_after: waifud_consensus::config::VoterRule::default().replace_dead_after,
            upgrade_after: Duration::from_hours(24),
            gossip_interval: Duration::from_millis(500),
        }
    }
}

/// All addresses of this machine, IPv6 and IPv4. Only IPv4 if the host has no IPv6.
fn any(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))
}

#[cfg(test)]
mod tests;
