//! Asks the LAN before this host takes a floating address.
//!
//! The API asks too, but an address also comes into use by an older state, by `adopt`, and after all hosts were off. The same
//! question shows whether a silent holder still serves its address.

use super::BUSY;
use futures::future::try_join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};
use waifud_control::{forwards::Holder, ports::Observed};
use waifud_model::vm::Mac;
use waifud_net::{
    NetworkError,
    forwards::{Interfaces, Wanted, answering},
};

/// An address that a live host has held within this time is handed over without a question, which would take most of a second.
const HANDOVER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Probes {
    /// When each address was last seen on a live host.
    in_use: BTreeMap<IpAddr, Instant>,
    /// When another machine last answered for each address.
    taken: BTreeMap<IpAddr, Instant>,
}

impl Probes {
    /// Those of the wanted addresses that this host must not take now.
    pub(super) async fn refused(
        &mut self,
        wanted: &Wanted,
        holders: &BTreeMap<IpAddr, Holder>,
        observed: &Observed,
        host: &Interfaces,
    ) -> BTreeSet<IpAddr> {
        let live = observed.nodes.values().filter(|seen| seen.alive);
        self.in_use.extend(live.flat_map(|seen| seen.floating.iter().flatten()).map(|(at, _)| (*at, Instant::now())));
        self.in_use.retain(|at, seen| holders.contains_key(at) && seen.elapsed() < HANDOVER);
        self.taken.retain(|at, _| wanted.contains_key(at) && !host.holds(*at));
        let mut asked = BTreeMap::new();
        for (&at, holder) in holders.iter().filter(|(at, _)| wanted.contains_key(at) && !host.holds(**at)) {
            let is_due = match self.taken.get(&at) {
                Some(answered) => answered.elapsed() >= BUSY / 2,
                None => !self.in_use.contains_key(&at) || !holder.left_with.is_empty() || host.owns(at).is_some(),
            };
            if is_due {
                asked.insert(at, observed.macs_of_holders(at, &holder.left_with));
            }
        }
        let found = strangers(host, &asked).await;
        for &address in asked.keys() {
            let why = match &found {
                Ok(found) => found.get(&address).cloned(),
                Err(error) => Some(error.to_string()),
            };
            let Some(why) = why else {
                self.taken.remove(&address);
                continue;
            };
            if self.taken.insert(address, Instant::now()).is_none() {
                tracing::info!(%address, why, "waiting for a floating address to become free");
            }
        }
        self.taken.keys().copied().collect()
    }
}

/// A sentence for each of these addresses that is in use. Each comes with the MAC addresses whose answers do not count.
pub(super) async fn strangers(
    host: &Interfaces,
    addresses: &BTreeMap<IpAddr, Vec<Mac>>,
) -> Result<BTreeMap<IpAddr, String>, NetworkError> {
    let mut found = BTreeMap::new();
    let (mut by_interface, mut written) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for &at in addresses.keys() {
        if let Some(interface) = host.owns(at) {
            found.insert(at, format!("{at} is a host's own address, on its interface {interface}"));
        } else if let Some((interface, whole)) = host.towards(at).zip(host.completed(at)) {
            by_interface.entry(interface).or_default().push(whole);
            written.insert(whole, at);
        }
    }
    let asked = Vec::from_iter(by_interface.into_iter().map(|(interface, addresses)| answering(interface, addresses)));
    for (whole, mac) in try_join_all(asked).await?.into_iter().flatten() {
        let at = written.get(&whole).copied().unwrap_or(whole);
        if !addresses.get(&at).is_some_and(|ours| ours.contains(&mac)) {
            found.insert(at, format!("another machine answers for {whole}, with the MAC address {mac}"));
        }
    }
    Ok(found)
}
