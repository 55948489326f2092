//! Refuses the second of two machines with the same identity, after a disk was cloned or restored while the old
//! machine still runs.
//!
//! Each run of a daemon has its own id. If another id connects from another address while the first connection still
//! answers, there is a second machine. A restart is not mistaken for one, because the old process no longer answers
//! and its id never returns.

use super::{admission::Refusal, link::canonical, protocol::Protocol};
use crate::identity::RunId;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::time::timeout;
use waifud_model::ids::NodeId;

/// How long the first machine may take to answer. The second one waits for this, so it is shorter than the time limit
/// for a dial.
const ANSWER: Duration = Duration::from_millis(500);
/// Number of former ids to remember for each node.
const FORMER_MAX: usize = 16;

/// Connections by the ids of the daemon runs that opened them.
#[derive(Default)]
pub(super) struct DaemonRuns(Mutex<BTreeMap<NodeId, KnownRuns>>);

#[derive(Default)]
struct KnownRuns {
    current: Option<(RunId, Vec<quinn::Connection>)>,
    former: Vec<RunId>,
}

/// How to treat a connecting run of a daemon.
enum Verdict {
    Enter,
    /// This connection belongs to another run, at another address. Check whether it still answers.
    Ask(quinn::Connection),
    /// The connecting run was already replaced by the run of this connection and has come back. So both machines are
    /// running.
    Second(quinn::Connection),
}

impl DaemonRuns {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, KnownRuns>> {
        self.0.lock()
    }

    /// Records that the run `run_id` of `node` has opened `connection`. Fails if another machine with the same identity is
    /// connected.
    pub(super) async fn record(
        &self,
        node: NodeId,
        run_id: Option<RunId>,
        connection: &quinn::Connection,
    ) -> Result<(), Refusal> {
        let Some(run_id) = run_id else { return Ok(()) };
        loop {
            let (first, is_second) = match self.judge(node, run_id, connection) {
                Verdict::Enter => return Ok(()),
                Verdict::Ask(first) => (first, false),
                Verdict::Second(first) => (first, true),
            };
            match timeout(ANSWER, warn(&first, canonical(connection.remote_address()))).await {
                Ok(true) => return Err(Refusal::Duplicate(canonical(first.remote_address()))),
                // The old connection has ended, so the check is repeated.
                Ok(false) => {}
                Err(_) if is_second => return Err(Refusal::Duplicate(canonical(first.remote_address()))),
                Err(_) => return Err(Refusal::Unsettled),
            }
        }
    }

    fn judge(&self, node: NodeId, run_id: RunId, connection: &quinn::Connection) -> Verdict {
        let mut runs = self.lock();
        let KnownRuns { current, former } = runs.entry(node).or_default();
        if let Some((known, connections)) = current {
            connections.retain(|connection| connection.close_reason().is_none());
            if *known == run_id {
                connections.push(connection.clone());
                return Verdict::Enter;
            }
            if let Some(first) = connections.last() {
                if former.contains(&run_id) {
                    return Verdict::Second(first.clone());
                }
                // Two machines cannot have the same address and port, so this is the same machine after a restart.
                if address(first) != address(connection) {
                    return Verdict::Ask(first.clone());
                }
            }
            former.retain(|former| *former != run_id);
            former.push(*known);
            if former.len() > FORMER_MAX {
                former.remove(0);
            }
        }
        *current = Some((run_id, vec![connection.clone()]));
        Verdict::Enter
    }
}

/// Only address and port, because the other fields of an IPv6 address may differ between connections.
fn address(connection: &quinn::Connection) -> (IpAddr, u16) {
    let addr = canonical(connection.remote_address());
    (addr.ip(), addr.port())
}

/// Tells the machine at the other end of `first` that another one with its identity has connected from `addr`.
/// Returns true if it has received the message, false if the connection has ended.
async fn warn(first: &quinn::Connection, addr: SocketAddr) -> bool {
    let Ok(mut stream) = first.open_uni().await else { return false };
    let message = [&[Protocol::Duplicate as u8], addr.to_string().as_bytes()].concat();
    // Both fail if the connection has ended, which the last line detects too.
    let _ = stream.write_all(&message).await;
    let _ = stream.finish();
    stream.stopped().await.is_ok()
}
