//! The rules of the firewall as table rows, and who reaches a VM as details.

use crate::output::{Cell, Column, Details, Row, Style, Tone};
use waifud_api::firewall::{NetRule, NetRuleSpec, NetStorage, StorageException, VmAccess};
use waifud_model::firewall::{Service, spelled};

/// The most VMs to name on one line.
const NAMES_MAX: usize = 5;

impl Row for NetRule {
    const COLUMNS: &'static [Column] = &[
        Column::text("ID"),
        Column::text("RULE"),
        Column::text("LABELS"),
        Column::text("PORTS"),
        Column::text("FROM"),
        Column::number("VMS"),
        Column::number("SOURCES"),
    ];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let NetRuleSpec { isolate, to, ports, from, from_network } = &self.rule;
        // Labels that no VM has are often mistyped.
        let count = |vms: usize| Cell { text: vms.to_string(), tone: if vms == 0 { Tone::Warn } else { Tone::Plain } };
        vec![
            self.id.to_string().into(),
            if isolate.is_some() { "isolate" } else { "allow" }.into(),
            Cell::or_dash(to.as_ref().map(spelled).or_else(|| isolate.clone())),
            Cell::or_dash(*ports),
            Cell::or_dash(from.as_ref().map(spelled).or_else(|| from_network.map(|network| network.to_string()))),
            count(self.vms),
            self.sources.map_or_else(|| "-".into(), count),
        ]
    }

    fn name(&self) -> String {
        self.id.to_string()
    }
}

impl Row for NetStorage {
    const COLUMNS: &'static [Column] = &[Column::text("SERVER"), Column::text("CLOSED"), Column::text("OPEN-FOR")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        // The VM of an exception may have been deleted.
        let client = |one: &StorageException| {
            let vm = one.vms.first().map(ToString::to_string).or_else(|| one.vm.map(|id| id.to_string()));
            one.labels.as_ref().map(spelled).or(vm).unwrap_or_default()
        };
        let clients = Vec::from_iter(self.exceptions.iter().map(client)).join(" ");
        vec![
            self.name().into(),
            style.words(&self.addresses).into(),
            Cell::or_dash(Some(clients).filter(|all| !all.is_empty())),
        ]
    }

    fn name(&self) -> String {
        self.storage.to_string()
    }
}

/// Adds the rules that name a VM, and who reaches it. Adds nothing if no rule names it.
pub(crate) fn with_access(details: Details, access: &VmAccess, style: &Style) -> Details {
    let details = details.with_each("rules", access.rules.iter().map(|rule| &rule.text));
    if !access.closed && access.rules.iter().all(|rule| rule.rule.isolate.is_none()) {
        return details;
    }
    let line = |who: String, ports: &[Service]| format!("{who}: {}", style.words(ports));
    let vms = access.vms.iter().map(|group| {
        let more = group.vms.len().saturating_sub(NAMES_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        line(style.words(group.vms.iter().take(NAMES_MAX)) + &more, &group.ports)
    });
    let networks = access.networks.iter().map(|open| line(open.network.to_string(), &open.ports));
    let always = "the nodes, and the networks that its forwards name".to_owned();
    let lan = access.in_lan.then(|| "the LAN, through a card that rules do not cover".to_owned());
    let shut_out = (access.shut_out > 0).then(|| format!("{} of the other VMs", access.shut_out));
    details.with_each("reached by", vms.chain(networks).chain([always]).chain(lan)).with_some("closed to", shut_out)
}
