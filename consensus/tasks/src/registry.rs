//! The tasks of this node: those that run, and those that ended in the last day.

use crate::{End, Kind, Object, Outcome, Record};
use parking_lot::Mutex;
use std::{collections::BTreeMap, error::Error, sync::Arc, time::Duration};
use tokio::sync::watch;
use waifud_common::{causes::chain, clock::Clock};
use waifud_model::{change::VmChange, command::Actor, ids::TaskId, size::ByteSize, template::Progress};

const KEPT_FOR: Duration = Duration::from_hours(24);
/// All records are written at each change, and sent for each list.
const FINISHED_MAX: usize = 500;
const LOG_MAX: usize = 10;

/// The registry. Clones share it.
#[derive(Debug, Clone)]
pub struct Tasks {
    clock: Arc<dyn Clock>,
    random: fn() -> u64,
    lists: Arc<Mutex<Lists>>,
    changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Lists {
    running: BTreeMap<TaskId, Running>,
    /// In the order in which they ended.
    finished: Vec<Record>,
}

#[derive(Debug)]
struct Running {
    record: Record,
    cancelled: watch::Sender<bool>,
    undo: Option<VmChange>,
}

/// The handle of the code that does a task. If the last clone is dropped before [`Task::end`], the task was interrupted.
#[derive(Debug, Clone)]
pub struct Task(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    tasks: Tasks,
    id: TaskId,
    cancelled: watch::Sender<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cancelled;

impl Tasks {
    /// Takes the [`records`](Self::records) of the previous daemon. Those without an end were interrupted.
    pub fn new(clock: Arc<dyn Clock>, random: fn() -> u64, earlier: Vec<Record>) -> Self {
        let tasks = Self { clock, random, lists: Arc::default(), changes: watch::Sender::default() };
        for mut record in earlier {
            if record.end.is_none() {
                let at = tasks.clock.now();
                record.log.push((at, "waifud stopped before it recorded a result".to_owned()));
                record.end = Some(End { at, outcome: Outcome::Interrupted });
            }
            tasks.lists.lock().finished.push(record);
        }
        tasks
    }

    pub fn begin(&self, kind: Kind, object: Object, detail: impl Into<String>, by: Option<Actor>) -> Task {
        self.begin_with_id(TaskId::from_random((self.random)()), kind, object, detail.into(), by)
    }

    pub fn begin_with_id(&self, id: TaskId, kind: Kind, object: Object, detail: String, by: Option<Actor>) -> Task {
        let started_at = self.clock.now();
        let record = Record {
            id,
            kind,
            object,
            detail,
            by,
            started_at,
            progress: None,
            log: Vec::new(),
            end: None,
            paused_ms: None,
        };
        let cancelled = watch::Sender::new(false);
        self.lists.lock().running.insert(id, Running { record, cancelled: cancelled.clone(), undo: None });
        self.changes.send_replace(());
        Task(Arc::new(Handle { tasks: self.clone(), id, cancelled }))
    }

    /// The finished tasks, then the running ones.
    pub fn records(&self) -> Vec<Record> {
        let mut lists = self.lists.lock();
        self.expire(&mut lists.finished);
        lists.finished.iter().chain(lists.running.values().map(|task| &task.record)).cloned().collect()
    }

    /// Changes when a task begins, logs or ends, but not with its progress.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub fn is_running(&self, matches: impl Fn(&Record) -> bool) -> bool {
        self.lists.lock().running.values().any(|task| matches(&task.record))
    }

    /// Asks the matching tasks to end at their next safe point.
    pub fn cancel(&self, matches: impl Fn(&Record) -> bool) {
        for task in self.lists.lock().running.values().filter(|task| matches(&task.record)) {
            task.cancelled.send_replace(true);
        }
    }

    /// See [`Task::set_undo`].
    pub fn undo(&self, id: TaskId) -> Option<(Object, VmChange)> {
        self.lists.lock().running.get(&id).and_then(|task| Some((task.record.object.clone(), task.undo.clone()?)))
    }

    fn end(&self, id: TaskId, outcome: Outcome) {
        let mut lists = self.lists.lock();
        let Some(Running { record, .. }) = lists.running.remove(&id) else { return };
        lists.finished.push(Record { end: Some(End { at: self.clock.now(), outcome }), ..record });
        self.expire(&mut lists.finished);
        self.changes.send_replace(());
    }

    fn expire(&self, finished: &mut Vec<Record>) {
        let now = self.clock.now();
        finished.retain(|record| record.end.as_ref().is_some_and(|end| now.since(end.at) < KEPT_FOR));
        // Schedules finish many tasks, which must not push out a failure or the result that a user waits for.
        let is_routine = |record: &Record| {
            record.by.is_none() && record.end.as_ref().is_some_and(|end| end.outcome == Outcome::Done)
        };
        while finished.len() > FINISHED_MAX {
            let older = &finished[..FINISHED_MAX];
            finished.remove(older.iter().position(is_routine).unwrap_or(0));
        }
    }
}

impl Task {
    pub fn progress(&self, done: ByteSize, total: Option<ByteSize>) {
        self.update(|task| task.record.progress = Some(Progress { done, total }));
    }

