//! Wall clocks that can be wrong, each by its own offset. Timers use tokio's clock, which is the same for all nodes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use waifud_model::time::Timestamp;

/// The start of every simulation, a day in 2026.
const BEGAN: u64 = 1_780_000_000_000;

/// The time of the whole process, while it simulates the [product](super::product); otherwise zero.
static NOW: AtomicU64 = AtomicU64::new(0);

/// What the system's wall clock has to show, if not the real time.
pub fn simulated_time() -> Option<Timestamp> {
    Some(now()).filter(|now| now.0 != 0)
}

pub(crate) fn simulate() {
    NOW.store(BEGAN, Ordering::SeqCst);
}

pub(crate) fn advance(time: Duration) {
    NOW.store(now().plus(time).0, Ordering::SeqCst);
}

pub(crate) fn now() -> Timestamp {
    Timestamp(NOW.load(Ordering::SeqCst))
}

pub(crate) fn elapsed() -> Duration {
    now().since(Timestamp(BEGAN))
}

/// One host's wall clock.
#[derive(Debug, Clone)]
pub(crate) struct WallClock {
    began: Instant,
    /// The error in milliseconds.
    off: Arc<AtomicI64>,
}

impl WallClock {
    /// A correct clock.
    pub(crate) fn new(began: Instant) -> Self {
        Self { began, off: Arc::default() }
    }

    /// Sets the clock's error in milliseconds.
    pub(crate) fn set_off(&self, millis: i64) {
        self.off.store(millis, Ordering::Relaxed);
    }

    /// The clock's error in milliseconds.
    pub(crate) fn off(&self) -> i64 {
        self.off.load(Ordering::Relaxed)
    }

    /// The time that the clock shows.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(BEGAN.saturating_add_signed(self.off())).plus(self.began.elapsed())
    }
}

impl waifud_vms::reconcile::Clock for WallClock {
    fn now(&self) -> Timestamp {
        Self::now(self)
    }
}
