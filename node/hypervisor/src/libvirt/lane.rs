//! A thread that owns one connection and runs one call at a time, because every libvirt call blocks. Callers submit
//! closures with a deadline through a bounded queue, and get their results.
//!
//! A call that misses its deadline cannot be interrupted. Its thread is abandoned: it may finish the call, but does
//! nothing after that. A new thread with a new connection takes its place.
//!
//! ```text
//!   call ──> room in the queue ──> thread: connect if needed ──> run ──> reply
//!     │                                        │
//!     └── deadline passed ──> given up <───────┘   queued calls fail at once, a new thread takes over
//! ```

use super::session::Session;
use crate::{Cause, Health, HypervisorError};
use parking_lot::Mutex;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use waifud_common::retry::backoff;

/// How many calls may wait for the thread. More would only wait longer: a start takes a third of a second.
const QUEUE: usize = 64;
/// How often an idle thread tries to connect, or checks the connection that carries events. Others wait for their next call.
const TEND: Duration = Duration::from_secs(1);
/// The delay between attempts to connect: initial and maximum.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// How many threads may hang at once. A libvirtd that hangs for days must not cost a new thread every half minute.
const STUCK: usize = 4;

pub(super) type Opener = Arc<dyn Fn() -> Result<Session, Cause> + Send + Sync>;
/// Called whenever the lane's health changes.
pub(super) type Report = Arc<dyn Fn(Health) + Send + Sync>;

type Work = Box<dyn FnOnce(&Worker, Result<&Session, Cause>) + Send>;

struct Job {
    work: Work,
    _room: OwnedSemaphorePermit,
}

/// The state that a thread and its callers share.
struct Worker {
    jobs: SyncSender<Job>,
    room: Arc<Semaphore>,
    given_up: CancellationToken,
    /// The libvirt call that the thread is in, and since when.
    busy: Mutex<Option<(Instant, &'static str)>>,
}

impl Worker {
    fn enter(&self, what: &'static str) {
        *self.busy.lock() = Some((Instant::now(), what));
    }

    fn leave(&self) {
        *self.busy.lock() = None;
    }

    fn stuck_for(&self, deadline: Duration) -> bool {
        self.busy.lock().is_some_and(|(since, _)| since.elapsed() >= deadline)
    }
}

/// A thread with a connection.
pub(super) struct Lane {
    name: &'static str,
    open: Opener,
    report: Report,
    worker: Mutex<Option<Arc<Worker>>>,
    stuck: Arc<AtomicUsize>,
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").field("name", &self.name).field("stuck", &self.stuck).finish_non_exhaustive()
    }
}

impl Lane {
    /// Starts the thread. It connects in the background.
    pub(super) fn start(name: &'static str, open: Opener, report: Report) -> Result<Self, HypervisorError> {
        let lane = Self { name, open, report, worker: Mutex::new(None), stuck: Arc::default() };
        lane.worker("connect", Duration::ZERO)?;
        Ok(lane)
    }

    /// Runs `f` on the thread. If the returned future is dropped before `f` starts, `f` does not run.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        what: &'static str,
        deadline: Duration,
        f: impl FnOnce(&Session) -> Result<T, HypervisorError> + Send + 'static,
    ) -> Result<T, HypervisorError> {
        let worker = self.worker(what, deadline)?;
        let hung = HypervisorError::Hung { what, after: deadline };
        tokio::select! {
            biased;
            result = self.submit(&worker, what, deadline, f) => result,
            () = worker.given_up.cancelled() => Err(hung),
        }
    }

    async fn submit<T: Send + 'static>(
        &self,
        worker: &Arc<Worker>,
        what: &'static str,
        deadline: Duration,
        f: impl FnOnce(&Session) -> Result<T, HypervisorError> + Send + 'static,
    ) -> Result<T, HypervisorError> {
        let ended = || HypervisorError::Unavailable(Cause::new("the connection's thread has ended"));
        let room = loop {
            match tokio::time::timeout(deadline, Arc::clone(&worker.room).acquire_owned()).await {
                Ok(room) => break room.map_err(|_| ended())?,
                Err(_) => self.give_up_if_stuck(worker, what, deadline)?,
            }
        };
        let (begun, mut has_begun) = oneshot::channel();
        let (reply, result) = oneshot::channel();
        let work: Work = Box::new(move |worker, session| {
            if reply.is_closed() {
                return;
            }
            // The caller may be gone by now; then both sends fail, which is fine.
            let _ = begun.send(());
            let done = session.map_err(HypervisorError::Unavailable).and_then(|session| {
                worker.enter(what);
                let done = f(session);
                worker.leave();
                done
            });
            let _ = reply.send(done);
        });
        // This cannot be full: there are as many permits as places in the queue.
        worker.jobs.try_send(Job { work, _room: room }).map_err(|_| ended())?;
        // The deadline applies to this call only, not to the calls before it. But a waiting caller has to check
        // whether the current call hangs, because the caller that submitted it may be gone.
        loop {
            match tokio::time::timeout(deadline, &mut has_begun).await {
                Ok(_) => break,
                Err(_) => self.give_up_if_stuck(worker, what, deadline)?,
            }
        }
        match tokio::time::timeout(deadline, result).await {
            Ok(result) => result.map_err(|_| ended())?,
            Err(_) => {
                self.give_up(worker, what);
                Err(HypervisorError::Hung { what, after: deadline })
            }
        }
    }

    fn give_up_if_stuck(&self, worker: &Worker, what: &'static str, deadline: Duration) -> Result<(), HypervisorError> {
        if worker.stuck_for(deadline) {
            self.give_up(worker, what);
            return Err(HypervisorError::Hung { what, after: deadline });
        }
        Ok(())
    }

    fn give_up(&self, worker: &Worker, what: &'static str) {
        if !worker.given_up.is_cancelled() {
            let what = worker.busy.lock().map_or(what, |(_, what)| what);
            tracing::warn!(lane = self.name, what, "libvirt does not respond; abandoning the connection");
            worker.given_up.cancel();
            (self.report)(Health::Hung { what });
            // Start a new thread at once, so that events flow again even without calls. If it fails, the next call
            // tries again and returns the error.
            let _ = self.worker(what, Duration::ZERO);
        }
    }

    /// The current thread, or a new one if there is none or it was abandoned.
    fn worker(&self, what: &'static str, after: Duration) -> Result<Arc<Worker>, HypervisorError> {
        let mut current = self.worker.lock();
        if let Some(worker) = current.as_ref().filter(|worker| !worker.given_up.is_cancelled()) {
            return Ok(Arc::clone(worker));
        }
        // The new thread also counts until it ends.
        if self.stuck.load(Ordering::Acquire) > STUCK {
            return Err(HypervisorError::Hung { what, after });
        }
        let (jobs, queue) = sync_channel(QUEUE);
        let worker = Arc::new(Worker {
            jobs,
            room: Arc::new(Semaphore::new(QUEUE)),
            given_up: CancellationToken::new(),
            busy: Mutex::new(None),
        });
        let thread = Thread {
            // A weak reference, so that the queue closes when the lane is dropped, and the thread then ends.
            worker: Arc::downgrade(&worker),
            given_up: worker.given_up.clone(),
            link: Link::new(Arc::clone(&self.open), Arc::clone(&self.report), worker.given_up.clone()),
            _counted: Counted::new(Arc::clone(&self.stuck)),
        };
        thread::Builder::new()
            .name(format!("libvirt-{}", self.name))
            .spawn(move || thread.run(&queue))
            .map_err(|e| HypervisorError::Unavailable(Cause::new(format!("no thread for libvirt: {e}"))))?;
        *current = Some(Arc::clone(&worker));
        Ok(worker)
    }
}

