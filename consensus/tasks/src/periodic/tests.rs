//! When rounds run, on a simulated clock.

use super::*;
use waifud_common::clock::SystemClock;

const SECOND: Duration = Duration::from_secs(1);

/// Runs work with an interval of 10 s for an hour, and wakes it at the seconds in `wakes`. Its rounds have the `results`,
/// of which none is a failure, and then it has nothing to do. Returns the second of each round, and the last round.
async fn rounds(set_up: impl FnOnce(Work) -> Work, results: &[Option<Next>], wakes: &[u32]) -> (Vec<u64>, LastRound) {
    let driver = Periodic::new(Arc::new(SystemClock), |_, _| ());
    let (wake, woken) = watch::channel(());
    let began = Instant::now();
    let mut seconds = Vec::new();
    let work = set_up(driver.work("test", 10 * SECOND).woken_by(woken)).run(async || {
        let result = results.get(seconds.len()).copied().unwrap_or(Some(Next::WhenWoken));
        seconds.push(began.elapsed().as_secs());
        Ok(result.ok_or("broken")?)
    });
    let waker = async move {
        for second in wakes {
            sleep_until(began + *second * SECOND).await;
            wake.send_replace(());
        }
    };
    assert!(tokio::join!(timeout(3600 * SECOND, work), waker).0.is_err());
    (seconds, driver.last_rounds()["test"].clone())
}

#[tokio::test(start_paused = true)]
async fn work_with_nothing_to_do_runs_only_when_woken() {
    let results = [Some(Next::Interval), Some(Next::After(3 * SECOND))];
    let (seconds, last) = rounds(|work| work, &results, &[500]).await;
    assert_eq!(seconds, [0, 10, 13, 500]);
    assert_eq!((last.number, last.failures, last.error), (4, 0, None));
}

#[tokio::test(start_paused = true)]
async fn close_wake_ups_share_a_round() {
    assert_eq!(rounds(|work| work.at_most_every(5 * SECOND), &[], &[1, 2, 3, 20]).await.0, [0, 5, 20]);
}

#[tokio::test(start_paused = true)]
async fn failures_back_off_until_a_round_succeeds() {
    let results = [None, None, None, None, Some(Next::Interval), None];
    let (seconds, last) = rounds(|work| work.retry_after(2 * SECOND), &results, &[1, 3]).await;
    assert_eq!(seconds, [0, 2, 6, 14, 24, 34, 36]);
    assert_eq!(last.error, None);
}

#[tokio::test(start_paused = true)]
async fn last_round_has_the_error_and_counts_failures() {
    let (seconds, last) = rounds(|work| work, &[None; 1000], &[]).await;
    assert_eq!((last.failures as usize, last.error.as_deref()), (seconds.len(), Some("broken")));
}
