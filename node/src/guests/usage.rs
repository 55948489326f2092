//! Measures every 30 seconds what this node and its guests use.
//!
//! In: the hypervisor's bulk statistics, and `/proc`. Out: a few gossip values with CPU and memory, and the last hour of
//! each guest for requests to this node. While the hypervisor does not answer, the guests' values are withdrawn.

mod history;
mod host;

pub(crate) use history::History;

use crate::hypervisor::Hypervisor;
use host::HostMeter;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_gossip::membership::Gossip;
use waifud_model::observed::VmUsage;
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip key for what the whole node uses, as JSON.
pub(crate) const NODE_USAGE: &str = "node/usage";
/// Interval between measurements. Each one costs a call to libvirt and a gossip update to every node.
const EVERY: Duration = Duration::from_secs(30);

/// Measures and publishes. Never returns.
pub(crate) async fn publish(hypervisor: Arc<dyn Hypervisor>, gossip: Gossip, history: History, periodic: Periodic) {
    let mut reporter = Reporter { hypervisor, gossip, history, host: HostMeter::default(), published: 0 };
    periodic.work("usage report", EVERY).run(async move || reporter.round().await).await;
}

struct Reporter {
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    history: History,
    host: HostMeter,
    /// The number of gossip keys with the usage of VMs.
    published: usize,
}

impl Reporter {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let Self { hypervisor, gossip, history, host, published } = self;
        let used = hypervisor.usage().await.unwrap_or_else(|error| {
            tracing::debug!(error = &error as &dyn std::error::Error, "could not measure the guests' usage");
            Vec::new()
        });
        let values = VmUsage::pack(&history.add(Instant::now(), SystemClock.now(), &used));
        for key in values.len()..*published {
            gossip.withdraw(&VmUsage::key(key));
        }
        *published = values.len();
        let node = host.read().map(|usage| (NODE_USAGE.to_owned(), serde_json::json!(usage).to_string()));
        for (key, value) in values.into_iter().enumerate().map(|(n, value)| (VmUsage::key(n), value)).chain(node) {
            gossip.publish(key, value)?;
        }
        Ok(Next::Interval)
    }
}
