//! Lets nodes that copy an image at the same time pass its parts on to each other, so that its holder sends each part
//! once. The holder refers a node to the one that asked for the same part last, and that node sends the part as soon as
//! it has verified it. A referral is only a hint: every part is verified, and a node can always insist on the holder.

use super::{tree::Tree, wire::Request};
use bao_tree::io::DecodeError;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use waifud_model::{digest::Blake3, ids::NodeId};

/// How long a part may take through another node.
pub(super) const RELAY_WITHIN: Duration = Duration::from_secs(3);
/// A node that asked longer ago than this is not copying at the same time.
const RECENT: Duration = Duration::from_secs(10);
/// How many requests are remembered. Nodes that copy together are a few dozen parts apart.
const REMEMBERED: usize = 2048;

/// What this node knows of the copies that are running.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// The latest requests of other nodes, the newest first.
    asked: Mutex<VecDeque<(Request, NodeId, Instant)>>,
    arriving: Mutex<BTreeMap<Blake3, Weak<Arriving>>>,
}

impl Relays {
    /// Notes a request, and returns the node that should answer it instead of this one.
    pub(super) fn refer(&self, request: Request, from: NodeId) -> Option<NodeId> {
        let mut asked = self.asked.lock();
        let last = asked.iter().find(|(earlier, ..)| *earlier == request).copied();
        asked.push_front((request, from, Instant::now()));
        asked.truncate(REMEMBERED);
        last.filter(|(_, node, at)| *node != from && at.elapsed() < RECENT).map(|(_, node, _)| node)
    }

    /// Offers the parts of an image that this node is fetching, until the result is dropped.
    pub(super) fn offer(&self, version: Blake3, tree: Tree) -> Arc<Arriving> {
        let image = Arc::new(Arriving { tree: Mutex::new(tree), parts: watch::Sender::default() });
        let mut arriving = self.arriving.lock();
        arriving.retain(|_, image| image.strong_count() > 0);
        arriving.insert(version, Arc::downgrade(&image));
        image
    }

    pub(super) fn arriving(&self, version: Blake3) -> Option<Arc<Arriving>> {
        self.arriving.lock().get(&version)?.upgrade()
    }
}

#[derive(Debug)]
pub(super) struct Arriving {
    tree: Mutex<Tree>,
    /// The start and end of each part that has arrived.
    parts: watch::Sender<BTreeMap<u64, u64>>,
}

impl Arriving {
    /// Verifies and writes a part. This blocks.
    pub(super) fn store(&self, part: Range<u64>, encoded: &[u8]) -> Result<(), DecodeError> {
        self.tree.lock().decode(part.clone(), encoded)?;
        self.parts.send_modify(|parts| parts.extend([(part.start, part.end)]));
        Ok(())
    }

    /// A part with its proof; none if it does not arrive in time.
    pub(super) async fn part(self: Arc<Self>, part: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let mut parts = self.parts.subscribe();
        let arrival = parts.wait_for(|parts| parts.get(&part.start) == Some(&part.end));
        if timeout(RELAY_WITHIN, arrival).await.is_err() {
            return Ok(None);
        }
        tokio::task::spawn_blocking(move || self.tree.lock().encode(part)).await?.map(Some).map_err(io::Error::other)
    }
}
