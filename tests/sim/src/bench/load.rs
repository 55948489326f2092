//! Clients in a closed loop: each sends its next request after the answer to the last one. Most of them write.
//!
//! Each client is a [`Writer`], and the result is the duration of every write. The clients share the machine with the measured
//! system, so they have as little overhead as their protocol allows, for waifud and for the reference.

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use std::{
    future::Future,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

pub(super) trait Writer: Send + 'static {
    /// Performs one durable write, from the request to its acknowledgement, or another operation to measure.
    fn write(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// The duration of a measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// The time before the measurement, in which connections and caches warm up.
    pub(super) warm_up: Duration,
    /// The measured time.
    pub(super) time: Duration,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    /// The duration of each acknowledged write, sorted.
    took: Vec<Duration>,
    /// The total time of the measurement.
    time: Duration,
    /// All acknowledged writes, including those of the warm-up. Counters of the whole run are divided by this.
    written: usize,
}

impl Measured {
    /// Combines single measurements that were taken one after the other.
    pub(super) fn of(took: Vec<Duration>) -> Self {
        let (time, written) = (took.iter().sum(), took.len());
        Self::during(took, time, written)
    }

    fn during(mut took: Vec<Duration>, time: Duration, written: usize) -> Self {
        took.sort_unstable();
        Self { took, time, written }
    }

    /// The duration that this share of the writes did not exceed.
    pub(super) fn quantile(&self, share: f64) -> Duration {
        let last = self.took.len().saturating_sub(1);
        let at = (last as f64 * share).round() as usize;
        self.took.get(at).copied().unwrap_or_default()
    }

    pub(super) fn max(&self) -> Duration {
        self.took.last().copied().unwrap_or_default()
    }

    /// The number of acknowledged writes, including those of the warm-up.
    pub(super) fn written(&self) -> f64 {
        self.written as f64
    }

    /// Writes per second.
    pub(super) fn rate(&self) -> f64 {
        if self.time.is_zero() { 0.0 } else { self.took.len() as f64 / self.time.as_secs_f64() }
    }
}

/// Runs all writers for the given time. Any failed write is an error, because results of a system that loses writes are
/// meaningless.
pub(super) async fn drive<W: Writer>(writers: Vec<W>, pace: Pace) -> Result<Measured> {
    let begin = Instant::now() + pace.warm_up;
    let end = begin + pace.time;
    let mut clients = JoinSet::new();
    for mut writer in writers {
        clients.spawn(async move {
            let (mut took, mut written) = (Vec::new(), 0);
            loop {
                let sent = Instant::now();
                if sent >= end {
                    return anyhow::Ok((took, written));
                }
                writer.write().await?;
                written += 1;
                if sent >= begin {
                    took.push(sent.elapsed());
                }
            }
        });
    }
    let (mut all, mut written) = (Vec::new(), 0);
    while let Some(client) = clients.join_next().await {
        let (took, wrote) = client.context("a client died")?.context("a request under load failed")?;
        all.extend(took);
        written += wrote;
    }
    if all.is_empty() {
        return Err(anyhow!("no request was answered within {:?}", pace.time));
    }
    // The last answers arrive after the end, so the time until then counts too.
    Ok(Measured::during(all, begin.elapsed(), written))
}

/// Runs the writers until they have done this many writes together. Any failed write is an error.
pub(super) async fn count<W: Writer>(writers: &mut [W], writes: usize) -> Result<Measured> {
    let begun = Instant::now();
    let left = AtomicUsize::new(writes);
    let clients = writers.iter_mut().map(async |writer| {
        let mut took = Vec::new();
        while left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok() {
            let sent = Instant::now();
            writer.write().await?;
            took.push(sent.elapsed());
        }
        anyhow::Ok(took)
    });
    let took = futures::future::try_join_all(clients).await?.concat();
    Ok(Measured::during(took, begun.elapsed(), writes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_and_maximum() {
        let measured = Measured::of((1..=101).rev().map(Duration::from_millis).collect());
        assert_eq!(measured.quantile(0.0), Duration::from_millis(1));
        assert_eq!(measured.quantile(0.5), Duration::from_millis(51));
        assert_eq!(measured.quantile(0.99), Duration::from_millis(100));
        assert_eq!(measured.max(), Duration::from_millis(101));
        assert_eq!(Measured::default().quantile(0.5), Duration::ZERO);
    }

    struct Broken(u32);

    impl Writer for Broken {
        async fn write(&mut self) -> Result<()> {
            self.0 = self.0.checked_sub(1).context("no more")?;
            tokio::task::yield_now().await;
            Ok(())
        }
    }

    #[tokio::test]
    async fn failed_write_fails_the_measurement() {
        let pace = Pace { warm_up: Duration::ZERO, time: Duration::from_secs(60) };
        let error = drive(vec![Broken(5)], pace).await.unwrap_err();
        assert!(format!("{error:#}").contains("no more"));
        assert!(count(&mut [Broken(5)], 6).await.is_err());
    }

    #[tokio::test]
    async fn writers_share_a_count() {
        let mut writers = [Broken(5), Broken(5)];
        let measured = count(&mut writers, 10).await.unwrap();
        assert_eq!(measured.written(), 10.0);
    }
}
