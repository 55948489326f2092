//! Limits how often each of many callers may do something.
//!
//! This is the generic cell rate algorithm (ITU-T I.371). For each caller it stores one point in time, which every
//! request moves forward by its share of a second, and which may not run too far ahead of the clock. The current time
//! is an argument.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::Hash,
    time::{Duration, Instant},
};

/// The maximum number of remembered callers; they take a few hundred kilobytes. A caller that was idle for long enough
/// is equivalent to a new one, and is forgotten when space is needed.
const CALLERS_MAX: usize = 4_096;

/// How many requests one caller may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The long-term number of requests per second; at least one.
    pub per_second: u32,
    /// The number of requests at once after a pause; at least one.
    pub burst: u32,
}

/// Limits each caller to the same rate. `K` identifies a caller.
#[derive(Debug)]
pub struct Limiter<K> {
    /// The time that one request uses up.
    each: Duration,
    /// The time that a whole burst uses up.
    burst: Duration,
    /// For each caller, the time until which its requests have used up its rate.
    used_until: Mutex<HashMap<K, Instant>>,
}

impl<K: Eq + Hash> Limiter<K> {
    pub fn new(rate: Rate) -> Self {
        let each = Duration::from_secs(1) / rate.per_second.max(1);
        Self { each, burst: each * rate.burst.max(1), used_until: Mutex::default() }
    }

    /// Counts one request at `now`. If the caller sends too many, the error is how long it should wait.
    pub fn admit(&self, caller: K, now: Instant) -> Result<(), Duration> {
        let mut used_until = self.used_until.lock();
        if used_until.len() >= CALLERS_MAX && !used_until.contains_key(&caller) {
            used_until.retain(|_, until| *until > now);
            if used_until.len() >= CALLERS_MAX {
                // All of them are sending requests now. That is no reason to refuse another one.
                return Ok(());
            }
        }
        let until = used_until.entry(caller).or_insert(now);
        let next = (*until).max(now) + self.each;
        match next.checked_duration_since(now + self.burst) {
            Some(wait) if !wait.is_zero() => Err(wait),
            _ => {
                *until = next;
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_passes_then_rate_limits_only_that_caller() {
        let (limiter, start) = (Limiter::new(Rate { per_second: 10, burst: 3 }), Instant::now());
        for _ in 0..3 {
            assert_eq!(limiter.admit(1, start), Ok(()));
        }
        assert_eq!(limiter.admit(1, start), Err(Duration::from_millis(100)));
        assert_eq!(limiter.admit(2, start), Ok(()));
        let later = start + Duration::from_millis(100);
        assert_eq!(limiter.admit(1, later), Ok(()));
        assert!(limiter.admit(1, later).is_err());
        // After a long pause there is one burst, and no more.
        let much_later = start + Duration::from_secs(100);
        assert_eq!((0..10).filter(|_| limiter.admit(1, much_later).is_ok()).count(), 3);
    }

    #[test]
    fn idle_callers_are_forgotten_at_the_limit() {
        let (limiter, start) = (Limiter::new(Rate { per_second: 10, burst: 3 }), Instant::now());
        for caller in 0..CALLERS_MAX {
            assert_eq!(limiter.admit(caller, start), Ok(()));
        }
        assert_eq!(limiter.admit(CALLERS_MAX, start), Ok(()));
        assert_eq!(limiter.used_until.lock().len(), CALLERS_MAX);
        assert_eq!(limiter.admit(CALLERS_MAX, start + Duration::from_secs(1)), Ok(()));
        assert_eq!(limiter.used_until.lock().len(), 1);
    }
}
