//! What a running operation shares with its caller: progress, a rate limit and cancellation.

use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{BackupError, Result};

/// How often a waiting operation checks whether it was cancelled.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Watches and steers one operation at a time. Clones refer to the same operation.
#[derive(Debug, Clone, Default)]
pub struct Control {
    shared: Arc<Shared>,
    /// Flags that stop only a part of the operation; see [`Self::part`].
    parts: Vec<Arc<AtomicBool>>,
    deadline: Option<Instant>,
    is_patient: bool,
}

#[derive(Debug, Default)]
struct Shared {
    cancelled: AtomicBool,
    done: AtomicU64,
    total: AtomicU64,
    rate: Option<u64>,
    /// The time until which earlier reads have used up the rate.
    used_until: Mutex<Option<Instant>>,
    /// Whether the target answered the request that ended last.
    answered: AtomicBool,
    /// When the operation's lock on the repository expires, if it holds one.
    lock_expires: Mutex<Option<Instant>>,
}

impl Control {
    /// `rate` limits the bytes per second that are read from the disks or from the target. Zero means no limit.
    pub fn new(rate: Option<u64>) -> Self {
        Self {
            shared: Arc::new(Shared { rate: rate.filter(|rate| *rate > 0), ..Shared::default() }),
            ..Self::default()
        }
    }

    /// Makes the operation repeat a failed request for up to 15 minutes, so that it survives the restart of a NAS or a
    /// router. This begins once the target has answered, so a target that is down from the start still fails quickly.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// Makes the running operation, and every later one, end with [`BackupError::Cancelled`].
    pub fn cancel(&self) {
        self.shared.cancelled.store(true, Relaxed);
    }

    /// The bytes done and the bytes in total, without holes and what is skipped. Each operation starts again at zero; pruning reports none.
    pub fn progress(&self) -> (u64, u64) {
        (self.shared.done.load(Relaxed), self.shared.total.load(Relaxed))
    }

    /// For a step that must run even after a cancellation, but not for longer than `limit`.
    pub(crate) fn within(limit: Duration) -> Self {
        Self { deadline: Some(Instant::now() + limit), ..Self::default() }
    }

    /// A control that is also cancelled by the returned flag, which leaves `self` running.
    pub(crate) fn part(&self) -> (Self, Arc<AtomicBool>) {
        let stop = Arc::new(AtomicBool::new(false));
        let mut part = self.clone();
        part.parts.push(stop.clone());
        (part, stop)
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.shared.cancelled.load(Relaxed) || self.parts.iter().any(|stop| stop.load(Relaxed)) {
            return Err(BackupError::Cancelled);
        }
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(BackupError::Unreachable("the backup target did not answer in time".to_owned()));
        }
        Ok(())
    }

    pub(crate) fn set_answered(&self, answered: bool) {
        self.shared.answered.store(answered, Relaxed);
    }

    pub(crate) fn set_lock_expiry(&self, expires: Option<Instant>) {
        *self.shared.lock_expires.lock() = expires;
    }

    /// How much longer a failed request may be repeated, at most until `end`; none if only the short retries apply.
    pub(crate) fn patience_left(&self, end: Instant) -> Option<Duration> {
        // A write or a deletion that was begun under a lock must not arrive after others take that lock for stale.
        let end = self.shared.lock_expires.lock().map_or(end, |expires| expires.min(end));
        end.checked_duration_since(Instant::now()).filter(|_| self.is_patient && self.shared.answered.load(Relaxed))
    }

    pub(crate) fn begin(&self, total: u64) {
        self.shared.done.store(0, Relaxed);
        self.shared.total.store(total, Relaxed);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.shared.done.fetch_add(bytes, Relaxed);
    }

    /// Waits until the rate allows a read of `bytes`.
    pub(crate) fn throttle(&self, bytes: u64) -> Result<()> {
        let Some(rate) = self.shared.rate else { return self.check() };
        let now = Instant::now();
        let turn = {
            let mut used_until = self.shared.used_until.lock();
            let turn = used_until.map_or(now, |until| until.max(now));
            *used_until = Some(turn + Duration::from_secs_f64(bytes as f64 / rate as f64));
            turn
        };
        self.wait_until(turn)
    }

    pub(crate) fn wait_until(&self, end: Instant) -> Result<()> {
        loop {
            self.check()?;
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(TICK));
        }
    }
}
