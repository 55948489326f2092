//! Read-only connections that are kept open and lent out one at a time.

use super::DatabaseError;
use crate::config::Storage;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rusqlite::Connection;
use std::{any::Any, fmt, sync::Arc};
use tokio::{sync::Semaphore, task::spawn_blocking};

/// Further reads wait: each costs a thread, and a connection that must compile its statements and fill its cache. A snapshot,
/// a digest and a backup may each take one for seconds.
const AT_ONCE: usize = 6;

type Open = dyn Fn() -> Result<Connection, DatabaseError> + Send + Sync;

/// A read without its types, so that the code which runs it is not compiled for each of the hundreds of reads. It returns
/// whether it has succeeded, and its result.
type Read = Box<dyn FnOnce(&mut Connection) -> (bool, Box<dyn Any + Send>) + Send>;

/// Lends read-only connections to one file.
#[derive(Clone)]
pub(crate) struct Readers {
    shared: Arc<Shared>,
}

struct Shared {
    open: Box<Open>,
    idle: Mutex<Vec<Connection>>,
    turns: Arc<Semaphore>,
    storage: Storage,
}

impl Readers {
    /// Connections are opened with `open` when they are first needed.
    pub(crate) fn new(
        storage: Storage,
        open: impl Fn() -> Result<Connection, DatabaseError> + Send + Sync + 'static,
    ) -> Self {
        let turns = Arc::new(Semaphore::new(AT_ONCE));
        Self { shared: Arc::new(Shared { open: Box::new(open), idle: Mutex::default(), turns, storage }) }
    }

    /// Closes the idle connections. SQLite cleans up the write-ahead log only if the writer is the last to close.
    pub(crate) fn close(&self) {
        self.shared.idle.lock().clear();
    }

    /// Keeps one connection, without its cache.
    pub(crate) fn release_memory(&self) {
        let mut idle = self.shared.idle.lock();
        idle.truncate(1);
        idle.iter().for_each(release_memory);
    }

    /// Runs `read` on a connection: on a blocking thread, or on the caller if storage is inline.
    pub(crate) async fn run<T, E>(
        &self,
        read: impl FnOnce(&mut Connection) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<DatabaseError> + Send + 'static,
    {
        let erased: Read = Box::new(move |connection| {
            let result = read(connection);
            (result.is_ok(), Box::new(result))
        });
        match self.run_erased(erased).await?.downcast() {
            Ok(result) => *result,
            Err(_) => unreachable!("a read returns its own type"),
        }
    }

    fn run_erased(&self, read: Read) -> BoxFuture<'static, Result<Box<dyn Any + Send>, DatabaseError>> {
        let shared = self.shared.clone();
        Box::pin(async move {
            match shared.storage {
                Storage::Inline { .. } => shared.lend(read),
                Storage::Threads => {
                    // The thread holds the turn, because it goes on when its caller has given up.
                    let turn = shared.turns.clone().acquire_owned().await;
                    let done = spawn_blocking(move || (shared.lend(read), turn).0).await;
                    done.unwrap_or_else(|error| Err(DatabaseError::Stopped { name: "reading", why: error.to_string() }))
                }
            }
        })
    }
}

pub(super) fn release_memory(connection: &Connection) {
    if let Err(error) = connection.execute_batch("PRAGMA shrink_memory") {
        tracing::debug!(%error, "a database keeps its cache");
    }
}

impl Shared {
    fn lend(&self, read: Read) -> Result<Box<dyn Any + Send>, DatabaseError> {
        let idle = self.idle.lock().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => (self.open)()?,
        };
        let (is_ok, result) = read(&mut connection);
        // Drop the connection after an error, since it may be the cause. One with an open transaction must never be
        // reused.
        if is_ok && connection.is_autocommit() {
            self.idle.lock().push(connection);
        }
        Ok(result)
    }
}

impl fmt::Debug for Readers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Readers").field("storage", &self.shared.storage).finish_non_exhaustive()
    }
}
