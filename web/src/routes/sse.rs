//! The live event stream: events from the log, and observations.
//!
//! Events from the log have an id and are never missed. The stream reads them from the replica after a cursor, so a
//! slow reader only delays itself, and `Last-Event-ID` resumes the stream on any node. Observations have no id, and
//! those between two reads are merged into one. Heartbeats show that the connection works.
//!
//! ```text
//!   ┌─> log events after the cursor? ── yes ─> send, move the cursor ─┐
//!   │        │ no                                                     │
//!   │   new observations? ── yes ─> send the differences ──────────────┤
//!   │        │ no                                                     │
//!   └── wait for either, and send a heartbeat every 10 s <────────────┘
//! ```

use crate::{
    app::App,
    caller::Caller,
    view::{self, DocumentAccess, EventNames, token::rights_now},
};
use axum::response::sse::Event as Frame;
use futures::{Stream, stream};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use waifud_api::event::{
    EventId, Forgotten, Heartbeat, Observed as Seen, STREAM_EVENT, STREAM_FORGOTTEN, STREAM_HEARTBEAT, STREAM_OBSERVED,
};
use waifud_consensus::{
    Applied, Handle,
    state::{self, EventQuery, View},
};
use waifud_control::ports::{Clock, Observed};
use waifud_model::{
    event::EventPosition,
    ids::{NodeId, VmId},
    scope::Scope,
    token::Role,
};

/// The number of events read at once: at most a few hundred kilobytes.
const BATCH: u32 = 256;

pub(crate) const KEEP_ALIVE_TEXT: &str = "keep-alive";

const HEARTBEAT: Duration = Duration::from_secs(10);

/// If the observations of more VMs than this have changed, the reader is asked to read the whole list again.
const SEEN_MAX: usize = 200;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Begin {
    /// After an event that the reader has received from any node. This node may not have applied it yet. Then it
    /// waits, and sends nothing twice.
    Resume(EventPosition),
    /// After this place, which the reader does not know. It is sent first, so that the reader can resume even before
    /// the first event.
    At(EventPosition),
}

/// All events after `begin` that match the filter, until the reader disconnects or loses its permission.
pub(crate) fn feed(
    app: &App,
    reader: Caller,
    access: DocumentAccess,
    begin: Begin,
    filter: EventQuery,
) -> impl Stream<Item = Result<Frame, FeedError>> + use<> {
    let observed = app.observer.observed();
    let shown = observed.borrow().clone();
    let (cursor, ready) = match begin {
        Begin::Resume(position) => (position, VecDeque::new()),
        Begin::At(position) => (position, VecDeque::from([Frame::default().id(EventId::from(position).to_string())])),
    };
    let mut heartbeats = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let feed = Feed {
        reader,
        access,
        clock: app.clock.clone(),
        consensus: app.consensus.clone(),
        applied: app.consensus.applied(),
        observed,
        shown,
        filter: EventQuery { newest: false, limit: BATCH, ..filter },
        cursor,
        begun: false,
        heartbeats,
        ready,
    };
    stream::try_unfold(feed, Feed::next)
}

