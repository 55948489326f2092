//! Limits the rate of copies between nodes, over all that share a [`Pace`].

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use waifud_model::size::ByteSize;

#[derive(Debug)]
pub(crate) struct Pace {
    per_second: Option<ByteSize>,
    /// When the next part may be asked for.
    next: Mutex<Instant>,
}

impl Pace {
    /// No rate, or zero, means no limit.
    pub(crate) fn new(per_second: Option<ByteSize>) -> Self {
        Self { per_second: per_second.filter(|rate| *rate > ByteSize::ZERO), next: Mutex::new(Instant::now()) }
    }

    /// Waits until the earlier parts have had their time, and books the time for `bytes` more.
    pub(crate) async fn wait(&self, bytes: u64) {
        let Some(rate) = self.per_second else { return };
        let start = {
            let mut next = self.next.lock();
            let start = Instant::now().max(*next);
            *next = start + Duration::from_secs_f64(bytes as f64 / rate.as_bytes() as f64);
            start
        };
        sleep_until(start).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn copies_share_the_rate_and_save_none_while_idle() {
        let pace = Pace::new(Some(ByteSize::mib(2)));
        tokio::time::sleep(Duration::from_hours(1)).await;
        let start = Instant::now();
        futures::future::join_all((0..4).map(|_| pace.wait(4 << 20))).await;
        assert_eq!(start.elapsed().as_secs(), 6);
    }
}
