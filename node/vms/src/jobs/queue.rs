//! The queue of one VM: the work that runs or waits, and the rule for what may start.
//!
//! Code that holds a [`Place`] may only wait for one that comes later in this order:
//!
//! ```text
//!   Upkeep, Backup ─► Round ─► Job ─► Pass, Change, Pin ─► Transfer
//! ```
//!
//! The one exception is a transfer, which waits for a `Change` at its end. It gives that up when it is interrupted, so
//! a pass or a change must interrupt a transfer before it waits for it. The mutexes are never held across a wait, and
//! their order is `Jobs::queues`, then a queue's state, then the registry of tasks.

use parking_lot::{Mutex, MutexGuard};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use waifud_model::{
    ids::{Generation, SnapshotId, VmId},
    name::PoolName,
};
use waifud_storage::volumes::Which;
use waifud_tasks::Task;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// One run of what needs no request.
    Upkeep,
    /// A backup reads a snapshot, whose files must stay as they are. Upkeep does not merge or move meanwhile.
    Backup,
    /// Snapshots are sent to the replica. Upkeep does not merge or move their files meanwhile either.
    Round,
    /// A request or upkeep works with the snapshots.
    Job,
    /// Reconcile looks at the VM, and acts.
    Pass,
    /// A job changes which files the disks are, or pauses the guest.
    Change,
    /// A restore protects its snapshot, which must not be half deleted.
    Pin,
    /// A merge or move copies data. Reconcile goes on meanwhile.
    Transfer,
}

impl Work {
    fn excludes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Change, Self::Pass | Self::Pin) | (Self::Pass | Self::Pin, Self::Change) => true,
            _ => self == other,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    ticket: u64,
    work: Work,
    has_started: bool,
}

/// Work that excludes each other starts in the order in which it came. A pin may go first, because the others may be
/// waiting for a pass that fetches an image.
fn may_start(entry: Entry, line: &[Entry]) -> bool {
    let is_ahead = |other: &Entry| other.has_started || (other.ticket < entry.ticket && entry.work != Work::Pin);
    !line.iter().any(|other| other.work.excludes(entry.work) && is_ahead(other))
}

#[derive(Debug, Clone)]
pub struct Problem {
    pub cause: String,
    /// False for a scheduled snapshot or a move.
    pub is_merge: bool,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    line: Vec<Entry>,
    /// The snapshot whose restore is being proposed: since when, and for which life of the VM.
    pub(crate) pinned: Option<(SnapshotId, Instant, u32)>,
    /// The disk that is being moved, and its new pool.
    pub(crate) moving: Option<(Which, PoolName)>,
    /// Stops the merge or move.
    pub(crate) interrupt: CancellationToken,
    /// How many [`Work::Change`] have started.
    changes: u64,
    /// The generation that reconcile has seen last; none if it has not seen the VM as a live one of this node.
    pub(crate) generation: Option<Generation>,
    pub(crate) needs_upkeep: bool,
    /// There is no upkeep before this time, unless the VM is changed.
    pub(crate) rests_until: Option<Instant>,
    pub(crate) problem: Option<Problem>,
}

impl State {
    /// Whether such work runs or waits.
    pub(crate) fn has(&self, work: Work) -> bool {
        self.line.iter().any(|entry| entry.work == work)
    }

    /// How long until upkeep may start; none if it is not needed. Only VMs that reconcile has seen count, because it
    /// knows when this node may act on its state.
    pub(crate) fn upkeep_in(&self, now: Instant, may_be_frozen: bool) -> Option<Duration> {
        let rest = match self.rests_until {
            Some(until) if !may_be_frozen => until - now,
            _ => Duration::ZERO,
        };
        (self.generation.is_some() && !self.has(Work::Upkeep) && (self.needs_upkeep || may_be_frozen)).then_some(rest)
    }

    fn try_start(&mut self, entry: Entry) -> bool {
        if !may_start(entry, &self.line) {
            return false;
        }
        self.line.iter_mut().for_each(|other| other.has_started |= other.ticket == entry.ticket);
        self.changes += u64::from(entry.work == Work::Change);
        true
    }
}

#[derive(Debug)]
pub struct Queue {
    state: Mutex<State>,
    /// Work has left the line.
    shortened: Notify,
    /// Wakes the upkeep of all VMs.
    due: watch::Sender<()>,
}

