//! Waiting for a condition with a deadline. Tests never sleep for a fixed time; they poll a condition and report what was missing.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The time until the next poll of a wait. It grows with the wait, because polls take CPU time from what is awaited.
pub(crate) fn pause(began: Instant) -> Duration {
    (began.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(300))
}

/// Calls `ask` until it returns a value, and returns that value. After `limit`, it fails with a message that contains `what`.
pub fn eventually<T>(what: &str, limit: Duration, ask: impl FnMut() -> Option<T>) -> Result<T> {
    poll(what, limit, pause, ask)
}

/// As [`eventually`], with polls that are frequent enough to measure the time.
pub fn promptly<T>(what: &str, limit: Duration, ask: impl FnMut() -> Option<T>) -> Result<T> {
    poll(what, limit, |_| Duration::from_millis(10), ask)
}

fn poll<T>(
    what: &str,
    limit: Duration,
    pause: fn(Instant) -> Duration,
    mut ask: impl FnMut() -> Option<T>,
) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return Ok(answer);
        }
        if began.elapsed() >= limit {
            bail!("timed out after {limit:?} waiting for {what}");
        }
        std::thread::sleep(pause(began));
    }
}
