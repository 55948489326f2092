//! The network between the hosts and its faults: disconnected hosts, in one or both directions, and packet loss.
//!
//! The faults are packet filter rules of the bridge, so they do not affect the hosts' own firewalls and are invisible to them.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{Host, checked, holder};

/// First drops packets between disconnected pairs of interfaces, then applies packet loss. Each interface of the bridge has the name
/// of its host.
const RULES: &str = "
add table bridge lab
add set bridge lab cut { typeof iifname . oifname; }
add chain bridge lab forward { type filter hook forward priority 0; }
add chain bridge lab loss
add rule bridge lab forward iifname . oifname @cut drop
add rule bridge lab forward jump loss
";

#[derive(Debug)]
pub struct Wire {
    holder: String,
}

impl Wire {
    pub(super) fn open(lab: &Path) -> Result<Self> {
        let wire = Self { holder: holder(&lab.join("lan"))? };
        wire.nft(RULES)?;
        Ok(wire)
    }

    /// The process that holds the network namespace.
    pub(super) fn holder(&self) -> &str {
        &self.holder
    }

    /// Disconnects two hosts from each other.
    pub fn cut(&self, one: &Host, other: &Host) -> Result<()> {
        self.cut_one_way(one, other)?;
        self.cut_one_way(other, one)
    }

    /// Drops only the packets that `from` sends to `to`.
    pub fn cut_one_way(&self, from: &Host, to: &Host) -> Result<()> {
        self.nft(&format!("add element bridge lab cut {{ {} . {} }}", from.name(), to.name()))
    }

    /// Disconnects every host of one side from every host of the other.
    pub fn partition(&self, one_side: &[&Host], other_side: &[&Host]) -> Result<()> {
        for one in one_side {
            for other in other_side {
                self.cut(one, other)?;
            }
        }
        Ok(())
    }

    /// Drops a random percentage of all packets, at most 99, until [`Wire::heal`].
    pub fn lose(&self, percent: u8) -> Result<()> {
        self.nft(&format!(
            "flush chain bridge lab loss\nadd rule bridge lab loss numgen random mod 100 < {percent} drop"
        ))
    }

    /// Reconnects all hosts and stops packet loss.
    pub fn heal(&self) -> Result<()> {
        self.nft("flush set bridge lab cut\nflush chain bridge lab loss")
    }

    /// Applies rules in one transaction.
    fn nft(&self, rules: &str) -> Result<()> {
        on_the_wire(&self.holder, ["nft", rules])
    }
}

/// Runs a command in the network namespace between the hosts.
pub(super) fn on_the_wire<'a>(holder: &str, command: impl IntoIterator<Item = &'a str>) -> Result<()> {
    checked(Command::new("nsenter").args(["--target", holder, "--net", "--"]).args(command)).map(drop)
}
