//! The growing pauses between attempts. They have no jitter, so that simulations stay deterministic.

use backon::{BackoffBuilder as _, ExponentialBuilder};
use std::time::Duration;

/// The pause after some failures in a row: `first` after one, then twice as long each time, up to `most`.
pub fn backoff(first: Duration, most: Duration, failures: u32) -> Duration {
    // `nth` takes a step for each failure, so it ends after 32, when any pause has reached its limit.
    let mut pauses = ExponentialBuilder::new().with_min_delay(first).with_max_delay(most).with_max_times(32).build();
    let pause = pauses.nth(failures.saturating_sub(1) as usize).unwrap_or(most);
    // backon computes with `f32`, and tokio would round its 200.000003 ms up to 201.
    Duration::from_millis((pause.as_secs_f64() * 1000.0).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_a_limit() {
        let pause = |failures| backoff(Duration::from_millis(100), Duration::from_secs(2), failures);
        let wanted = [100, 200, 400, 800, 1600, 2000, 2000].map(Duration::from_millis);
        assert_eq!([1, 2, 3, 4, 5, 6, u32::MAX].map(pause), wanted);
    }
}
