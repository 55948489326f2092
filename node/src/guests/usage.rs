//! Measures every 30 seconds what this node and its guests use.
//!
//! In: the hypervisor's bulk statistics, and `/proc`. Out: a few gossip values with CPU and memory, and the last week of
//! the node and each guest for requests to this node. While the hypervisor does not answer, the guests' values are withdrawn.

mod host;

use host::HostMeter;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_gossip::membership::Gossip;
use waifud_hypervisor::Hypervisor;
use waifud_model::observed::VmUsage;
use waifud_tasks::{Next, Periodic, RoundError};
use waifud_vms::usage::History;

/// The gossip key for what the whole node uses, as JSON.
pub(crate) const NODE_USAGE: &str = "node/usage";
/// Interval between measurements. Each one costs a call to libvirt and a gossip update to every node.
const EVERY: Duration = Duration::from_secs(30);
/// Writing the history more often would wear cheap disks out. A crash loses this much of it.
const SAVE_EVERY: Duration = Duration::from_hours(1);

/// Measures and publishes until `stop`.
pub(crate) async fn publish(
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    history: History,
    periodic: Periodic,
    stop: CancellationToken,
) {
    let (host, saved) = (HostMeter::default(), Instant::now());
    let mut reporter = Reporter { hypervisor, gossip, history: history.clone(), host, published: 0, saved };
    stop.run_until_cancelled(periodic.work("usage report", EVERY).run(async move || reporter.round().await)).await;
    if let Err(error) = history.save().await {
        tracing::warn!(%error, "could not save the history of usage");
    }
}

struct Reporter {
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    history: History,
    host: HostMeter,
    /// The number of gossip keys with the usage of VMs.
    published: usize,
    saved: Instant,
}

impl Reporter {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let Self { hypervisor, gossip, history, host, published, saved } = self;
        let used = hypervisor.usage().await.unwrap_or_else(|error| {
            tracing::debug!(error = &error as &dyn std::error::Error, "could not measure the guests' usage");
            Vec::new()
        });
        let node = host.read();
        let values = VmUsage::pack(&history.add(Instant::now(), SystemClock.now(), &used, node));
        for key in values.len()..*published {
            gossip.withdraw(&VmUsage::key(key));
        }
        *published = values.len();
        let node = node.map(|usage| (NODE_USAGE.to_owned(), serde_json::json!(usage).to_string()));
        for (key, value) in values.into_iter().enumerate().map(|(n, value)| (VmUsage::key(n), value)).chain(node) {
            gossip.publish_slowly(key, value)?;
        }
        if saved.elapsed() >= SAVE_EVERY {
            *saved = Instant::now();
            history.save().await?;
        }
        Ok(Next::Interval)
    }
}
