//! The table of all settings: name, help, and how text becomes a value. File, environment variables and flags all use this table, so they
//! cannot differ.

use super::Config;
use std::{path::PathBuf, str::FromStr, time::Duration};
use waifud_model::size::ByteSize;

#[derive(Debug)]
pub struct Key {
    pub section: &'static str,
    pub name: &'static str,
    /// What a value looks like, for the help.
    pub form: &'static str,
    pub help: &'static str,
    /// Whether it is a list: an array in the file, separated by commas elsewhere.
    pub list: bool,
    /// Sets the values. The error says what was expected.
    pub set: fn(&mut Config, &[String]) -> Result<(), String>,
}

impl Key {
    /// The flag without leading dashes. Settings of `[node]` omit their section, because people type them most.
    pub fn flag(&self) -> String {
        let name = self.name.replace('_', "-");
        if self.section == "node" { name } else { format!("{}-{name}", self.section) }
    }

    pub fn variable(&self) -> String {
        format!("WAIFUD_{}_{}", self.section, self.name).to_uppercase()
    }

    /// The setting's name in error messages about the file.
    pub fn path(&self) -> String {
        format!("[{}] {}", self.section, self.name)
    }
}

/// Parses a single value. The error says what was expected.
fn one<T: FromStr>(values: &[String], expected: &str) -> Result<T, String>
where
    T::Err: ToString,
{
    let [value] = values else { return Err(format!("expected {expected}")) };
    value.parse().map_err(|error: T::Err| {
        let output = error.to_string();
        // Errors of the model's types say what they expect; those of the standard library do not.
        if output.contains(value.as_str()) || output.starts_with("expected") {
            output
        } else {
            format!("{value:?} is not {expected}")
        }
    })
}

fn many<T: FromStr>(values: &[String], expected: &str) -> Result<Vec<T>, String>
where
    T::Err: ToString,
{
    values.iter().map(|value| one(std::slice::from_ref(value), expected)).collect()
}

fn path(values: &[String]) -> Result<PathBuf, String> {
    let path: PathBuf = one(values, "a path")?;
    if path.is_absolute() { Ok(path) } else { Err(format!("{:?} is not an absolute path", path.display().to_string())) }
}

fn duration(values: &[String]) -> Result<Duration, String> {
    let expected = "a time, for example 500ms, 30s or 10min";
    let [value] = values else { return Err(format!("expected {expected}")) };
    let duration = waifud_model::time::span_in(value).ok_or_else(|| format!("{value:?} is not {expected}"))?;
    if duration.is_zero() {
        Err(format!("{value:?} must be greater than zero; expected {expected}"))
    } else {
        Ok(duration)
    }
}

fn shutdown_limit(values: &[String]) -> Result<Duration, String> {
    let limit = if values == ["0s"] { Duration::ZERO } else { duration(values)? };
    if limit > Duration::from_mins(20) { Err("expected at most 20m".to_owned()) } else { Ok(limit) }
}

fn size(values: &[String]) -> Result<ByteSize, String> {
    one(values, "a size")
}

/// Linux stores interface names in 16 bytes, including the final zero.
fn bridge(values: &[String]) -> Result<String, String> {
    let name: String = one(values, "an interface name")?;
    let fits =
        (1..=15).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    if fits {
        Ok(name)
    } else {
        Err(format!("{name:?} is not an interface name (1 to 15 letters, digits, '-' or '_')"))
    }
}

/// From the smallest packet that every IPv4 host must accept (RFC 791) to the largest Ethernet frames in use.
fn mtu(values: &[String]) -> Result<u16, String> {
    let mtu = one(values, "a number of bytes")?;
    if (576..=9216).contains(&mtu) { Ok(mtu) } else { Err(format!("{mtu} is outside 576 to 9216")) }
}

fn port(values: &[String]) -> Result<u16, String> {
    match one(values, "a port")? {
        0 => Err("0 is not a port that peers can reach".to_owned()),
        port => Ok(port),
    }
}

/// Checks only the scheme. The URL may contain a password, so error messages must not repeat it.
fn redis(values: &[String]) -> Result<String, String> {
    let expected = "a URL, redis://HOST or rediss://HOST";
    let [url] = values else { return Err(format!("expected {expected}")) };
    let known = ["redis://", "rediss://", "redis+unix://", "unix://"].iter().any(|scheme| url.starts_with(scheme));
    if known { Ok(url.clone()) } else { Err(format!("expected {expected}")) }
}

