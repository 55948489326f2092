//! Measures how long no write is acknowledged when the leader ends.
//!
//! Writes are sent at a constant rate to a node that keeps running, each on its own connection and independently of earlier answers.
//! A client that waited for each answer would measure its own timeout.

use anyhow::{Context, Result};
use std::{
    future::Future,
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinSet};

/// The time between two writes, which is also the resolution of the measurement. On a busy machine, a debug build would
/// never catch up with the higher rate.
const EVERY: Duration = Duration::from_millis(if cfg!(debug_assertions) { 50 } else { 5 });
/// The warm-up time before the leader ends.
const BEFORE: Duration = Duration::from_millis(200);
/// If no write is acknowledged for this long, the measurement fails.
const LIMIT: Duration = Duration::from_secs(30);
/// The limit for the remaining answers after the first acknowledged write.
const LATE: Duration = Duration::from_secs(2);

/// The result from the clients' point of view.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    /// The longest time between two acknowledgements.
    pub(super) longest: Duration,
    /// The number of writes that failed or had no answer in time.
    pub(super) failed: usize,
}

/// Sends writes with `probe` while `end` stops the leader, until a write that was sent afterwards is acknowledged.
pub(super) async fn around<F>(probe: impl Fn() -> F + Send + 'static, end: impl FnOnce() -> Result<()>) -> Result<Gap>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (answers, mut answered) = mpsc::unbounded_channel();
    let sending = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(EVERY);
        let mut probes = JoinSet::new();
        while !answers.is_closed() {
            ticks.tick().await;
            while probes.try_join_next().is_some() {}
            let (write, answers) = (probe(), answers.clone());
            probes.spawn(async move {
                let at = Instant::now();
                let acknowledged = write.await.is_ok();
                // The receiver is dropped after the first acknowledged write.
                let _ = answers.send(Answer { sent: at, done: Instant::now(), acknowledged });
                acknowledged
            });
        }
        tokio::time::timeout(LATE, probes.join_all()).await.map_or(0, |late| late.iter().filter(|ok| !**ok).count())
    });

    tokio::time::sleep(BEFORE).await;
    let begun = Instant::now();
    tokio::task::block_in_place(end)?;
    let ended = Instant::now();

    let mut answers = Vec::new();
    let back = async {
        while let Some(answer) = answered.recv().await {
            answers.push(answer);
            if answer.acknowledged && answer.sent >= ended {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, back).await.context("no write was acknowledged after the leader's end")?;
    drop(answered);
    let late = sending.await?;
    let failed = answers.iter().filter(|answer| !answer.acknowledged).count() + late;
    Ok(Gap { longest: longest(&answers, begun), failed })
}

#[derive(Debug, Clone, Copy)]
struct Answer {
    sent: Instant,
    done: Instant,
    acknowledged: bool,
}

/// The longest time without an acknowledgement, from `begun` on.
fn longest(answers: &[Answer], begun: Instant) -> Duration {
    let mut done: Vec<Instant> = answers.iter().filter(|a| a.acknowledged && a.done > begun).map(|a| a.done).collect();
    done.sort_unstable();
    let before = std::iter::once(begun).chain(done.iter().copied());
    done.iter().zip(before).map(|(later, earlier)| later.duration_since(earlier)).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    #[test]
    fn only_acknowledgements_end_a_gap() {
        let begun = Instant::now();
        let at = |ms, acknowledged| {
            let done = begun + Duration::from_millis(ms);
            Answer { sent: begun, done, acknowledged }
        };
        let answers = [at(90, true), at(10, true), at(50, false), at(100, true)];
        assert_eq!(longest(&answers, begun), Duration::from_millis(80));
        assert_eq!(longest(&[], begun), Duration::ZERO);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_writes_are_counted() {
        let down = Arc::new(AtomicBool::new(false));
        let probe = {
            let down = down.clone();
            move || {
                std::future::ready(if down.swap(false, Ordering::SeqCst) {
                    Err(anyhow::anyhow!("down"))
                } else {
                    Ok(())
                })
            }
        };
        let gap = around(probe, || {
            down.store(true, Ordering::SeqCst);
            Ok(())
        });
        assert_eq!(gap.await.unwrap().failed, 1);
    }
}
