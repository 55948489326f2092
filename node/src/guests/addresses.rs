//! Tells the other nodes of all addresses of this one, so that they close them to their guests. A witness does that too.

use std::time::Duration;
use waifud_consensus::Handle;
use waifud_gossip::membership::Gossip;
use waifud_net::exposed::{address_changes, own_addresses};
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip key, whose value is a list in JSON.
pub(crate) const ADDRESSES: &str = "node/addresses";
/// So many fit into one value.
const ADDRESSES_MAX: usize = 400;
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
    all.retain(|ip| cluster.as_ref().is_none_or(|cluster| !cluster.cidr.contains(ip)));
    all.retain(|ip| forwards.iter().all(|forward| forward.at != Some(*ip)));
    gossip.publish(ADDRESSES, serde_json::to_string(&Vec::from_iter(all.iter().take(ADDRESSES_MAX)))?)?;
    Ok(Next::Interval)
}
