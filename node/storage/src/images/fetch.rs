//! Gets an image from other nodes. In: a version and the nodes that say they have it; out: every missing byte, checked
//! against the version's BLAKE3 as it came. Several nodes are asked at once; each takes the next missing part when it is done
//! with the last, so that a fast one gives more. A node that fails is left, one that lies is left and named; the parts that
//! others gave stay, and so does what an earlier attempt brought.

use super::{
    pace::Pace,
    peers::ImagePeers,
    relay::{Arriving, RELAY_WITHIN},
    tree::GROUP_BYTES,
    wire::{self, Answer, Request},
};
use bao_tree::io::DecodeError;
use futures::future::join_all;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, VecDeque},
    fmt, io,
    ops::Range,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::timeout,
};
use waifud_model::{digest::Blake3, ids::NodeId};

/// Nodes that are asked at once: more would not make a disk faster, and would load the whole cluster for one VM.
const SOURCES: usize = 4;
/// The size of a part. A node passes a part on only when it has all of it, so parts are small.
pub(super) const PART: u64 = 512 << 10;
/// How many parts one holder is asked for at once, to hide the round trip.
const DIRECT: usize = 3;
/// How many parts are on their way at once. It is much more than [`DIRECT`], so that this node overtakes a slow one to
/// which it is referred, and less than the window of a connection, which consensus shares.
const WINDOW: usize = 24;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// For a connection to a node.
    pub open: Duration,
    pub part: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        // 4 MiB in 30 s are 1 Mbit/s: slower than any link that a cluster is built on.
        Self { open: Duration::from_secs(10), part: Duration::from_secs(30) }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PeerFault {
    #[error("the connection failed: {0}")]
    Connection(io::Error),
    #[error("it did not answer within {0:?}")]
    Silent(Duration),
    #[error("it no longer has the image")]
    NotHere,
    #[error("it cannot read the image from its disk")]
    Unreadable,
    /// It sent bytes that are not the image's.
    #[error("it sent bytes that do not match the image's digest")]
    Lied,
}

/// The nodes that were asked, and why each gave nothing more.
#[derive(Debug, Default)]
pub struct PeerFaults(pub Vec<(NodeId, PeerFault)>);

impl fmt::Display for PeerFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (node, fault)) in self.0.iter().enumerate() {
            write!(f, "{}node {node}: {fault}", if i == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("no reachable node has image {}", .0.short())]
    NoHolder(Blake3),
    #[error("image {} could not be fetched: {faults}", version.short())]
    Failed {
        version: Blake3,
        /// Who, and why.
        faults: PeerFaults,
    },
    #[error("image {} could not be stored", version.short())]
    Store { version: Blake3, source: io::Error },
}

/// The parts that are still to come.
#[derive(Debug)]
struct Work {
    missing: VecDeque<Range<u64>>,
    /// Parts that someone was asked for and has not given yet; they may come back to `missing`.
    asked: usize,
}

struct Fetch<'a> {
    version: Blake3,
    peers: &'a dyn ImagePeers,
    patience: Patience,
    pace: &'a Pace,
    image: Arc<Arriving>,
    /// Nodes that did not pass a part on.
    failed_relays: Mutex<BTreeSet<NodeId>>,
    work: watch::Sender<Work>,
    spare: Mutex<VecDeque<NodeId>>,
    faults: Mutex<PeerFaults>,
    /// Called with the length of each part that is verified and written. An error ends the fetch.
    arrived: &'a (dyn Fn(u64) -> io::Result<()> + Sync),
}

/// How asking one node for one part ended, if not well.
enum Fault {
    /// The node is at fault; another may do.
    Peer(PeerFault),
    Local(io::Error),
}

/// Fetches `missing` into `image`. Gives the nodes that failed on the way, although others made up for them.
pub(super) async fn fetch(
    version: Blake3,
    image: Arc<Arriving>,
    missing: Vec<Range<u64>>,
    peers: &dyn ImagePeers,
    patience: Patience,
    pace: &Pace,
    arrived: &(dyn Fn(u64) -> io::Result<()> + Sync),
) -> Result<PeerFaults, FetchError> {
    let missing: VecDeque<_> = missing.into_iter().flat_map(parts).collect();
    if missing.is_empty() {
        return Ok(PeerFaults::default());
    }
    let holders: VecDeque<_> = peers.holders(version).await.into();
    if holders.is_empty() {
        return Err(FetchError::NoHolder(version));
    }
    let sources = SOURCES.min(holders.len());
    let fetch = Fetch {
        version,
        peers,
        patience,
        pace,
        image,
        failed_relays: Mutex::default(),
        work: watch::Sender::new(Work { missing, asked: 0 }),
        spare: Mutex::new(holders),
        faults: Mutex::default(),
        arrived,
    };
    let ended = join_all((0..sources).map(|_| fetch.source())).await;
    ended.into_iter().collect::<io::Result<Vec<()>>>().map_err(|source| FetchError::Store { version, source })?;
    let faults = fetch.faults.into_inner();
    for (node, fault) in &faults.0 {
        tracing::warn!(%version, %node, %fault, "a node failed to give an image");
    }
    if fetch.work.borrow().missing.is_empty() { Ok(faults) } else { Err(FetchError::Failed { version, faults }) }
}

