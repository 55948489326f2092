//! Measures every 30 seconds what this node and its guests use.
//!
//! In: the hypervisor's bulk statistics, and `/proc`. Out: a few gossip values with CPU and memory, and the last hour of
//! each guest for requests to this node. While the hypervisor does not answer, the guests' values are withdrawn.

mod history;
mod host;

pub(super) use history::History;

use crate::hypervisor::Hypervisor;
use host::HostMeter;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_gossip::membership::Gossip;
use waifud_model::observed::VmUsage;

/// The gossip key for what the whole node uses, as JSON.
pub(super) const NODE_USAGE: &str = "node/usage";
/// Interval between measurements. Each one costs a call to libvirt and a gossip update to every node.
const EVERY: Duration = Duration::from_secs(30);

/// Measures and publishes until `stop`.
pub(super) async fn publish(
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    history: History,
    stop: CancellationToken,
) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut host = HostMeter::default();
    let mut published = 0;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let used = hypervisor.usage().await.unwrap_or_else(|error| {
            tracing::debug!(error = &error as &dyn std::error::Error, "could not measure the guests' usage");
            Vec::new()
        });
        let values = VmUsage::pack(&history.add(Instant::now(), SystemClock.now(), &used));
        for key in values.len()..published {
            gossip.withdraw(&VmUsage::key(key));
        }
        published = values.len();
        let node = host.read().map(|usage| (NODE_USAGE.to_owned(), serde_json::json!(usage).to_string()));
        for (key, value) in values.into_iter().enumerate().map(|(n, value)| (VmUsage::key(n), value)).chain(node) {
            if let Err(error) = gossip.publish(key, value) {
                tracing::warn!(%error, "could not publish the usage to other nodes");
            }
        }
    }
}
