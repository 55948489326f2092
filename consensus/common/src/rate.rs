//! Limits how often each of many callers may do something.

use governor::{Quota, RateLimiter, clock::Clock, middleware::NoOpMiddleware, state::keyed::HashMapStateStore};
use std::{
    hash::Hash,
    num::NonZeroU32,
    time::{Duration, Instant},
};

/// With this many remembered callers, the idle ones are forgotten. They take a few hundred kilobytes.
const CALLERS_KEPT: usize = 4_096;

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
pub struct Limiter<K: Clone + Eq + Hash>(RateLimiter<K, HashMapStateStore<K>, Now, NoOpMiddleware<Instant>>);

impl<K: Clone + Eq + Hash> Limiter<K> {
    /// `now` is an argument, because governor's own clock goes on while tokio's is paused.
    pub fn new(rate: Rate, now: fn() -> Instant) -> Self {
        let positive = |number| NonZeroU32::new(number).unwrap_or(NonZeroU32::MIN);
        let quota = Quota::per_second(positive(rate.per_second)).allow_burst(positive(rate.burst));
        Self(RateLimiter::hashmap_with_clock(quota, Now(now)))
    }

    /// Counts one request. If the caller sends too many, the error is how long it should wait.
    pub fn admit(&self, caller: &K) -> Result<(), Duration> {
        if self.0.len() >= CALLERS_KEPT {
            self.0.retain_recent();
        }
        let now = self.0.clock().now();
        self.0.check_key(caller).map_err(|refusal| refusal.wait_time_from(now))
    }
}

#[derive(Debug)]
struct Now(fn() -> Instant);

impl Clock for Now {
    type Instant = Instant;

    fn now(&self) -> Instant {
        (self.0)()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    thread_local!(static NOW: Cell<Instant> = Cell::new(Instant::now()));

    fn limiter() -> Limiter<usize> {
        Limiter::new(Rate { per_second: 10, burst: 3 }, || NOW.get())
    }

    #[test]
    fn burst_passes_then_rate_limits_only_that_caller() {
        let limiter = limiter();
        for _ in 0..3 {
            assert_eq!(limiter.admit(&1), Ok(()));
        }
        assert_eq!(limiter.admit(&1), Err(Duration::from_millis(100)));
        assert_eq!(limiter.admit(&2), Ok(()));
        NOW.set(NOW.get() + Duration::from_millis(100));
        assert_eq!(limiter.admit(&1), Ok(()));
        assert!(limiter.admit(&1).is_err());
        // After a long pause there is one burst, and no more.
        NOW.set(NOW.get() + Duration::from_secs(100));
        assert_eq!((0..10).filter(|_| limiter.admit(&1).is_ok()).count(), 3);
    }

    #[test]
    fn idle_callers_are_forgotten_at_the_limit() {
        let limiter = limiter();
        for caller in 0..CALLERS_KEPT {
            assert_eq!(limiter.admit(&caller), Ok(()));
        }
        NOW.set(NOW.get() + Duration::from_secs(1));
        assert_eq!(limiter.admit(&CALLERS_KEPT), Ok(()));
        assert_eq!(limiter.0.len(), 1);
    }
}
