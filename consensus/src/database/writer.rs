//! The only connection that writes to a file, and its queue.

use super::{DatabaseError, Halted, readers::release_memory};
use crate::config::Storage;
use parking_lot::{Mutex, MutexGuard};
use rusqlite::{Connection, Transaction, TransactionBehavior};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};
use tokio::sync::oneshot;

/// The most jobs in one transaction. With more, the saving in fsyncs is negligible and the first job waits too long.
const GROUP: usize = 512;

type Work = Box<dyn FnOnce(&Transaction<'_>) -> Result<(), DatabaseError> + Send>;
type Done = Box<dyn FnOnce(Result<(), Arc<DatabaseError>>) + Send>;
type Exclusive = Box<dyn FnOnce(Result<&mut Connection, DatabaseError>) + Send>;

/// Counters since the start, for metrics and benchmarks.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commits: AtomicU64,
    /// Jobs they contained.
    pub(crate) jobs: AtomicU64,
}

/// Runs jobs on one connection, in order.
///
/// After the first failure all later jobs fail too, because a job may depend on those before it.
#[derive(Clone)]
pub(crate) struct Writer {
    execution: Execution,
    shared: Arc<Shared>,
}

#[derive(Clone)]
enum Execution {
    /// Unbounded, but the number of jobs is limited: openraft waits for appends before it accepts more than its
    /// channels hold.
    Thread(mpsc::Sender<Job>),
    Inline(Arc<Mutex<Option<Connection>>>),
}

enum Job {
    /// Can share a transaction with other jobs.
    Joined(Work, Done),
    /// Uses the connection alone.
    Exclusive(Exclusive),
    ReleaseMemory,
    Close(oneshot::Sender<()>),
}

struct Shared {
    name: &'static str,
    counters: Arc<Counters>,
    stopped: AtomicBool,
    halted: Halted,
    /// When the current transaction began. A disk that hangs reports no error.
    busy_since: Mutex<Option<Instant>>,
}

impl Writer {
    /// Takes the connection, and starts a thread if storage uses threads.
    pub(crate) fn start(
        name: &'static str,
        connection: Connection,
        storage: Storage,
        halted: Halted,
    ) -> Result<Self, DatabaseError> {
        let (counters, stopped, busy_since) = (Arc::default(), AtomicBool::new(false), Mutex::default());
        let shared = Arc::new(Shared { name, counters, stopped, halted, busy_since });
        let execution = match storage {
            Storage::Inline { .. } => Execution::Inline(Arc::new(Mutex::new(Some(connection)))),
            Storage::Threads => {
                let (sender, jobs) = mpsc::channel();
                let on_thread = shared.clone();
                std::thread::Builder::new()
                    .name(format!("waifud-{name}"))
                    .spawn(move || on_thread.run(connection, &jobs))
                    .map_err(DatabaseError::io("start the writer thread"))?;
                Execution::Thread(sender)
            }
        };
        Ok(Self { execution, shared })
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// How long the current transaction has been running; none if there is none.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        self.shared.busy_since().map(|since| since.elapsed())
    }

    /// Queues `work`. It may share a transaction with other jobs. `done` is called after the transaction was
    /// committed or has failed.
    pub(crate) fn submit(
        &self,
        work: impl FnOnce(&Transaction<'_>) -> Result<(), DatabaseError> + Send + 'static,
        done: impl FnOnce(Result<(), Arc<DatabaseError>>) + Send + 'static,
    ) {
        self.push(Job::Joined(Box::new(work), Box::new(done)));
    }

    /// Queues `work` as [`submit`](Self::submit) does and waits until it is committed. Also fails if an earlier job has
    /// failed.
    pub(crate) async fn write(
        &self,
        work: impl FnOnce(&Transaction<'_>) -> Result<(), DatabaseError> + Send + 'static,
    ) -> Result<(), Arc<DatabaseError>> {
        let (sender, receiver) = oneshot::channel();
        self.submit(work, move |result| {
            // The receiver is gone if the caller was cancelled. The write is still valid.
            let _ = sender.send(result);
        });
        receiver.await.unwrap_or_else(|_| Err(Arc::new(self.shared.gone())))
    }

    /// Lets `work` use the connection alone and waits for its result. An error stops the writer. Also fails if an earlier
    /// job has failed.
    pub(crate) async fn exclusive<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Connection) -> Result<T, DatabaseError> + Send + 'static,
    ) -> Result<T, Arc<DatabaseError>> {
        let (sender, receiver) = oneshot::channel();
        let shared = self.shared.clone();
        self.push(Job::Exclusive(Box::new(move |connection| {
            let result = connection.and_then(work).map_err(|error| {
                let error = Arc::new(error);
                shared.stop(&error);
                error
            });
            // The receiver is gone if the caller was cancelled. The work is still valid.
            let _ = sender.send(result);
        })));
        receiver.await.unwrap_or_else(|_| Err(Arc::new(self.shared.gone())))
    }

    pub(crate) fn release_memory(&self) {
        self.push(Job::ReleaseMemory);
    }

