//! Works through a list on a few threads, and hands the results over in order and with bounded memory.

use std::{
    sync::{atomic::Ordering::Relaxed, mpsc},
    thread,
};

use crate::{BackupError, Control, Result};

/// Two threads overlap computing with waiting for the target. More than four would take too much from the guests.
fn threads() -> usize {
    thread::available_parallelism().map_or(2, usize::from).clamp(2, 4)
}

/// Runs `work` for each item and passes the results to `take` on the calling thread, in the order of `items`.
///
/// Each thread has its own `S` for buffers, and is at most `ahead` results ahead of `take`. The first error stops all.
pub(crate) fn in_order<T: Sync, S: Default, U: Send>(
    items: &[T],
    ahead: usize,
    control: &Control,
    work: impl Fn(&mut S, &T, &Control) -> Result<U> + Sync,
    mut take: impl FnMut(&T, U) -> Result<()>,
) -> Result<()> {
    let count = threads().min(items.len());
    let (control, stop) = control.part();
    let (control, work) = (&control, &work);
    thread::scope(|scope| {
        let mut results = Vec::new();
        let mut run = || {
            for first in 0..count {
                let (sender, receiver) = mpsc::sync_channel(ahead);
                results.push(receiver);
                let worker = move || {
                    let mut state = S::default();
                    for item in items.iter().skip(first).step_by(count) {
                        let result = control.check().and_then(|()| work(&mut state, item, control));
                        let failed = result.is_err();
                        if sender.send(result).is_err() || failed {
                            break;
                        }
                    }
                };
                thread::Builder::new().name("backup".to_owned()).spawn_scoped(scope, worker).map_err(no_thread)?;
            }
            for (item, receiver) in items.iter().zip(results.iter().cycle()) {
                let result = receiver.recv().map_err(|_| BackupError::Other("a backup thread failed".to_owned()))?;
                take(item, result?)?;
            }
            Ok(())
        };
        let result = run();
        stop.store(true, Relaxed);
        result
    })
}

pub(crate) fn no_thread(error: std::io::Error) -> BackupError {
    BackupError::Other(format!("could not start a thread: {error}"))
}