/// Cuts a range into parts that may be asked for; parts begin with a group, so that none travels twice.
fn parts(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let first = range.start / GROUP_BYTES * GROUP_BYTES;
    (first..range.end).step_by(PART as usize).map(move |start| start..(start + PART).min(range.end))
}

impl Fetch<'_> {
    /// Works through the nodes, one after the other, until nothing is missing or no node is left.
    async fn source(&self) -> io::Result<()> {
        while !self.done() {
            let Some(node) = self.spare.lock().pop_front() else { break };
            match self.node(node).await {
                Ok(()) => {}
                Err(Fault::Peer(fault)) => self.faults.lock().0.push((node, fault)),
                Err(Fault::Local(error)) => {
                    // Nobody can store anything, so the others need not go on.
                    self.work.send_modify(|work| work.missing.clear());
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    fn done(&self) -> bool {
        let work = self.work.borrow();
        work.missing.is_empty() && work.asked == 0
    }

    /// Asks one holder for parts until none is missing or it fails.
    async fn node(&self, node: NodeId) -> Result<(), Fault> {
        let direct = Semaphore::new(DIRECT);
        let lanes = join_all((0..WINDOW).map(|_| self.lane(node, &direct))).await;
        let faults = lanes.into_iter().filter_map(Result::err);
        faults.min_by_key(|fault| matches!(fault, Fault::Peer(_))).map_or(Ok(()), Err)
    }

    /// Gets one part after the other. A failure closes `direct`, which ends the holder's other lanes.
    async fn lane(&self, node: NodeId, direct: &Semaphore) -> Result<(), Fault> {
        while let Ok(turn) = direct.acquire().await
            && let Some(part) = self.take().await
        {
            if direct.is_closed() {
                self.give_back(part);
                break;
            }
            if let Err(fault) = self.part(node, part.clone(), turn).await {
                direct.close();
                self.give_back(part);
                return Err(fault);
            }
            self.work.send_modify(|work| work.asked -= 1);
        }
        Ok(())
    }

    /// The next part, waiting while others may still give theirs back. `None` when all is here.
    async fn take(&self) -> Option<Range<u64>> {
        let mut changes = self.work.subscribe();
        loop {
            let mut taken = None;
            self.work.send_if_modified(|work| {
                taken = if work.asked < WINDOW { work.missing.pop_front() } else { None };
                work.asked += usize::from(taken.is_some());
                taken.is_some()
            });
            if taken.is_some() || self.done() {
                return taken;
            }
            // The sender lives in `self`, so there is always a next change.
            changes.changed().await.ok()?;
        }
    }

    fn give_back(&self, part: Range<u64>) {
        self.work.send_modify(|work| {
            work.missing.push_front(part);
            work.asked -= 1;
        });
    }

    /// Gets a part from its holder, or from the node to which the holder refers.
    async fn part(&self, holder: NodeId, part: Range<u64>, turn: SemaphorePermit<'_>) -> Result<(), Fault> {
        self.pace.wait(part.end - part.start).await;
        let answer = self.ask(holder, &part, true).await?;
        let (Answer::Referral(relay), _) = answer else { return self.store(part, answer).await };
        if !self.failed_relays.lock().contains(&relay) {
            drop(turn);
            if let Ok(Ok(answer)) = timeout(RELAY_WITHIN, self.ask(relay, &part, false)).await {
                match self.store(part.clone(), answer).await {
                    Err(Fault::Peer(_)) => {}
                    stored => return stored,
                }
            }
            tracing::debug!(%relay, "a node did not pass on a part of an image; its holder is asked instead");
            self.failed_relays.lock().insert(relay);
        }
        self.store(part.clone(), self.ask(holder, &part, false).await?).await
    }

    async fn ask(&self, node: NodeId, part: &Range<u64>, accepts_referral: bool) -> Result<(Answer, Vec<u8>), Fault> {
        let request = Request { version: self.version, start: part.start, end: part.end };
        let (mut reader, mut writer) = within(self.patience.open, self.peers.open(node)).await?;
        within(self.patience.part, wire::ask(&mut reader, &mut writer, request, accepts_referral)).await
    }

    /// Verifies and writes the answer for a part.
    async fn store(&self, part: Range<u64>, (answer, bytes): (Answer, Vec<u8>)) -> Result<(), Fault> {
        match answer {
            Answer::Part(_) => {}
            Answer::Unreadable => return Err(Fault::Peer(PeerFault::Unreadable)),
            // Refused means that its image of this name has another length than ours should have.
            Answer::NotHere | Answer::Refused | Answer::Unverified(_) | Answer::Referral(_) => {
                return Err(Fault::Peer(PeerFault::NotHere));
            }
        }
        let len = part.end - part.start;
        let image = self.image.clone();
        match tokio::task::spawn_blocking(move || image.store(part, &bytes))
            .await
            .map_err(|e| Fault::Local(e.into()))?
        {
            Ok(()) => (self.arrived)(len).map_err(Fault::Local),
            Err(DecodeError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(Fault::Local(error)),
            Err(_) => Err(Fault::Peer(PeerFault::Lied)),
        }
    }
}

async fn within<T>(time: Duration, exchange: impl Future<Output = io::Result<T>>) -> Result<T, Fault> {
    let result = timeout(time, exchange).await.map_err(|_| Fault::Peer(PeerFault::Silent(time)))?;
    result.map_err(|error| Fault::Peer(PeerFault::Connection(error)))
}
