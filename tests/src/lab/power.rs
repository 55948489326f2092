//! Simulates a power loss and a boot of a host, including the loss of everything that was in memory.

use super::{Host, eventually};
use anyhow::Result;
use std::time::Duration;

/// The limit for the kernel to remove killed processes on a busy machine.
const DEATH: Duration = Duration::from_secs(20);
/// Kills every process of the host except the first one and this shell, and succeeds once none is left. The first process restarts
/// its `sleep` by itself.
const KILL_ALL: &str = r#"kill -s KILL -- -1
for process in /proc/[0-9]*; do
	read -r name 2> /dev/null < "$process/comm" || continue
	case $process:$name in "/proc/1:"* | "/proc/$$:"* | *:sleep) ;; *) exit 1 ;; esac
done"#;
/// Removes what the kernel and `/run` hold. `eth0` keeps its addresses, as if the host's network configuration had restored them.
const FORGET: &str = r#"for link in /sys/class/net/*; do
	case ${link##*/} in lo | eth0 | bonding_masters) ;; *) ip link delete "${link##*/}" 2> /dev/null || [ ! -e "$link" ] ;; esac
done
nft flush ruleset
ip rule flush
ip rule add priority 32766 lookup main
ip rule add priority 32767 lookup default
echo 0 > /proc/sys/net/ipv4/ip_forward
find /run/dbus /run/libvirt /run/waifud -mindepth 1 -delete"#;

impl Host {
    /// Cuts the host's power: kills all its processes and removes what the kernel and `/run` held, such as interfaces except `eth0`,
    /// packet filters, routing rules and sysctls. All files remain, even unsynced ones.
    pub fn cut_power(&self) -> Result<()> {
        eventually(&format!("the end of all processes of {}", self.name()), DEATH, || {
            self.exec("sh", ["-c", KILL_ALL]).ok()
        })?;
        self.exec("sh", ["-euc", FORGET]).map(drop)
    }

    /// Starts what a machine starts before waifud: libvirtd, if the host has one, which starts its networks.
    pub fn boot(&self) -> Result<()> {
        if self.has_libvirtd() { self.libvirtd_start() } else { Ok(()) }
    }

    /// Whether the host has libvirtd. Hosts of [`Lab::plain`](super::Lab::plain) do not.
    pub fn has_libvirtd(&self) -> bool {
        self.path("/etc/libvirt/libvirtd.conf").exists()
    }
}
