//! Drives the work that repeats, and remembers the last result of each kind.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    error::Error,
    fmt::Debug,
    future::{pending, poll_fn},
    pin::Pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use waifud_common::{causes::chain, clock::Clock, retry::backoff};
use waifud_model::time::Timestamp;

pub type RoundError = Box<dyn Error + Send + Sync>;

const GRID: Duration = Duration::from_secs(2);

/// The driver. Clones share the results.
#[derive(Debug, Clone)]
pub struct Periodic {
    clock: Arc<dyn Clock>,
    log_failure: fn(&str, &str),
    last_rounds: Arc<Mutex<BTreeMap<&'static str, LastRound>>>,
    origin: Instant,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastRound {
    pub ended_at: Timestamp,
    /// Counted since the daemon started.
    pub number: u64,
    /// How many rounds in a row have failed.
    pub failures: u32,
    pub error: Option<String>,
}

/// When the next round begins, unless a wake-up comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Interval,
    After(Duration),
    /// There is nothing to do, so no timer runs.
    WhenWoken,
}

/// One kind of periodic work, before it runs.
#[derive(Debug)]
pub struct Work {
    driver: Periodic,
    name: &'static str,
    interval: Duration,
    first_retry: Duration,
    pace: Duration,
    signals: Vec<Box<dyn Signal>>,
}

impl Periodic {
    /// `log_failure` gets the name of the work and its error, unless the round before had the same error.
    pub fn new(clock: Arc<dyn Clock>, log_failure: fn(&str, &str)) -> Self {
        Self { clock, log_failure, last_rounds: Arc::default(), origin: Instant::now() }
    }

    /// `name` appears in the doctor's findings and in the metrics.
    pub fn work(&self, name: &'static str, interval: Duration) -> Work {
        Work { driver: self.clone(), name, interval, first_retry: interval, pace: Duration::ZERO, signals: Vec::new() }
    }

    pub fn last_rounds(&self) -> BTreeMap<&'static str, LastRound> {
        self.last_rounds.lock().clone()
    }

    /// A pause of about `interval` that ends at the nearest step of a common grid, so that rounds wake the process together.
    fn aligned(&self, interval: Duration) -> Duration {
        if interval < GRID {
            return interval;
        }
        let late = interval.saturating_add(GRID / 2);
        late - Duration::from_nanos((late.saturating_add(self.origin.elapsed()).as_nanos() % GRID.as_nanos()) as u64)
    }

    /// Returns the number of failures in a row.
    fn record(&self, name: &'static str, error: Option<String>) -> u32 {
        let mut all = self.last_rounds.lock();
        let last = all.entry(name).or_default();
        if let Some(error) = error.as_ref().filter(|_| error != last.error) {
            (self.log_failure)(name, error);
        }
        let failures = if error.is_some() { last.failures.saturating_add(1) } else { 0 };
        *last = LastRound { ended_at: self.clock.now(), number: last.number + 1, failures, error };
        failures
    }
}

impl Work {
    /// A change of this value starts a round. One that comes during a round starts another.
    #[must_use]
    pub fn woken_by<T: Debug + Send + Sync + 'static>(mut self, value: watch::Receiver<T>) -> Self {
        self.signals.push(Box::new(value));
        self
    }

    /// A wake-up starts a round no sooner than this after the previous one.
    #[must_use]
    pub fn at_most_every(self, pace: Duration) -> Self {
        Self { pace, ..self }
    }

    /// After a failure, the pause begins with this and doubles up to the interval.
    #[must_use]
    pub fn retry_after(self, first_retry: Duration) -> Self {
        Self { first_retry, ..self }
    }

    /// Runs the first round at once. Never returns.
    pub async fn run(mut self, mut round: impl AsyncFnMut() -> Result<Next, RoundError>) {
        loop {
            self.signals.iter_mut().for_each(|signal| signal.clear());
            let next = round().await.map_err(|error| chain(&*error));
            let failures = self.driver.record(self.name, next.clone().err());
            let pause = match next {
                Ok(Next::Interval) => self.driver.aligned(self.interval),
                Ok(Next::After(pause)) => pause,
                Ok(Next::WhenWoken) => {
                    self.woken().await;
                    continue;
                }
                // Wake-ups wait too: a failed round may cause one, as a refused command does.
                Err(_) => {
                    sleep(backoff(self.first_retry, self.interval, failures)).await;
                    continue;
                }
            };
            timeout(pause, self.woken()).await.unwrap_or_default();
        }
    }

    async fn woken(&mut self) {
        let earliest = Instant::now() + self.pace;
        let mut changes: Vec<_> = self.signals.iter_mut().map(|signal| signal.wait()).collect();
        poll_fn(|context| match changes.iter_mut().any(|change| change.as_mut().poll(context).is_ready()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
        sleep_until(earliest).await;
    }
}

/// A watched value of any type.
trait Signal: Debug + Send + Sync {
    fn clear(&mut self);
    fn wait(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl<T: Debug + Send + Sync> Signal for watch::Receiver<T> {
    fn clear(&mut self) {
        self.mark_unchanged();
    }

    fn wait(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            if self.changed().await.is_err() {
                pending().await
            }
        })
    }
}

#[cfg(test)]
mod tests;
