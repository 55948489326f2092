//! Which nodes are alive, and what they observe. Uses chitchat (Scuttlebutt reconciliation, phi-accrual failure
//! detection) over the [`Peers`] endpoint.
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
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The speed of gossip, and how quickly a silent node counts as dead.
///
/// Every `interval` a node exchanges digests with three others. Because every exchange has news of all nodes,
/// information is only some tenths of a second old in a cluster of any size. A node counts as dead when nothing was
/// heard from it for `phi` times the mean pause between its updates. The mean covers the last `window` pauses and
/// five assumed ones of length `prior`. With a small window, the assumed pauses act as a lower limit: even in a very
/// good network, a node that stalls for a second is not considered dead.
#[derive(Debug, Clone, PartialEq)]
pub struct GossipTiming {
    pub interval: Duration,
    /// The length of silence, in mean pauses, after which a node counts as dead.
    pub phi: f64,
    /// The number of pauses in the mean.
    pub window: usize,
    /// The pause that is assumed before any was measured.
    pub prior: Duration,
}

impl Default for GossipTiming {
    /// A node counts as dead after about a second and a half of silence. In a cluster of five nodes all others detect
    /// this within three seconds, with twenty nodes within four. With twenty nodes, each sends 60 kbit/s and uses 0.3
    /// % of a core for gossip (see `examples/pace.rs`).
    fn default() -> Self {
        Self { interval: Duration::from_millis(500), phi: 6.0, window: 10, prior: Duration::from_millis(400) }
    }
}

#[derive(Debug, Clone)]
pub struct GossipConfig {
    /// The file for this node's generation, which increases with every start.
    pub generation_file: PathBuf,
    pub timing: GossipTiming,
}

impl GossipConfig {
    pub fn new(generation_file: impl Into<PathBuf>) -> Self {
        Self { generation_file: generation_file.into(), timing: GossipTiming::default() }
    }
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
        self.published.set(key.into(), value.into())
    }

    /// Withdraws `key`. Returns at once; does nothing if the key is not published.
    pub fn withdraw(&self, key: &str) {
        self.published.remove(key);
    }

    /// Stops gossip. To the other nodes this node then appears dead.
    pub fn shutdown(&self) {
        self.stop.cancel();
    }
}

#[cfg(test)]
mod tests;
