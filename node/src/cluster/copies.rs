//! Publishes a digest of this node's copy of the state from time to time, so that differences between nodes are noticed.
//!
//! Copies can only be compared at the same log index, so the digest is computed when the state has not changed for a moment. The advice in
//! the cluster's status explains a difference to users.

use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use waifud_api::cluster::StateDigest;
use waifud_consensus::Handle;
use waifud_gossip::membership::Gossip;

/// The gossip key. Its value consists of the log index and the digest.
pub(crate) const COPY: &str = "node/copy";

/// How long the state must not have changed before the digest is computed.
const STILL: Duration = Duration::from_secs(5);

/// A digest reads all rows. Waiting this many times its duration limits it to one hundredth of a core.
const SHARE: u32 = 100;

/// Publishes until `stop`.
pub(crate) async fn publish(consensus: Handle, gossip: Gossip, stop: CancellationToken) {
    stop.run_until_cancelled(keep_publishing(consensus, gossip)).await;
}

async fn keep_publishing(consensus: Handle, gossip: Gossip) {
    let (mut last, mut published) = (0, 0);
    loop {
        sleep(STILL).await;
        let index = consensus.applied().borrow().index;
        if std::mem::replace(&mut last, index) != index || published == index {
            continue;
        }
        let began = Instant::now();
        match consensus.state_digest().await {
            Ok((index, digest)) => {
                if let Err(error) = gossip.publish(COPY, format!("{index} {digest}")) {
                    tracing::warn!(%error, "other nodes cannot compare their copies of the state with this one");
                }
                published = index;
            }
            Err(error) => tracing::error!(%error, "this node's copy of the state could not be read"),
        }
        sleep(began.elapsed() * SHARE).await;
    }
}

/// Parses a published value.
pub(crate) fn read(text: &str) -> Option<StateDigest> {
    let (index, digest) = text.split_once(' ')?;
    Some(StateDigest { index: index.parse().ok()?, digest: digest.parse().ok()? })
}