/// Counts the threads that have not ended.
struct Counted(Arc<AtomicUsize>);

impl Counted {
    fn new(count: Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(count)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

struct Thread {
    worker: std::sync::Weak<Worker>,
    given_up: CancellationToken,
    link: Link,
    _counted: Counted,
}

impl Thread {
    fn run(mut self, queue: &Receiver<Job>) {
        self.tend();
        loop {
            let may_sleep = self.link.session.as_ref().is_some_and(|session| !session.connection.listens());
            match queue.recv_timeout(if may_sleep { Duration::MAX } else { TEND }) {
                Ok(job) => {
                    let Some(worker) = self.worker.upgrade() else { return };
                    let session = self.link.session(&worker);
                    // The thread was abandoned while it connected: the caller got an error, so the call must not run.
                    if self.given_up.is_cancelled() {
                        return;
                    }
                    (job.work)(&worker, session);
                }
                Err(RecvTimeoutError::Timeout) => self.tend(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if self.given_up.is_cancelled() {
                return;
            }
        }
    }

    /// Connects if there is no connection, so that events flow even without calls.
    fn tend(&mut self) {
        if let Some(worker) = self.worker.upgrade() {
            // The link stores the error and reports it as health.
            let _ = self.link.session(&worker);
        }
    }
}

/// The connection, or the state of the attempts to open one.
struct Link {
    open: Opener,
    report: Report,
    given_up: CancellationToken,
    session: Option<Session>,
    /// The last error, the time of the next attempt, and the number of failures in a row.
    failed: Option<(Cause, Instant, u32)>,
}

impl Link {
    fn new(open: Opener, report: Report, given_up: CancellationToken) -> Self {
        Self { open, report, given_up, session: None, failed: None }
    }

    fn session(&mut self, worker: &Worker) -> Result<&Session, Cause> {
        // A lane that has slept may find a loss that is long over.
        if self.session.take_if(|session| !session.is_alive()).is_some_and(|lost| lost.connection.listens()) {
            self.report(Health::Down(Cause::new("the connection was lost")));
        }
        if self.session.is_none() {
            self.connect(worker)?;
        }
        self.session.as_ref().ok_or_else(|| Cause::new("there is no connection"))
    }

    fn connect(&mut self, worker: &Worker) -> Result<(), Cause> {
        let attempt = match &self.failed {
            Some((cause, next, _)) if Instant::now() < *next => return Err(cause.clone()),
            Some((_, _, failures)) => failures + 1,
            None => 1,
        };
        worker.enter("connect");
        let opened = (self.open)();
        worker.leave();
        match opened {
            Ok(session) => {
                self.session = Some(session);
                self.failed = None;
                self.report(Health::Up);
                Ok(())
            }
            Err(cause) => {
                self.failed =
                    Some((cause.clone(), Instant::now() + backoff(RECONNECT.0, RECONNECT.1, attempt), attempt));
                self.report(Health::Down(cause.clone()));
                Err(cause)
            }
        }
    }

    fn report(&self, health: Health) {
        if !self.given_up.is_cancelled() {
            (self.report)(health);
        }
    }
}
