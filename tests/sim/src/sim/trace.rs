//! A log of all events of a run, and its digest. Two runs with the same digest were identical.

use super::clock;
use parking_lot::Mutex;
use std::{fmt, io::Write, sync::Arc};
use tokio::time::Instant;

/// The trace of one run. Clones share it.
#[derive(Clone)]
pub(crate) struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    began: Instant,
    digest: blake3::Hasher,
    echo: Option<Box<dyn Write + Send>>,
}

impl Trace {
    /// An empty trace whose time starts now.
    pub(crate) fn new(echo: Option<Box<dyn Write + Send>>) -> Self {
        Self(Arc::new(Mutex::new(Inner { began: Instant::now(), digest: blake3::Hasher::new(), echo })))
    }

    pub(crate) fn line(&self, what: fmt::Arguments<'_>) {
        let mut inner = self.0.lock();
        let time = clock::simulated_time().map_or_else(|| inner.began.elapsed(), |_| clock::elapsed());
        let line = format!("{:>11.6} {what}\n", time.as_secs_f64());
        inner.digest.update(line.as_bytes());
        if let Some(echo) = &mut inner.echo {
            // The reader of the trace may have stopped; the run continues.
            let _ = echo.write_all(line.as_bytes());
        }
    }

    /// The digest so far, in hex.
    pub(crate) fn digest(&self) -> String {
        self.0.lock().digest.finalize().to_hex().to_string()
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}
