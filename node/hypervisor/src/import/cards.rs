//! The network cards of a foreign domain, as cards of a VM on bridges. A card in a libvirt network stays on that network's
//! bridge, so the guest keeps its address.

use super::{Findings, Host};
use crate::{DomainDetails, Element};
use waifud_model::{
    hardware::{BRIDGES_MAX, CardModel, Hardware, VlanSet, Vlans, is_bridge_mac},
    name::BridgeName,
    vm::Mac,
};
use waifud_net::NETWORK;

pub(super) fn read(
    devices: &Element,
    details: &DomainDetails,
    host: Host<'_>,
    hardware: &mut Hardware,
    found: &mut Findings,
) {
    // Without a model, QEMU emulates this one.
    let model = |card: &Element| card.get("model@type").unwrap_or("rtl8139").to_owned();
    let first_kept = devices.all("interface").find(|card| bridge(card, details).is_ok());
    hardware.card_model = match first_kept.or(devices.find("interface")).map(model) {
        Some(model) if !model.starts_with("virtio") => model.parse().unwrap_or(CardModel::E1000),
        _ => CardModel::Virtio,
    };
    let mut macs = Vec::new();
    let mut tags = Vec::new();
    for card in devices.all("interface") {
        let name = card.get("mac@address").unwrap_or_default();
        let bridge = match bridge(card, details) {
            Ok(_) if macs.len() == BRIDGES_MAX => Err(format!("is one more than {BRIDGES_MAX}")),
            other => other,
        };
        match bridge {
            Ok(bridge) => hardware.bridges.push(bridge),
            Err(why) => {
                found.losses.push(format!("its network card {name}, which {why}"));
                continue;
            }
        }
        // A VM that was released has such addresses, and waifud may have given them to another VM since.
        let mut mac = name.parse::<Mac>().ok();
        if mac.take_if(|mac| is_bridge_mac(*mac) || mac.belongs_to(host.cidr)).is_some() {
            found.changes.push(format!("its card {name} gets another MAC address, because waifud assigns this one"));
        }
        macs.push(mac);
        tags.push(vlans(card));
        if !model(card).starts_with("virtio") || !hardware.card_model.is_virtio() {
            let changed = Some(model(card)).filter(|had| *had != hardware.card_model.to_string());
            found
                .changes
                .extend(changed.map(|had| format!("its card {name} is {} instead of {had}", hardware.card_model)));
        }
        for (setting, what) in [("filterref", "filter"), ("bandwidth", "rate limit"), ("port", "isolation")] {
            found.losses.extend(card.find(setting).map(|_| format!("the {what} of its card {name}")));
        }
    }
    hardware.macs = macs.into_iter().collect();
    hardware.vlans = tags.into_iter().collect();
    hardware.inherited.bridges.clone_from(&hardware.bridges);
    found.changes.push("it gets one more network card, in the cluster's network".to_owned());
    if !hardware.bridges.is_empty() {
        let limits = "on bridges it can send only from its own MAC addresses, and is a DHCP server or IPv6 router only with \
                      [network] guest_routers";
        found.changes.push(limits.to_owned());
    }
}

/// A single tag is untagged, unless the port is a trunk.
fn vlans(card: &Element) -> Option<Vlans> {
    let vlan = card.find("vlan")?;
    let is_trunk = vlan.get("@trunk") == Some("yes") || vlan.all("tag").count() > 1;
    let is_untagged = |tag: &&Element| !is_trunk || tag.get("@nativeMode") == Some("untagged");
    let untagged = vlan.all("tag").find(is_untagged).and_then(|tag| tag.get("@id")).unwrap_or_default();
    let ids: Vec<_> = vlan.all("tag").filter_map(|tag| tag.get("@id")).collect();
    format!("{untagged}+{}", ids.join("+").parse::<VlanSet>().ok()?).parse().ok()
}

/// The error continues "its network card, which".
fn bridge(card: &Element, details: &DomainDetails) -> Result<BridgeName, String> {
    let loses_tags = card.find("vlan").is_some() && vlans(card).is_none();
    if card.find("virtualport").is_some() || loses_tags {
        return Err("needs Open vSwitch or a VLAN tag".to_owned());
    }
    if card.get("link@state") == Some("down") {
        return Err("is disconnected".to_owned());
    }
    let bridge = match (card.get("@type").unwrap_or_default(), card.get("source@network")) {
        ("network", Some(NETWORK)) => {
            return Err("is in the cluster's network, where waifud assigns addresses".to_owned());
        }
        ("network", Some(network)) => details
            .bridges
            .get(network)
            .ok_or_else(|| format!("is in network {network}, and that has no plain bridge"))?,
        ("bridge", _) => card.get("source@bridge").unwrap_or_default(),
        (other, _) => return Err(format!("is not on a bridge but of the type {other}")),
    };
    bridge.parse().map_err(|error| format!("is on a bridge that waifud cannot name: {error}"))
}
