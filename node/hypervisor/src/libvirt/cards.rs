//! Connects a running guest's network cards to their bridges and VLANs, and changes what their filters admit.
//!
//! libvirt 9.0 cannot set VLANs, so waifud sets them on the port. A card with VLANs is defined with its link down, and
//! the link comes up after they are set. So the guest is never in the untagged LAN, even if another program starts it.

use super::{
    explain::cause,
    ffi::Handle,
    live::{Description, InterfaceDevice},
};
use crate::{Card, Cause, Element, Mark, xml::card_xml};
use serde::Deserialize;
use std::net::Ipv4Addr;
use virt::sys;
use waifud_model::{
    ids::VmId,
    name::{BridgeName, Names},
};
use waifud_net::vlans::Port;

/// What [`LiveCard::vlans`](crate::LiveCard::vlans) says of a card that waits for [`connect`].
const DISCONNECTED: &str = "disconnected";

/// A card's filter in a domain's description.
#[derive(Debug, Deserialize)]
pub(super) struct Filter {
    #[serde(default)]
    parameter: Vec<Parameter>,
}

#[derive(Debug, Deserialize)]
struct Parameter {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@value")]
    value: String,
}

impl Filter {
    /// The addresses after the VM's own. None for a card on a bridge, which has no addresses.
    pub(super) fn further(&self) -> Option<Names<Ipv4Addr>> {
        let mut all = self.parameter.iter().filter(|one| one.name == "IP").filter_map(|one| one.value.parse().ok());
        all.next().map(|_own| all.collect())
    }
}

/// The XML of the cluster's card in a domain, with these further addresses.
pub(super) fn with_addresses(domain: &Element, further: &Names<Ipv4Addr>) -> Option<Element> {
    let mut cards = domain.find("devices")?.all("interface");
    let mut card = cards.find(|card| card.get("filterref/parameter@name") == Some("IP"))?.clone();
    let parameters = &mut card.find_mut("filterref")?.children;
    parameters.truncate(1);
    for address in further.iter() {
        let mut parameter = Element::new("parameter");
        parameter.set("name", "IP").set("value", &address.to_string());
        parameters.push(parameter);
    }
    Some(card)
}

/// The VLANs of a card. Those that other tools have set on a card without any are not reported, and so stay.
pub(super) fn vlans(card: &InterfaceDevice, started_from: &Mark) -> String {
    let port = card.tap().map(Port::of).filter(Port::is_ours);
    match port {
        None if card.is_up() || started_from.vlans.is_empty() => String::new(),
        Some(port) if card.is_up() => port.vlans().map_or_else(|_| DISCONNECTED.to_owned(), |vlans| vlans.to_string()),
        _ => DISCONNECTED.to_owned(),
    }
}

/// After an error the card stays disconnected.
pub(super) fn connect(vm: VmId, handle: &Handle, card: &Card) -> Result<(), Cause> {
    let guest = Description::parse(&handle.xml_desc(0).map_err(|error| cause(&error))?)?;
    let there = guest.card(card.mac).ok_or_else(|| Cause::new("it has no such network card"))?;
    let update = |bridge: &BridgeName, is_up| {
        let xml = card_xml(
            vm,
            &Card { bridge: bridge.clone(), any_mac: there.filterref.is_none(), ..card.clone() },
            guest.card_model(),
            there.driver.queues,
            is_up,
        );
        let xml = xml.map_err(|error| Cause::new(error.to_string()))?;
        handle.update_device_flags(&xml, sys::VIR_DOMAIN_AFFECT_LIVE).map(drop).map_err(|error| cause(&error))
    };
    let Some(port) = there.tap().map(Port::of).filter(|port| card.vlans.is_some() || port.is_ours()) else {
        return update(&card.bridge, card.vlans.is_none());
    };
    if there.bridge() != card.bridge.as_str() {
        if let Ok(old) = there.bridge().parse() {
            update(&old, false)?;
        }
        update(&card.bridge, false)?;
    }
    if let Err(error) = port.set(card.vlans.as_ref()) {
        update(&card.bridge, false)?;
        return Err(Cause::new(format!("its card on {} stays disconnected: {error}", card.bridge)));
    }
    update(&card.bridge, true)?;
    if card.vlans.is_none() { port.release().map_err(|error| Cause::new(error.to_string())) } else { Ok(()) }
}

/// Sets the VLANs of a paused guest. If it has moved here, it has new ports, and its links are up.
pub(super) fn connect_all(handle: &Handle, mark: &Mark) -> Result<(), Cause> {
    if mark.vlans.is_empty() {
        return Ok(());
    }
    let guest = Description::parse(&handle.xml_desc(0).map_err(|error| cause(&error))?)?;
    for (mac, vlans) in &mark.vlans {
        let Some((mac, there)) = mac.parse().ok().and_then(|mac| Some((mac, guest.card(mac)?))) else { continue };
        let (Ok(bridge), Ok(vlans)) = (there.bridge().parse(), vlans.parse()) else { continue };
        let card = Card { mac, bridge, vlans: Some(vlans), rate: there.rate(), any_mac: there.filterref.is_none() };
        if there.is_up()
            && let Err(error) = connect(mark.vm, handle, &card)
        {
            // Reconcile tries again, and reports it. The guest may go on if the link is down now.
            let now = Description::parse(&handle.xml_desc(0).map_err(|error| cause(&error))?)?;
            if now.card(mac).is_some_and(InterfaceDevice::is_up) {
                return Err(error);
            }
        }
    }
    Ok(())
}
