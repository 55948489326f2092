//! The vendor-data that guests get if the cluster has none of its own. It has a cloud-config with which
//! cloud-init reports its end, and scripts for the search domain, cards in the LAN, the guest agent, new memory, and the machine-id of a copy.
//!
//! The scripts are not `runcmd` or `packages`, because cloud-init merges cloud-configs by key: a user's own list would
//! replace ours. It keeps the scripts of vendor-data apart (22.4 `cloudinit/config/cc_scripts_vendor.py`) and runs them
//! once for each instance-id, after the user's `packages` and before the user's scripts. If a script fails, cloud-init
//! reports a failure, so ours always succeed.
//!
//! A user can decline everything with `vendor_data: {enabled: false}`, and the scripts alone with
//! `vendor_data: {prefix: 'true'}`, which runs `true` with their names. EC2 has no vendor-data.

use crate::{Instance, instance::DOMAIN, phone_home};
use std::borrow::Cow;

const SEARCH_DOMAIN: &str = include_str!("vendor_data/search-domain");
const LAN_CARDS: &str = include_str!("vendor_data/lan-cards");
const MACHINE_ID: &str = include_str!("vendor_data/machine-id");
const NEW_MEMORY: &str = include_str!("vendor_data/new-memory");
const GUEST_AGENT: &str = include_str!("vendor_data/guest-agent");

/// A line that none of the parts contains.
const BOUNDARY: &str = "waifud-vendor-data";

pub(super) fn render(instance: &Instance) -> Cow<'_, [u8]> {
    if let Some(given) = &instance.defaults.vendor_data {
        return Cow::Borrowed(given.as_bytes());
    }
    let mut scripts = part("x-shellscript", "waifud-guest-agent", GUEST_AGENT)
        + &part("x-shellscript", "waifud-machine-id", MACHINE_ID)
        + &part("x-shellscript", "waifud-new-memory", NEW_MEMORY);
    let has_own_network = instance.cloud_init.network_config.is_some();
    if !has_own_network && !instance.cards.possible.is_empty() {
        let macs: Vec<_> = instance.cards.possible.iter().map(ToString::to_string).collect();
        scripts += &part("x-shellscript", "waifud-lan-cards", &LAN_CARDS.replace("@MACS@", &macs.join(" ")));
    }
    let parts = if has_own_network || instance.cards.lacks_cluster_card {
        // The guest may not reach the metadata service, and cloud-init would try its report for a long time.
        scripts
    } else {
        let domain = SEARCH_DOMAIN.replace("@MAC@", &instance.mac.to_string()).replace("@DOMAIN@", DOMAIN);
        let domain = part("x-shellscript", "waifud-search-domain", &domain);
        part("cloud-config", "waifud-report", &phone_home::cloud_config()) + &domain + &scripts
    };
    let head = format!("Content-Type: multipart/mixed; boundary=\"{BOUNDARY}\"\nMIME-Version: 1.0\n");
    Cow::Owned(format!("{head}{parts}\n--{BOUNDARY}--\n").into_bytes())
}

/// One part, as it is, so that people can read it.
fn part(kind: &str, name: &str, text: &str) -> String {
    let disposition = format!("Content-Disposition: attachment; filename=\"{name}\"");
    format!("\n--{BOUNDARY}\nContent-Type: text/{kind}\n{disposition}\n\n{text}")
}

#[cfg(test)]
mod tests;