const ADDRESS: &str = "an address with a port, for example 0.0.0.0:7443";

/// All settings, in the order of the example file.
#[rustfmt::skip] // A table is easier to compare with one layout for all rows.
pub const KEYS: &[Key] = &[
    Key { section: "node", name: "name", form: "NAME", list: false,
        help: "name in the cluster, used by init and join (default: the host's name)",
        set: |c, v| one(v, "a node name").map(|x| c.node.name = Some(x)) },
    Key { section: "node", name: "data_dir", form: "DIR", list: false,
        help: "the directory for all data (default /var/lib/waifud)",
        set: |c, v| path(v).map(|x| c.node.data_dir = x) },
    Key { section: "node", name: "advertise", form: "HOST:PORT", list: false,
        help: "where peers reach this node: an address or a name (default: the address of the default route)",
        set: |c, v| one(v, "an address or a host's name, and a port").map(|x| c.node.advertise = Some(x)) },
    Key { section: "node", name: "listen", form: "ADDR:PORT", list: false,
        help: "where this node listens for peers, UDP (default [::]:7443, which is IPv4 too)",
        set: |c, v| one(v, ADDRESS).map(|x| c.node.listen = x) },
    Key { section: "node", name: "cpus", form: "N", list: false,
        help: "how many virtual CPUs can be allocated in total (default: four for each hardware thread)",
        set: |c, v| one(v, "a number of CPUs").map(|x| c.node.cpus = Some(x)) },
    Key { section: "node", name: "memory", form: "SIZE", list: false,
        help: "maximum memory to allocate to VMs (default: all but 1 GiB)",
        set: |c, v| size(v).map(|x| c.node.memory = Some(x)) },
    Key { section: "node", name: "disk", form: "SIZE", list: false,
        help: "maximum disk space to allocate to VMs (default: the file system of data_dir without disk_reserve)",
        set: |c, v| size(v).map(|x| c.node.disk = Some(x)) },
    Key { section: "node", name: "disk_reserve", form: "SIZE", list: false,
        help: "what images and VMs leave of the disk to the node itself (default: 5 %, at least 10 GiB, at most 20 %)",
        set: |c, v| size(v).map(|x| c.node.disk_reserve = Some(x)) },
    Key { section: "node", name: "keep_deleted", form: "TIME", list: false,
        help: "how long the disks of a deleted VM are kept, so that it can be undone (default 1d)",
        set: |c, v| duration(v).map(|x| c.node.keep_deleted = x) },
    Key { section: "node", name: "evacuate_at_shutdown", form: "TIME", list: false,
        help: "how long the host's shutdown waits for its VMs to move to other nodes, at most 20m (default 0s: they stay)",
        set: |c, v| shutdown_limit(v).map(|x| c.node.evacuate_at_shutdown = x) },
    Key { section: "node", name: "reboot_command", form: "WORD,…", list: true,
        help: "what waifuctl cluster reboot runs on this host; an empty list forbids it (default: systemctl reboot)",
        set: |c, v| many(v, "a word").map(|x| c.node.reboot_command = x) },
    Key { section: "node", name: "poweroff_command", form: "WORD,…", list: true,
        help: "the same for waifuctl cluster shutdown (default: systemctl poweroff)",
        set: |c, v| many(v, "a word").map(|x| c.node.poweroff_command = x) },
    Key { section: "node", name: "force_poweroff_command", form: "WORD,…", list: true,
        help: "what it runs if the host is still on at its deadline (default: systemctl starts poweroff.target, past all inhibitors)",
        set: |c, v| many(v, "a word").map(|x| c.node.force_poweroff_command = x) },
    Key { section: "node", name: "accel", form: "auto|kvm|tcg", list: false,
        help: "how guests run (default auto: with KVM if possible, else emulated)",
        set: |c, v| one(v, "auto, kvm or tcg").map(|x| c.node.accel = x) },
    Key { section: "api", name: "socket", form: "PATH", list: false,
        help: "the local socket (default /run/waifud/api.sock)",
        set: |c, v| path(v).map(|x| c.api.socket = x) },
    Key { section: "api", name: "socket_group", form: "GROUP", list: false,
        help: "a group that may use the local socket like root; its members are admins (default: none)",
        set: |c, v| one(v, "a group").map(|x| c.api.socket_group = Some(x)) },
    Key { section: "api", name: "listen", form: "ADDR:PORT", list: false,
        help: "where HTTPS is served, TCP (default [::]:7443, which is IPv4 too)",
        set: |c, v| one(v, ADDRESS).map(|x| c.api.listen = x) },
    Key { section: "api", name: "tls_cert", form: "FILE", list: false,
        help: "a certificate of your own for HTTPS, PEM with its chain; a renewal needs no restart (default: one by the cluster's CA)",
        set: |c, v| path(v).map(|x| c.api.tls_cert = Some(x)) },
    Key { section: "api", name: "tls_key", form: "FILE", list: false,
        help: "the key that belongs to tls_cert, PEM",
        set: |c, v| path(v).map(|x| c.api.tls_key = Some(x)) },
    Key { section: "network", name: "cidr", form: "CIDR", list: false,
        help: "what all VMs' addresses are taken from, used by init (default 10.77.0.0/16)",
        set: |c, v| one(v, "a network, for example 10.77.0.0/16").map(|x| c.network.cidr = x) },
    Key { section: "network", name: "bridge", form: "NAME", list: false,
        help: "the bridge that guests are attached to (default waifubr0)",
        set: |c, v| bridge(v).map(|x| c.network.bridge = x) },
    Key { section: "network", name: "bridges", form: "NAME,…", list: true,
        help: "bridges of this host that VMs may be given a network card on, beside the cluster's network (default: none)",
        set: |c, v| many(v, "the name of a bridge").map(|x| c.network.bridges = x) },
    Key { section: "network", name: "guest_routers", form: "true|false", list: false,
        help: "let VMs on those bridges answer DHCP and send router advertisements (default false)",
        set: |c, v| one(v, "true or false").map(|x| c.network.guest_routers = x) },
    Key { section: "network", name: "mtu", form: "BYTES", list: false,
        help: "largest packet of guests (default 1420: what fits through WireGuard)",
        set: |c, v| mtu(v).map(|x| c.network.mtu = x) },
    Key { section: "network", name: "no_masquerade", form: "CIDR,…", list: true,
        help: "networks that guests reach with their own address",
        set: |c, v| many(v, "a network, for example 192.168.0.0/16").map(|x| c.network.no_masquerade = x) },
    Key { section: "network", name: "closed", form: "CIDR,…", list: true,
        help: "networks that guests must not reach, beside the nodes themselves (default: none)",
        set: |c, v| many(v, "a network, for example 10.0.0.0/8").map(|x| c.network.closed = x) },
    Key { section: "network", name: "open_ipv6", form: "CIDR,…", list: true,
        help: "while networks are closed: the private or nearby IPv6 networks that guests reach (default: none)",
        set: |c, v| many(v, "an IPv6 network, for example fd00:1::/64").map(|x| c.network.open_ipv6 = x) },
    Key { section: "network", name: "dns", form: "ADDR,…", list: true,
        help: "who resolves names outside of the cluster for guests (default: whoever does for this host)",
        set: |c, v| many(v, "an IPv4 address").map(|x| c.network.dns = x) },
    Key { section: "network", name: "names_listen", form: "ADDR:PORT", list: false,
        help: "where this node answers for the names of VMs, UDP and TCP (default 127.0.0.1:7453)",
        set: |c, v| one(v, "an address with a port, for example 127.0.0.1:7453").map(|x| c.network.names_listen = x) },
    Key { section: "network", name: "mesh_port", form: "PORT", list: false,
        help: "where this node's end of the WireGuard mesh listens, UDP (default 7444)",
        set: |c, v| port(v).map(|x| c.network.mesh_port = x) },
    Key { section: "network", name: "tailscale", form: "true|false", list: false,
        help: "ask tailscaled, where it runs, to advertise this node's subnet (default true)",
        set: |c, v| one(v, "true or false").map(|x| c.network.tailscale = x) },
    Key { section: "cache", name: "redis_url", form: "URL", list: false,
        help: "a Redis that keeps what guests are told, redis:// or rediss:// (default: none)",
        set: |c, v| redis(v).map(|x| c.cache.redis_url = Some(x)) },
    Key { section: "cache", name: "redis_ca", form: "FILE", list: false,
        help: "the CA of the Redis server's certificate, PEM (default: the CAs that this host trusts)",
        set: |c, v| path(v).map(|x| c.cache.redis_ca = Some(x)) },
    Key { section: "cache", name: "expire", form: "TIME", list: false,
        help: "how long Redis keeps entries that are not renewed (default 30days)",
        set: |c, v| duration(v).map(|x| c.cache.expire = x) },
    Key { section: "hypervisor", name: "uri", form: "URI", list: false,
        help: "the libvirt connection (default qemu:///system)",
        set: |c, v| one(v, "a libvirt URI").map(|x| c.hypervisor.uri = x) },
    Key { section: "hypervisor", name: "shutdown_grace", form: "TIME", list: false,
        help: "how long a guest may take to shut down before the host's shutdown, a restore, reinit, release or an evacuation with --restart forces it off (default 60s)",
        set: |c, v| duration(v).map(|x| c.hypervisor.shutdown_grace = x) },
    Key { section: "images", name: "max_size", form: "SIZE", list: false,
        help: "no image may have more bytes than this (default 64G)",
        set: |c, v| size(v).map(|x| c.images.max_size = x) },
    Key { section: "images", name: "max_virtual_size", form: "SIZE", list: false,
        help: "no image may unfold to a larger disk than this (default 2T)",
        set: |c, v| size(v).map(|x| c.images.max_virtual_size = x) },
    Key { section: "images", name: "allow_private_urls", form: "true|false", list: false,
        help: "allow downloads from private, link-local and loopback addresses (default false)",
        set: |c, v| one(v, "true or false").map(|x| c.images.allow_private_urls = x) },
    Key { section: "images", name: "allowed_hosts", form: "HOST,…", list: true,
        help: "private hosts from which downloads are allowed anyway: names, .domain, addresses, networks",
        set: |c, v| many(v, "a host, .domain, address or network").map(|x| c.images.allowed_hosts = x) },
    Key { section: "images", name: "download_timeout", form: "TIME", list: false,
        help: "a server that sends nothing for this long is given up (default 30s)",
        set: |c, v| duration(v).map(|x| c.images.download_timeout = x) },
    Key { section: "images", name: "proxy", form: "URL", list: false,
        help: "the HTTP proxy for downloads, except from allowed_hosts (default: none)",
        set: |c, v| one(v, "a URL").map(|x| c.images.proxy = Some(x)) },
    Key { section: "images", name: "catalog", form: "FILE", list: false,
        help: "a file with more entries for the catalog of images (default: none)",
        set: |c, v| path(v).map(|x| c.images.catalog = Some(x)) },
    Key { section: "images", name: "refresh_every", form: "TIME", list: false,
        help: "how often templates are refreshed while this node is the leader (default 1d)",
        set: |c, v| duration(v).map(|x| c.images.refresh_every = x) },
    Key { section: "images", name: "copy_rate", form: "SIZE", list: false,
        help: "the most bytes of images in a second that this node copies from others (default: no limit)",
        set: |c, v| size(v).map(|x| c.images.copy_rate = Some(x)) },
    Key { section: "cluster", name: "heartbeat", form: "TIME", list: false,
        help: "how often the leader sends heartbeats (default 250ms)",
        set: |c, v| duration(v).map(|x| c.cluster.heartbeat = x) },
    Key { section: "cluster", name: "election_min", form: "TIME", list: false,
        help: "the shortest wait before an election (default 250ms)",
        set: |c, v| duration(v).map(|x| c.cluster.election_min = x) },
    Key { section: "cluster", name: "election_max", form: "TIME", list: false,
        help: "the longest wait before an election, and the longest round trip between voters (default 500ms)",
        set: |c, v| duration(v).map(|x| c.cluster.election_max = x) },
    Key { section: "cluster", name: "replace_dead_after", form: "TIME", list: false,
        help: "replace a voter that has been dead for this long (default 10min)",
        set: |c, v| duration(v).map(|x| c.cluster.replace_dead_after = x) },
    Key { section: "cluster", name: "upgrade_after", form: "TIME", list: false,
        help: "the cluster uses what a new version adds after all nodes have run it for so long; silent nodes count as long (default 1d)",
        set: |c, v| duration(v).map(|x| c.cluster.upgrade_after = x) },
    Key { section: "cluster", name: "gossip_interval", form: "TIME", list: false,
        help: "how often to exchange gossip with a few peers (default 500ms)",
        set: |c, v| duration(v).map(|x| c.cluster.gossip_interval = x) },
];