/// Why a stream ended. The reader can reconnect and resume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error("the state cannot be read")]
    Read(#[from] waifud_consensus::ReadError),
    #[error("the event could not be serialized")]
    Write(#[from] axum::Error),
}

struct Feed {
    reader: Caller,
    access: DocumentAccess,
    clock: Arc<dyn Clock>,
    consensus: Handle,
    applied: watch::Receiver<Applied>,
    observed: watch::Receiver<Arc<Observed>>,
    /// The observations that the reader has received.
    shown: Arc<Observed>,
    filter: EventQuery,
    /// Everything up to this place was sent or filtered out.
    cursor: EventPosition,
    /// True once it was checked whether the requested events are still kept.
    begun: bool,
    heartbeats: Interval,
    ready: VecDeque<Frame>,
}

impl Feed {
    async fn next(mut self) -> Result<Option<(Frame, Self)>, FeedError> {
        loop {
            if let Some(frame) = self.ready.pop_front() {
                return Ok(Some((frame, self)));
            }
            // The changes are marked as seen before reading, so that a change in the meantime wakes the loop again.
            self.applied.mark_unchanged();
            self.observed.mark_unchanged();
            if !self.take_events().await? {
                return Ok(None);
            }
            if self.ready.is_empty() {
                self.take_observations().await?;
            }
            if !self.ready.is_empty() {
                continue;
            }
            let changed = tokio::select! {
                changed = self.applied.changed() => changed,
                changed = self.observed.changed() => changed,
                _ = self.heartbeats.tick() => {
                    let heartbeat = Heartbeat { at: self.clock.now().into() };
                    // Heartbeats come before the comment that the stream has always sent while it is idle, so they
                    // contain it.
                    let frame = Frame::default().comment(KEEP_ALIVE_TEXT).event(STREAM_HEARTBEAT);
                    self.ready.push_back(frame.json_data(heartbeat)?);
                    Ok(())
                }
            };
            // The node is shutting down.
            if changed.is_err() {
                return Ok(None);
            }
        }
    }

    /// Reads events from the log. Returns false if the reader has lost its permission.
    async fn take_events(&mut self) -> Result<bool, FeedError> {
        let (reader, now, query) = (self.reader.clone(), self.clock.now(), self.filter.clone().after(self.cursor));
        let read = move |view: &View<'_>| {
            let covers = |now: Caller| now.role >= reader.role && now.scope.has(reader.scope.labels());
            if !rights_now(view, &reader, now)?.is_some_and(covers) {
                return Ok(None);
            }
            let edges = (view.newest_event()?, view.events_forgotten()?);
            Ok(Some((view.events(&query)?, edges, EventNames::read(view)?)))
        };
        let Some((events, (newest, forgotten), names)) = self.consensus.read(read).await? else { return Ok(false) };
        if !std::mem::replace(&mut self.begun, true)
            && let Some(edge) = forgotten.filter(|edge| self.cursor < *edge)
        {
            let forgotten = Forgotten { before: edge.into() };
            self.ready.push_back(Frame::default().event(STREAM_FORGOTTEN).json_data(forgotten)?);
        }
        let whole = events.len() < BATCH as usize;
        for event in events {
            self.cursor = event.position();
            let event = view::event(event, &names, self.access);
            self.ready.push_back(Frame::default().id(event.id.to_string()).event(STREAM_EVENT).json_data(event)?);
        }
        // The cursor skips events that were filtered out, so that neither this stream nor a resumed one reads them
        // again.
        if let Some(newest) = newest.filter(|newest| whole && self.cursor < *newest) {
            self.cursor = newest;
            self.ready.push_back(Frame::default().id(EventId::from(newest).to_string()));
        }
        Ok(true)
    }

    async fn take_observations(&mut self) -> Result<(), FeedError> {
        let now = self.observed.borrow().clone();
        let before = std::mem::replace(&mut self.shown, now.clone());
        let mut difference = difference(&before, &now);
        if self.reader.role == Role::User {
            difference.nodes.clear();
        }
        if difference.is_empty() {
            return Ok(());
        }
        let scope = self.filter.scope.clone();
        for seen in self.consensus.read(move |view| name(view, &scope, &difference, &now)).await? {
            self.ready.push_back(Frame::default().event(STREAM_OBSERVED).json_data(seen)?);
        }
        Ok(())
    }
}

/// The differences between two sets of observations.
#[derive(Debug, Default, PartialEq, Eq)]
struct Difference {
    nodes: BTreeSet<NodeId>,
    vms: BTreeSet<(NodeId, VmId)>,
}

impl Difference {
    fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.vms.is_empty()
    }
}

fn difference(before: &Observed, now: &Observed) -> Difference {
    let mut found = Difference::default();
    let ids: BTreeSet<NodeId> = before.nodes.keys().chain(now.nodes.keys()).copied().collect();
    for id in ids {
        let (was, is) = (before.nodes.get(&id), now.nodes.get(&id));
        if was.zip(is).is_some_and(|(was, is)| Arc::ptr_eq(was, is)) {
            continue;
        }
        if was.is_some_and(|seen| seen.alive) != is.is_some_and(|seen| seen.alive) {
            found.nodes.insert(id);
        }
        // A VM that is no longer reported was deleted or moved, which is an event in the log.
        let reports = is.into_iter().flat_map(|seen| &seen.vms);
        let news = reports.filter(|(vm, report)| was.and_then(|seen| seen.vms.get(vm)) != Some(report));
        found.vms.extend(news.map(|(vm, _)| (id, *vm)));
        let replicas = is.into_iter().flat_map(|seen| &seen.replicas);
        let news = replicas.filter(|(vm, at)| was.and_then(|seen| seen.replicas.get(vm)) != Some(at));
        found.vms.extend(news.map(|(vm, _)| (id, *vm)));
    }
    found
}

/// Adds names to the differences. Objects that are missing in the replica or outside the reader's scope are left out.
fn name(
    view: &View<'_>,
    scope: &Scope,
    difference: &Difference,
    now: &Observed,
) -> Result<Vec<Seen>, state::ReadError> {
    let mut seen = Vec::new();
    for id in &difference.nodes {
        if let Some(node) = view.node(*id)? {
            seen.push(Seen::Node { id: *id, name: node.name, alive: now.alive(*id).is_some() });
        }
    }
    if difference.vms.len() > SEEN_MAX {
        seen.push(Seen::Skipped);
        return Ok(seen);
    }
    for (node, id) in &difference.vms {
        if let Some(vm) =
            view.vm(*id)?.filter(|vm| (vm.node == *node || vm.has_replica_on(*node)) && scope.has(&vm.spec.labels))
        {
            let status = view::vm_status(&vm, now);
            seen.push(Seen::Vm { id: *id, name: vm.name, status: status.into() });
        }
    }
    Ok(seen)
}
