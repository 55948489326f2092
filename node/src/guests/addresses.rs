//! Tells the other nodes of all addresses of this one, so that they close them to their guests. A witness does that too.

use std::{net::IpAddr, time::Duration};
use waifud_consensus::Handle;
use waifud_gossip::membership::{Gossip, VALUE_MAX};
use waifud_model::ipv6::{Family, Prefix};
use waifud_net::exposed::{address_changes, own_addresses};
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip key, whose value is a list in JSON.
pub(crate) const ADDRESSES: &str = "node/addresses";
/// The kernel announces changes at once.
const EVERY: Duration = Duration::from_secs(60);
const PACE: Duration = Duration::from_millis(200);

/// Never returns.
pub(crate) async fn publish(consensus: Handle, gossip: Gossip, periodic: Periodic) {
    let work = periodic.work("own addresses", EVERY).woken_by(address_changes()).at_most_every(PACE);
    work.run(move || round(consensus.clone(), gossip.clone())).await;
}

async fn round(consensus: Handle, gossip: Gossip) -> Result<Next, RoundError> {
    let mut all = own_addresses()?;
    let (cluster, forwards) = consensus.read(|view| Ok((view.cluster()?, view.forwards()?))).await?;
    // Gateways are recorded, and the table of the forwards guards floating addresses.
    if let Some(cluster) = cluster {
        let families = Family::all(Some(Prefix::of(cluster.id)));
        all.retain(|ip| families.clone().all(|family| !family.network(cluster.cidr).contains(ip)));
    }
    all.retain(|ip| !forwards.iter().any(|forward| forward.may_be_at(*ip)));
    gossip.publish(ADDRESSES, serde_json::to_string(&Vec::from_iter(fitting(all, VALUE_MAX, 3)))?)?;
    Ok(Next::Interval)
}

/// The first addresses whose list fits into `room` bytes of JSON, in which each takes `beside` more than its text.
pub(super) fn fitting(
    all: impl IntoIterator<Item = IpAddr>,
    room: usize,
    beside: usize,
) -> impl Iterator<Item = IpAddr> {
    all.into_iter().scan(room - 1, move |left, ip| {
        *left = left.checked_sub(ip.to_string().len() + beside)?;
        Some(ip)
    })
}
