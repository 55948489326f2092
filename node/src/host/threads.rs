//! The threads that run the daemon's tasks.
//!
//! QUIC, Raft and gossip pass each message from task to task. With several workers, each such step wakes another one. So these
//! three share one thread, where no request delays them either. Moves and replicas are sent by another such thread.
//! The workers do everything else.

use std::{future::pending, io, panic, thread, time::Duration};
use tokio::runtime::{Builder, Handle, Runtime};

/// The other cores are for the guests.
const WORKERS_MAX: usize = 4;
/// Threads for blocking work take turns, so regular checks keep as many alive as they start within this time.
const LINGER: Duration = Duration::from_millis(2_500);

pub(crate) fn workers() -> io::Result<Runtime> {
    let mut runtime = Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        runtime.worker_threads(thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX));
    }
    runtime.thread_keep_alive(LINGER).enable_all().build()
}

/// A thread that drives connections to other nodes. It ends with the process.
#[derive(Debug, Clone)]
pub(crate) struct PeerThread(pub(crate) Handle);

impl PeerThread {
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().thread_keep_alive(LINGER).enable_all().build()?;
        let handle = runtime.handle().clone();
        thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(pending::<()>()))?;
        Ok(Self(handle))
    }

    /// Runs `work` there, and so all the tasks that it starts.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.0.spawn(work).await.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))
    }
}