    /// Adds a line for users, unless it repeats the last one. Only the last few lines are kept.
    pub fn log(&self, line: impl Into<String>) {
        let line = line.into();
        self.update(|Running { record: Record { log, .. }, .. }| {
            if log.last().is_none_or(|(_, last)| *last != line) {
                log.push((self.0.tasks.clock.now(), line));
                log.drain(..log.len().saturating_sub(LOG_MAX));
                self.0.tasks.changes.send_replace(());
            }
        });
    }

    pub fn set_paused_ms(&self, millis: u64) {
        self.update(|task| task.record.paused_ms = Some(millis));
    }

    /// For a task that its VM's record asks for. It would begin again, so users cancel it with this change.
    pub fn set_undo(&self, undo: VmChange) {
        self.update(|task| task.undo = Some(undo));
    }

    pub fn cancel(&self) {
        self.0.cancelled.send_replace(true);
    }

    pub fn is_cancelled(&self) -> bool {
        *self.0.cancelled.borrow()
    }

    /// Waits for a part of the task that may be dropped at any point.
    pub async fn cancellable<T>(&self, work: impl Future<Output = T>) -> Result<T, Cancelled> {
        let mut cancelled = self.0.cancelled.subscribe();
        tokio::select! {
            biased;
            _ = cancelled.wait_for(|is_cancelled| *is_cancelled) => Err(Cancelled),
            done = work => Ok(done),
        }
    }

    /// Records the result. An error after a cancellation counts as that cancellation.
    pub fn end(&self, error: Option<String>) {
        let outcome = match error {
            None => Outcome::Done,
            Some(_) if self.is_cancelled() => Outcome::Cancelled,
            Some(error) => Outcome::Failed(error),
        };
        self.0.tasks.end(self.0.id, outcome);
    }

    /// Ends it without a record, for work that repeats too often for the list and reports its failures otherwise.
    pub fn forget(&self) {
        self.0.tasks.lists.lock().running.remove(&self.0.id);
        self.0.tasks.changes.send_replace(());
    }

    /// [`Self::end`] with the result of the work, which it returns.
    pub fn finish<T, E: Error>(&self, result: Result<T, E>) -> Result<T, E> {
        self.end(result.as_ref().err().map(|error| chain(error)));
        result
    }

    fn update(&self, change: impl FnOnce(&mut Running)) {
        if let Some(task) = self.0.tasks.lists.lock().running.get_mut(&self.0.id) {
            change(task);
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let outcome = if *self.cancelled.borrow() { Outcome::Cancelled } else { Outcome::Interrupted };
        self.tasks.end(self.id, outcome);
    }
}

#[cfg(test)]
mod tests;