impl Queue {
    pub(crate) fn new(due: watch::Sender<()>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), shortened: Notify::new(), due })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn need_upkeep(&self) {
        self.state().needs_upkeep = true;
        self.due.send_replace(());
    }

    pub(crate) fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Stops a merge or move, which begins again later. Returns true if there was one.
    pub(crate) async fn interrupt(self: &Arc<Self>) -> bool {
        if !self.state().has(Work::Transfer) {
            return false;
        }
        self.state().interrupt.cancel();
        drop(self.start(Work::Transfer).await);
        true
    }

    /// Keeps passes and jobs away from the VM's files while the result exists.
    pub(crate) async fn exclusive(self: &Arc<Self>) -> Place {
        let place = self.start(Work::Change).await;
        self.need_upkeep();
        self.interrupt().await;
        place
    }

    /// Joins the line at once, and completes when the work may start.
    pub(crate) fn start(self: &Arc<Self>, work: Work) -> impl Future<Output = Place> + use<> {
        let mut state = self.state();
        let entry = Entry { ticket: state.line.last().map_or(0, |last| last.ticket + 1), work, has_started: false };
        state.line.push(entry);
        let queue = Arc::clone(self);
        let place = Place { queue: Arc::clone(self), entry };
        async move {
            loop {
                let shortened = queue.shortened.notified();
                if queue.state().try_start(entry) {
                    return place;
                }
                shortened.await;
            }
        }
    }
}

/// A place in the line, until it is dropped.
#[derive(Debug)]
pub struct Place {
    queue: Arc<Queue>,
    entry: Entry,
}

impl Drop for Place {
    fn drop(&mut self) {
        let Entry { ticket, work, .. } = self.entry;
        let mut state = self.queue.state();
        state.line.retain(|entry| entry.ticket != ticket);
        // Its snapshot has expired, and merges may have waited for it.
        if matches!(work, Work::Backup | Work::Round) {
            state.needs_upkeep = true;
            state.rests_until = None;
        }
        if matches!(work, Work::Backup | Work::Round | Work::Upkeep) {
            self.queue.due.send_replace(());
        }
        self.queue.shortened.notify_waiters();
    }
}

#[derive(Debug)]
pub struct Job {
    pub(crate) vm: VmId,
    pub(crate) queue: Arc<Queue>,
    pub(crate) task: Task,
}

impl Job {
    /// [`Queue::start`], unless the task is cancelled first.
    pub(crate) async fn start(&self, work: Work) -> super::Result<Place> {
        Ok(self.task.cancellable(self.queue.start(work)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::{Work::*, *};
    use futures::FutureExt as _;

    /// Whether `work` may start if it comes after the work that runs and the work that waits.
    fn starts(work: Work, running: &[Work], waiting: &[Work]) -> bool {
        let all = running.iter().chain(waiting).chain([&work]).enumerate();
        let line: Vec<_> =
            all.map(|(at, work)| Entry { ticket: at as u64, work: *work, has_started: at < running.len() }).collect();
        may_start(line[line.len() - 1], &line)
    }

    #[test]
    fn each_kind_of_work_runs_once_at_a_time() {
        for work in [Upkeep, Backup, Round, Job, Pass, Change, Pin, Transfer] {
            assert!(starts(work, &[], &[]) && !starts(work, &[work], &[]), "{work:?}");
        }
    }

    #[test]
    fn passes_and_changes_take_turns() {
        assert!(!starts(Pass, &[Change], &[]) && !starts(Change, &[Pass], &[]));
        assert!(!starts(Pass, &[], &[Change]) && !starts(Change, &[], &[Pass]));
    }

    #[test]
    fn copying_data_delays_neither_reconcile_nor_other_jobs() {
        assert!(starts(Pass, &[Upkeep, Job, Transfer, Backup], &[Job]));
        assert!(starts(Job, &[Backup], &[Backup]) && starts(Change, &[Backup, Job], &[]));
    }

    #[test]
    fn pin_waits_only_for_a_running_change() {
        assert!(starts(Pin, &[Job, Pass], &[Change]));
        assert!(!starts(Pin, &[Change], &[]) && !starts(Change, &[Pin], &[]));
    }

    #[test]
    fn work_that_gives_up_frees_its_place() {
        let queue = Queue::new(watch::Sender::default());
        let pass = queue.start(Pass).now_or_never().unwrap();
        let [mut first, mut second] = [Change, Pass].map(|work| Box::pin(queue.start(work)));
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(pass);
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert!(second.now_or_never().is_some() && queue.changes() == 0);
    }

    #[test]
    fn upkeep_waits_for_reconcile_and_for_its_rest() {
        let queue = Queue::new(watch::Sender::default());
        let now = Instant::now();
        let rest = Duration::from_secs(60);
        let upkeep_in = |may_be_frozen| queue.state().upkeep_in(now, may_be_frozen);
        queue.need_upkeep();
        assert_eq!(upkeep_in(true), None);
        queue.state().generation = Some(Generation::FIRST);
        queue.state().rests_until = Some(now + rest);
        assert_eq!([upkeep_in(false), upkeep_in(true)], [Some(rest), Some(Duration::ZERO)]);
        let upkeep = queue.start(Upkeep);
        drop(queue.start(Backup));
        assert_eq!(upkeep_in(true), None);
        drop(upkeep);
        assert_eq!(upkeep_in(false), Some(Duration::ZERO));
    }
}
