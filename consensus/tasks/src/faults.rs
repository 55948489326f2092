//! Fault injection for the in-memory fakes of the node's edges: operations can be made to fail a number of times, to hang, or to be slow.
//! In: a script from a test or a simulation. Out: the effect on the next call of an operation. It uses no randomness and only tokio's
//! clock, so that the same script always gives the same run. Only fakes may use it.

use parking_lot::Mutex;
use std::{collections::BTreeMap, fmt::Debug, io, time::Duration};
use tokio::sync::watch;

/// The script of one fake. `O` names its operations.
#[derive(Debug)]
pub struct Faults<O> {
    failures: Mutex<BTreeMap<O, u32>>,
    slow: Mutex<BTreeMap<O, Duration>>,
    hanging: watch::Sender<Vec<O>>,
}

impl<O> Default for Faults<O> {
    fn default() -> Self {
        Self { failures: Mutex::default(), slow: Mutex::default(), hanging: watch::Sender::new(Vec::new()) }
    }
}

impl<O: Ord + Copy + Debug> Faults<O> {
    pub fn fail(&self, operation: O, times: u32) {
        self.failures.lock().insert(operation, times);
    }

    /// Calls of `operation` take this long from now on, by tokio's clock.
    pub fn delay(&self, operation: O, by: Duration) {
        self.slow.lock().insert(operation, by);
    }

    /// Calls of `operation` do not return until [`Self::release`].
    pub fn hang(&self, operation: O) {
        self.hanging.send_modify(|hanging| hanging.push(operation));
    }

    /// Lets hanging calls of `operation` continue.
    pub fn release(&self, operation: O) {
        self.hanging.send_modify(|hanging| hanging.retain(|o| *o != operation));
    }

    pub fn heal(&self) {
        self.failures.lock().clear();
        self.slow.lock().clear();
        self.hanging.send_replace(Vec::new());
    }

    /// Applies the script to a call of `operation`, before it does its work.
    pub async fn meet(&self, operation: O) -> io::Result<()> {
        let delay = self.slow.lock().get(&operation).copied();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        // The sender lives in `self`, so waiting cannot end with an error.
        self.hanging.subscribe().wait_for(|hanging| !hanging.contains(&operation)).await.ok();
        match self.failures.lock().get_mut(&operation) {
            Some(left) if *left > 0 => {
                *left -= 1;
                Err(io::Error::other(format!("injected fault in {operation:?}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn operations_fail_delay_and_hang_as_scripted() {
        let faults = Faults::default();
        faults.fail('a', 2);
        faults.delay('b', Duration::from_secs(5));
        assert!(faults.meet('a').await.is_err() && faults.meet('a').await.is_err());
        assert!(faults.meet('a').await.is_ok());
        let before = tokio::time::Instant::now();
        faults.meet('b').await.unwrap();
        assert_eq!(before.elapsed(), Duration::from_secs(5));
        faults.hang('a');
        assert!(tokio::time::timeout(Duration::from_secs(3600), faults.meet('a')).await.is_err());
        faults.release('a');
        faults.meet('a').await.unwrap();
    }
}
