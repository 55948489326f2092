//! The firewall between VMs on this host: tables of the packet filter, made from a [`Policy`].
//!
//! Every host judges for all VMs, also what it passes on to the mesh: at the VM's own node, that has a gateway as its source. The
//! tables are apart from the [`firewall`](super::firewall), because they change with every label. They stay when the daemon stops.

mod text;

use super::{
    NetworkError, NetworkLayout,
    firewall::nft,
    ipv6::Cards,
    nftables::{self, Family, NftRule},
    turns,
};
use async_trait::async_trait;
use std::{collections::BTreeSet, error::Error, fmt::Debug, fs, net::Ipv4Addr, sync::Arc};
use waifud_model::{firewall::Policy, vm::Mac};

pub use nftables::deletions;

const TABLE: &str = "waifud-rules";
/// The mark of a frame of IPv6 whose source is the address of its card. The firewall checks and removes it.
pub(super) const OWN_SOURCE: u32 = 1 << 24;

/// Knows the cluster's rules.
#[async_trait]
pub trait Enforcer: Send + Sync + Debug {
    /// Puts them in force. Fails only if that leaves the guest with this address without its rules.
    async fn enforce(&self, guest: Ipv4Addr) -> Result<(), Box<dyn Error + Send + Sync>>;
}

/// Keeps the kernel's tables as they are wanted.
#[derive(Debug, Default)]
pub struct Filter {
    written: Option<Written>,
}

#[derive(Debug)]
struct Written {
    policy: Arc<Policy>,
    ports: BTreeSet<u32>,
    cards: Cards,
    rules: Vec<NftRule>,
    /// The generation of the packet filter at which the rules were last seen.
    seen: u32,
}

impl Filter {
    /// Writes the tables if they have changed, or if another program has changed them. Returns true in that case. Only these `cards`
    /// may use IPv6, so no guest has that before its rules.
    pub async fn ensure(
        &mut self,
        layout: &NetworkLayout,
        policy: &Arc<Policy>,
        cards: &Cards,
    ) -> Result<bool, NetworkError> {
        let unreadable = |source| NetworkError::Unreadable { source };
        let present = || nftables::rules_in(&[Family::Ipv4, Family::Ipv6, Family::Bridge], TABLE);
        let (ports, seen) = (ports(&layout.bridge, policy), nftables::generation().map_err(unreadable)?);
        let mut was_removed = false;
        match &mut self.written {
            Some(written) => {
                was_removed = written.seen != seen && written.rules != present()?;
                if !was_removed && written.ports == ports && written.cards == *cards && written.policy == *policy {
                    written.seen = seen;
                    return Ok(false);
                }
            }
            None if policy.barriers.is_empty() && cards.is_empty() && present()?.is_empty() => return Ok(false),
            None => {}
        }
        // Without the tables, every moment counts.
        if !was_removed {
            turns::after_libvirt(turns::PATIENCE).await;
        }
        self.written = None;
        nft(&["-f", "-"], &text::render(layout, policy, &ports, cards)).await?;
        // If another program has removed them again already, the next call finds no record and writes them.
        let (seen, rules) = (nftables::generation().map_err(unreadable)?, present()?);
        self.written =
            (!rules.is_empty()).then(|| Written { policy: policy.clone(), ports, cards: cards.clone(), rules, seen });
        Ok(was_removed)
    }
}

/// The indexes of the bridge's ports that lead to the policy's guests. libvirt gives a port its guest's MAC address, with another
/// first byte.
fn ports(bridge: &str, policy: &Policy) -> BTreeSet<u32> {
    let cards: BTreeSet<_> = policy.guests.values().map(|guest| guest.mac.last_octets()).collect();
    // The bridge may not exist yet, and a port goes with its guest.
    let all = (!cards.is_empty()).then(|| fs::read_dir(format!("/sys/class/net/{bridge}/brif")).ok()).flatten();
    let guarded = |port: fs::DirEntry| {
        let read = |name| fs::read_to_string(format!("/sys/class/net/{}/{name}", port.file_name().display())).ok();
        let mac: Mac = read("address")?.trim().parse().ok()?;
        read("ifindex").filter(|_| cards.contains(&mac.last_octets()))?.trim().parse().ok()
    };
    all.into_iter().flatten().flatten().filter_map(guarded).collect()
}

#[cfg(test)]
mod tests;