    /// Finishes the queued jobs, refuses further ones, and closes the file.
    pub(crate) async fn close(&self) {
        let (sender, receiver) = oneshot::channel();
        self.push(Job::Close(sender));
        // An error means that the thread has already ended.
        let _ = receiver.await;
    }

    fn push(&self, job: Job) {
        match &self.execution {
            Execution::Thread(sender) => {
                if let Err(mpsc::SendError(job)) = sender.send(job) {
                    self.shared.refuse(job);
                }
            }
            Execution::Inline(connection) => {
                let mut slot = connection.lock();
                match (job, slot.as_mut()) {
                    (Job::Close(done), _) => {
                        *slot = None;
                        let _ = done.send(());
                    }
                    (Job::Exclusive(work), Some(connection)) => self.shared.exclusive(connection, work),
                    (Job::Joined(work, done), Some(connection)) => {
                        let mut group = Group::new();
                        let result = self.shared.group(connection, work, done, &mut group, || None);
                        // Release the lock first, because the callbacks may submit more work.
                        drop(slot);
                        group.finish(result);
                    }
                    (Job::ReleaseMemory, Some(connection)) => release_memory(connection),
                    (job, None) => self.shared.refuse(job),
                }
            }
        }
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("name", &self.shared.name).finish_non_exhaustive()
    }
}

/// The callbacks of the jobs in one transaction.
struct Group(Vec<Done>);

impl Group {
    const fn new() -> Self {
        Self(Vec::new())
    }

    fn finish(self, result: Result<(), Arc<DatabaseError>>) {
        for done in self.0 {
            done(result.clone());
        }
    }
}

impl Shared {
    /// The thread's main loop: waits for a job, adds other queued jobs to the same transaction, commits, and calls
    /// back.
    fn run(&self, mut connection: Connection, jobs: &mpsc::Receiver<Job>) {
        let mut next = None;
        while let Some(job) = next.take().or_else(|| jobs.recv().ok()) {
            match job {
                Job::Close(done) => {
                    drop(connection);
                    let _ = done.send(());
                    return;
                }
                Job::ReleaseMemory => release_memory(&connection),
                Job::Exclusive(work) => self.exclusive(&mut connection, work),
                Job::Joined(work, done) => {
                    let mut group = Group::new();
                    let result = self.group(&mut connection, work, done, &mut group, || match jobs.try_recv() {
                        Ok(Job::Joined(work, done)) => Some((work, done)),
                        Ok(other) => {
                            next = Some(other);
                            None
                        }
                        Err(_) => None,
                    });
                    group.finish(result);
                }
            }
        }
    }

    fn busy_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.busy_since.lock()
    }

    fn exclusive(&self, connection: &mut Connection, work: Exclusive) {
        *self.busy_since() = Some(Instant::now());
        work(self.check().map(|()| connection));
        *self.busy_since() = None;
        self.counters.jobs.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs this job and as many queued ones as possible in one transaction. The caller runs the callbacks.
    fn group(
        &self,
        connection: &mut Connection,
        work: Work,
        done: Done,
        group: &mut Group,
        mut more: impl FnMut() -> Option<(Work, Done)>,
    ) -> Result<(), Arc<DatabaseError>> {
        group.0.push(done);
        *self.busy_since() = Some(Instant::now());
        let result = self.check().and_then(|()| {
            let transaction = connection
                .transaction_with_behavior(TransactionBehavior::Immediate)
                .map_err(DatabaseError::sqlite("begin a transaction"))?;
            work(&transaction)?;
            while group.0.len() < GROUP
                && let Some((work, done)) = more()
            {
                group.0.push(done);
                work(&transaction)?;
            }
            transaction.commit().map_err(DatabaseError::sqlite("commit a transaction"))
        });
        *self.busy_since() = None;
        self.counters.commits.fetch_add(1, Ordering::Relaxed);
        self.counters.jobs.fetch_add(group.0.len() as u64, Ordering::Relaxed);
        result.map_err(|error| {
            self.stop(&error);
            Arc::new(error)
        })
    }

    fn stop(&self, error: &DatabaseError) {
        self.stopped.store(true, Ordering::Release);
        // A refused job is a consequence of the failure, never its reason.
        if !matches!(error, DatabaseError::Stopped { .. }) {
            self.halted.set(error);
        }
    }

    fn check(&self) -> Result<(), DatabaseError> {
        if self.stopped.load(Ordering::Acquire) { Err(self.gone()) } else { Ok(()) }
    }

    fn gone(&self) -> DatabaseError {
        let why = self.halted.get().unwrap_or("it is closed").to_owned();
        DatabaseError::Stopped { name: self.name, why }
    }

    fn refuse(&self, job: Job) {
        match job {
            Job::Joined(_, done) => done(Err(Arc::new(self.gone()))),
            Job::Exclusive(work) => work(Err(self.gone())),
            Job::ReleaseMemory => {}
            Job::Close(done) => {
                let _ = done.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests;
