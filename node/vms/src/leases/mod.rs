//! The [leases](waifud_model::lease) of VMs that fail over to a replica by themselves.
//!
//! ```text
//!   owner (holder):      start a ticket ─► ask ─► renewed ─► note it, give its cards the ticket ─► Take ─► ask again …
//!                        it may not fail over, or no answer comes ─► give it back to either ─► remove the note and the ticket
//!   replica (promises):  renew only while a failover would be allowed ─► 30 s of silence ─► seize ─► FailOver ─► start
//! ```
//!
//! A takeover needs both the record's lease and the promise on the replica's node. So the owner may lift the fence as soon as either
//! is gone. A promise that was seized is never given back, because its command may still arrive: only the log decides then.
//!
//! The limit on the loss holds without a common clock, and after a power cut: the owner says until when its guest may answer, and
//! gets no renewal that reaches too far beyond the replica's point.

mod errands;
mod holder;
mod promises;

pub use holder::Held;

use crate::{jobs::note_dir::NoteDir, moves::Migrator};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use waifud_common::causes::chain;
use waifud_model::{ids::VmId, side_files, time::Timestamp};
use waifud_tasks::{Next, Periodic};

const RENEW_EVERY: Duration = Duration::from_secs(2);
/// How long a daemon that is stopped takes at most to end its leases.
const FAREWELL_WITHIN: Duration = Duration::from_secs(5);

/// What an owner asks of the replica's node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Ask {
    vm: VmId,
    epoch: u32,
    number: u64,
    /// The end of the writes that a failover would lose, by the owner's clock. None gives the lease back.
    until: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Renewed,
    /// It will never take over this lease or an earlier one. With the reason, if it has one of its own.
    Ended(u64, Option<String>),
    /// Only the log can end this lease.
    Contested(u64),
    /// Its state differs, or it could not store its answer.
    Unable(String),
}

#[derive(Debug)]
pub struct Leases {
    started: Instant,
    /// The daemon is being stopped.
    is_leaving: AtomicBool,
    held: NoteDir<Held>,
    holder: tokio::sync::Mutex<holder::Holder>,
    promised: NoteDir<promises::Promise>,
    /// Taken while a promise changes.
    promising: tokio::sync::Mutex<()>,
    given: Mutex<BTreeMap<VmId, promises::Given>>,
}

impl Leases {
    pub fn open(held: PathBuf, promised: PathBuf) -> io::Result<Self> {
        Ok(Self {
            started: Instant::now(),
            is_leaving: false.into(),
            held: NoteDir::open(held, &side_files::LEASE)?,
            holder: Default::default(),
            promised: NoteDir::open(promised, &side_files::PROMISE)?,
            promising: Default::default(),
            given: Mutex::default(),
        })
    }

    pub(crate) fn is_held(&self, vm: VmId) -> bool {
        self.held.of(vm).is_some()
    }

    fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }
}

impl Migrator {
    /// Runs until `stop`, and then ends the leases in which this node has a part.
    pub async fn maintain_leases(self: Arc<Self>, periodic: Periodic, stop: CancellationToken) {
        let applied = || self.jobs.consensus.applied();
        let this = Arc::clone(&self);
        let renew = periodic.work("leases", RENEW_EVERY).woken_by(applied()).at_most_every(RENEW_EVERY);
        let renew =
            renew.run(async move || Ok(if this.hold_leases().await? { Next::Interval } else { Next::WhenWoken }));
        let this = Arc::clone(&self);
        let tidy = periodic.work("promises", RENEW_EVERY).woken_by(applied()).at_most_every(RENEW_EVERY);
        let tidy = tidy.run(async move || Ok(this.tidy_promises().await.map(|()| Next::WhenWoken)?));
        stop.run_until_cancelled(async { tokio::join!(renew, tidy) }).await;

        let leases = &self.jobs.leases;
        leases.is_leaving.store(true, Ordering::SeqCst);
        let farewell = async {
            while self.hold_leases().await? || leases.has_running_promises() {
                sleep(RENEW_EVERY / 10).await;
            }
            crate::jobs::Result::Ok(())
        };
        if let Ok(Err(error)) = timeout(FAREWELL_WITHIN, farewell).await {
            tracing::warn!(error = chain(&error), "could not end the leases");
        }
        *leases.holder.lock().await = Default::default();
        for Held { name, .. } in leases.held.all().values() {
            tracing::warn!(
                "no node has taken the lease of {name} back, so it is cut off the network; see waifud end-lease"
            );
        }
    }
}
