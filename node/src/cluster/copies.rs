//! Publishes a digest of this node's copy of the state from time to time, so that differences between nodes are noticed.
//!
//! Copies can only be compared at the same log index, so the digest is computed when the state has not changed for a moment. The advice in
//! the cluster's status explains a difference to users.

use std::time::Duration;
use tokio::time::{Instant, sleep};
use waifud_api::cluster::StateDigest;
use waifud_consensus::Handle;
use waifud_gossip::membership::Gossip;
use waifud_tasks::{Next, Periodic};

/// The gossip key. Its value consists of the log index and the digest.
pub(crate) const COPY: &str = "node/copy";

/// How long the state must not have changed before the digest is computed.
const STILL: Duration = Duration::from_secs(5);

const RETRY_MAX: Duration = Duration::from_mins(10);
/// A digest reads all rows. Waiting this many times its duration limits it to one hundredth of a core.
const SHARE: u32 = 100;

/// Never returns.
pub(crate) async fn publish(consensus: Handle, gossip: Gossip, periodic: Periodic) {
    let work = periodic.work("state digest", RETRY_MAX).retry_after(STILL).woken_by(consensus.applied());
    let (mut last, mut published) = (0, 0);
    let round = async move || {
        let index = consensus.applied().borrow().index;
        if published == index {
            return Ok(Next::WhenWoken);
        }
        if std::mem::replace(&mut last, index) == index {
            let began = Instant::now();
            let (index, digest) = consensus.state_digest().await?;
            gossip.publish_slowly(COPY, format!("{index} {digest}"))?;
            published = index;
            sleep(began.elapsed() * SHARE).await;
        }
        Ok(Next::After(STILL))
    };
    work.at_most_every(STILL).run(round).await;
}

pub(crate) fn read(text: &str) -> Option<StateDigest> {
    let (index, digest) = text.split_once(' ')?;
    Some(StateDigest { index: index.parse().ok()?, digest: digest.parse().ok()? })
}
