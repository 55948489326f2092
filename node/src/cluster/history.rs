//! Publishes which history this node's copy of the state belongs to. If the cluster has split into two histories, also publishes which VMs
//! were changed here since, so that a person can decide which side to keep.
//!
//! In: Raft's term, the index at which a takeover began (see [`recover`](super::recover)), other nodes' values. Out: gossip keys.

use super::membership::has_diverged;
use std::{
    cmp::Reverse,
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use waifud_consensus::{
    Handle, ReadError,
    recover::{epoch, takeovers},
    state::{BySubject, EventQuery},
};
use waifud_gossip::membership::{Gossip, NodeObservations};
use waifud_model::event::{EventPosition, Subject, SubjectKind};
use waifud_tasks::{Next, Periodic};

/// The gossip key for the history of a node's copy of the state, and its value without a copy.
pub(crate) const EPOCH: &str = "node/epoch";
pub(crate) const NO_EPOCH: &str = "none";
/// The gossip key for the index at which a node took over.
const BEGAN: &str = "node/began";
/// The gossip key for the names of the VMs that were changed since the histories split.
pub(crate) const CHANGED: &str = "node/changed";

/// How often at most to compare other nodes' histories with this node's.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of events to search.
const EVENTS_MAX: u32 = 10_000;
/// Maximum number of VM names to publish: gossip has little capacity.
const NAMES_MAX: usize = 8;

/// Stores the index at which the history of the copy in `dir` began.
pub(crate) fn note_began(dir: &Path, index: u64) -> io::Result<()> {
    fs::write(dir.join("began"), index.to_string())
}

/// Never returns.
pub(crate) async fn publish(consensus: Handle, gossip: Gossip, dir: PathBuf, periodic: Periodic) {
    // Only a node that took over has this file.
    let began: Option<u64> = fs::read_to_string(dir.join("began")).ok().and_then(|text| text.trim().parse().ok());
    let mut published = String::new();
    let mut published_changes = None;
    let work = periodic.work("history report", CHECK_INTERVAL).at_most_every(CHECK_INTERVAL);
    let work = work.woken_by(consensus.status()).woken_by(consensus.applied()).woken_by(gossip.observations());
    let round = async move || {
        let status = consensus.status().borrow().clone();
        let history = consensus.history();
        gossip.peers().note_history(history.filter(|_| status.is_led && status.applied > 0).unwrap_or(0));
        let now = history.map_or_else(|| NO_EPOCH.to_owned(), |history| history.to_string());
        if published != now {
            if let Some(began) = began {
                gossip.publish(BEGAN, began.to_string())?;
            }
            gossip.publish(EPOCH, now.clone())?;
            published = now;
        }
        let applied = consensus.applied().borrow().index;
        if let Some(since) =
            diverged_since(&gossip, status.term, began).filter(|since| published_changes != Some((*since, applied)))
        {
            gossip.publish(CHANGED, changed_since(&consensus, since).await?)?;
            published_changes = Some((since, applied));
        }
        Ok(Next::WhenWoken)
    };
    work.run(round).await;
}

/// The index from which the histories differ. None while all nodes share one history.
fn diverged_since(gossip: &Gossip, term: u64, own: Option<u64>) -> Option<u64> {
    let observations = gossip.observations();
    let observations = observations.borrow();
    observations.values().any(|seen| has_diverged(seen, term)).then_some(())?;
    let of = |seen: &Arc<NodeObservations>| Some((seen.get(EPOCH)?.parse().ok()?, seen.get(BEGAN)?.parse().ok()?));
    let all = observations.values().filter_map(of).chain(own.map(|began| (epoch(term), began)));
    // Earlier takeovers belong to both histories.
    all.min_by_key(|(history, began)| (Reverse(takeovers(*history)), *began)).map(|(_, began)| began)
}

/// The names of the VMs changed since this index, as text.
async fn changed_since(consensus: &Handle, since: u64) -> Result<String, ReadError> {
    let query = EventQuery {
        subject: Some(BySubject::Kind(SubjectKind::Vm)),
        ..EventQuery::last(EVENTS_MAX).after(EventPosition::after_index(since.saturating_sub(1)))
    };
    let events = consensus.read(move |view| view.events(&query)).await?;
    let names: BTreeSet<_> = events
        .into_iter()
        .filter_map(|event| match event.subject {
            Subject::Vm(_, name) => Some(name.to_string()),
            _ => None,
        })
        .collect();
    let more = names.len().saturating_sub(NAMES_MAX);
    let mut named: Vec<_> = names.into_iter().take(NAMES_MAX).collect();
    if more > 0 {
        named.push(format!("{more} more"));
    }
    Ok(named.join(", "))
}
