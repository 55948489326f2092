//! Forwards as table rows, and the places at which they are open.

use crate::output::{Cell, Column, Row, Style, Tone};
use ipnet::IpNet;
use std::collections::BTreeSet;
use waifud_api::forward::{Forward, ForwardAddress, ForwardCreate};
use waifud_model::{
    firewall::spelled,
    forward::{Protocol, before_port, clients},
};

impl Row for Forward {
    const COLUMNS: &'static [Column] = &[
        Column::text("OPEN"),
        Column::text("VM"),
        Column::text("PORT"),
        Column::text("FROM"),
        Column::text("HOLDER"),
        Column::text("READY"),
        Column::wide("ADDRESSES"),
        Column::wide("ID"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let ready: Vec<_> = self.vms.iter().filter(|vm| vm.ready).map(|vm| vm.name.to_string()).collect();
        let tone = if ready.len() == self.vms.len().max(1) || self.cluster { Tone::Plain } else { Tone::Warn };
        let of_all =
            (style.human && self.labels.is_some()).then(|| format!(" ({} of {})", ready.len(), self.vms.len()));
        let holder = match (self.at, self.addresses.first()) {
            (Some(_), None) => Cell { text: "none".to_owned(), tone: Tone::Bad },
            (at, first) => Cell::or_dash(at.and(first).map(|first| &first.node)),
        };
        vec![
            self.opening.as_str().into(),
            target(self).into(),
            self.ports.map_or_else(|| "all".to_owned(), |ports| ports.inner.to_string()).into(),
            if self.from.is_empty() {
                "all".into()
            } else {
                style.words(self.from.iter().map(ToString::to_string)).into()
            },
            holder,
            Cell { text: style.words(ready.into_iter()) + &of_all.unwrap_or_default(), tone },
            style.words(self.addresses.iter().map(|open| open.address.to_string())).into(),
            self.id.to_string().into(),
        ]
    }

    fn name(&self) -> String {
        self.opening.clone()
    }
}

pub(crate) fn target(forward: &Forward) -> String {
    requested_target(&forward.request())
}

/// As `net forward` takes it.
pub(crate) fn requested_target(request: &ForwardCreate) -> String {
    match (&request.vm, &request.labels) {
        (Some(vm), _) => vm.to_string(),
        (_, Some(labels)) => spelled(labels),
        _ => "the cluster".to_owned(),
    }
}

/// Whether a forward admits a client that the networks of its predecessor have kept out.
pub(crate) fn is_wider(new: &ForwardCreate, old: &BTreeSet<IpNet>) -> bool {
    let is_new = |network: IpNet| !clients(new.at, old).any(|known| known.contains(&network));
    !old.is_empty() && (new.from.is_empty() || clients(new.at, &new.from).any(is_new))
}

/// What follows the target in the `net forward add` that makes it.
pub(crate) fn arguments(forward: &Forward) -> String {
    let at = forward.at.map(|at| format!("--at {at}"));
    let from = forward.from.iter().map(|network| format!("--from {network}"));
    Vec::from_iter(forward.ports.map(String::from).into_iter().chain(at).chain(from)).join(" ")
}

/// One line for each address at which it is open: `http://192.168.1.11:8080 (n1)`.
pub(crate) fn places(forward: &Forward) -> impl Iterator<Item = String> {
    let from = Vec::from_iter(forward.from.iter().map(ToString::to_string)).join(", ");
    let from = if from.is_empty() { from } else { format!(", from {from}") };
    forward.addresses.iter().map(move |ForwardAddress { address, node }| {
        let (alone, address) = (address, before_port(*address));
        let place = match forward.ports {
            None => format!("{alone}, all ports"),
            Some(ports) if ports.protocol == Protocol::Udp => format!("{address}:{}/udp", ports.outer),
            Some(ports) => {
                let scheme = match (ports.inner.first, ports.inner.last) {
                    _ if forward.cluster => "https://",
                    (443, 443) => "https://",
                    (80, 80) => "http://",
                    _ => "",
                };
                format!("{scheme}{address}:{}", ports.outer)
            }
        };
        format!("{place} ({}{node}{from})", if forward.at.is_some() { "held by " } else { "" })
    })
}
