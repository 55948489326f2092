//! Caches the digest of the replicated state, because computing it reads every row, including years of events.
//!
//! The digest may be of an older index. It is computed again only after twenty times as long as the last computation
//! took, so that an open page uses at most a twentieth of a core.

use crate::problem::Failure;
use std::time::Duration;
use tokio::{sync::Mutex, time::Instant};
use waifud_api::cluster::StateDigest;
use waifud_consensus::Handle;

/// How long a digest is kept, as a multiple of its computation time.
const REST: u32 = 20;

/// The last digest, and how long it took to compute.
#[derive(Debug, Default)]
pub struct DigestCache(Mutex<Option<Computed>>);

#[derive(Debug, Clone, Copy)]
struct Computed {
    digest: StateDigest,
    at: Instant,
    cost: Duration,
}

impl DigestCache {
    /// The digest, from the cache or computed now.
    pub(crate) async fn get(&self, consensus: &Handle) -> Result<StateDigest, Failure> {
        // The lock is held while computing, because concurrent requests want the same digest.
        let mut last = self.0.lock().await;
        let began = Instant::now();
        if let Some(Computed { digest, at, cost }) = *last
            && (digest.index == consensus.applied().borrow().index || began < at + cost * REST)
        {
            return Ok(digest);
        }
        let (index, digest) = consensus.state_digest().await.map_err(Failure::Digest)?;
        let digest = StateDigest { index, digest };
        *last = Some(Computed { digest, at: Instant::now(), cost: began.elapsed() });
        Ok(digest)
    }
}
