//! Which nodes are alive, and what they observe. Uses chitchat (Scuttlebutt reconciliation) over the [`Peers`]
//! endpoint. `pace.rs` chooses whom it contacts, and `liveness.rs` judges the heartbeats.
//!
//! ```text
//!   publish/withdraw ──> own observations ──┐
//!                                           v
//!   Peers ──(messages)──> transport ──> chitchat ──> watcher ──> Members, Observations
//!   PeerTable ──(accepted members)─────────┘
//! ```
//!
//! It sends what this node publishes, receives messages of members, and reports the results in two `watch` channels.
//! Nothing is stored or decided here. Other nodes' wall clocks are never compared: liveness depends only on how long
//! ago a node was heard from, by this node's own monotonic clock. Published values are restored whenever chitchat has
//! lost them. Nodes outside the peer table are ignored.

mod generation;
mod liveness;
mod observations;
mod outbox;
mod pace;
mod transport;
mod watcher;
mod wire;

pub use liveness::{Member, Members};
pub use observations::{KEY_MAX, KEYS_MAX, NodeObservations, Observations, PublishError, VALUE_MAX};

use crate::peers::Peers;
use observations::Published;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Clone)]
pub struct GossipConfig {
    /// The file for this node's generation, which increases with every start.
    pub generation_file: PathBuf,
    /// The length of a round.
    pub interval: Duration,
    /// Rounds are counted from this moment. Those that begin with one of Raft's heartbeats share its wake-ups.
    pub origin: Instant,
}

#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The generation could not be stored. Without an increasing one, peers would treat new messages as old.
    #[error("the gossip generation in {path} could not be kept", path = path.display())]
    Generation { path: PathBuf, source: io::Error },
    #[error("gossip could not start: {0}")]
    Spawn(String),
    #[error("gossip ended: {0}")]
    Ended(String),
}

/// Gossip of this node. Clones refer to the same one.
#[derive(Debug, Clone)]
pub struct Gossip {
    peers: Peers,
    dir: PathBuf,
    published: Arc<Published>,
    members: watch::Receiver<Arc<Members>>,
    observations: watch::Receiver<Arc<Observations>>,
    stop: CancellationToken,
}

impl Gossip {
    /// Starts gossip with the members in the table of `peers`. Runs until [`shutdown`](Self::shutdown). If chitchat
    /// ends or panics, it is restarted with a new generation.
    pub async fn start(peers: Peers, config: GossipConfig) -> Result<Self, GossipError> {
        // Done once here, so that a disk error is returned to the caller and not only logged.
        generation::next(config.generation_file.clone()).await?;
        let published = Arc::new(Published::default());
        let (members_out, members) = watch::channel(Arc::default());
        let (observations_out, observations) = watch::channel(Arc::default());
        let stop = CancellationToken::new();
        let dir = config.generation_file.parent().unwrap_or(Path::new(".")).to_owned();
        let outputs = watcher::Outputs { members: members_out, observations: observations_out };
        tokio::spawn(watcher::run(peers.clone(), config, published.clone(), outputs, stop.clone()));
        Ok(Self { peers, dir, published, members, observations, stop })
    }

    /// The directory with gossip's own file and the node's other membership data.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// All members, including this node and those never heard from, and whether they are alive.
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// The last known observations of every member, including this node and dead ones.
    pub fn observations(&self) -> watch::Receiver<Arc<Observations>> {
        self.observations.clone()
    }

    /// Publishes `value` under `key` until it is replaced or withdrawn. Returns at once. If the key or value is too long,
    /// or there are too many keys, the previous value stays.
    pub fn publish(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), PublishError> {
        self.published.set(key.into(), value.into()).map(|is_new| self.published.announce(is_new))
    }

    /// The same for a value that all nodes renew again and again. It does not wake a calm cluster, so it may take a minute to
    /// reach a hundred nodes.
    pub fn publish_slowly(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), PublishError> {
        self.published.set(key.into(), value.into()).map(drop)
    }

    /// Withdraws `key`. Returns at once; does nothing if the key is not published.
    pub fn withdraw(&self, key: &str) {
        self.published.announce(self.published.remove(key));
    }

    /// Stops gossip. To the other nodes this node then appears dead.
    pub fn shutdown(&self) {
        self.stop.cancel();
    }
}

#[cfg(test)]
mod tests;
