//! The place where a repository's files are kept, with deadlines, retries and cancellation for every request.
//!
//! Requests run on a small runtime of this crate, so that a caller can stop waiting for a dead server or a hung NFS
//! mount. This module knows the names of restic's files, but nothing of their content.

mod directory;
pub(crate) mod http;
mod rest;
mod s3;

use parking_lot::Mutex;
use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use backon::{BackoffBuilder as _, ExponentialBuilder};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::runtime::Runtime;

use crate::{Access, BackupError, Control, Result, access::Location, control::TICK};

/// What follows the final name in the name of a file that is still being written. restic uses the same.
pub(crate) const UNFINISHED: &str = "-tmp-";

/// A transfer with fewer bytes per second counts as stalled.
const SLOWEST: f64 = 8192.0;

/// The longest pause between two attempts, unless the server asks for a longer one.
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Config,
    Key,
    Lock,
    Snapshot,
    Index,
    Pack,
}

impl Kind {
    /// The directory of such files. The config is a single file, with this name.
    pub(crate) fn directory(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Key => "keys",
            Self::Lock => "locks",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
        }
    }

    /// The path of a file in restic's default layout.
    pub(crate) fn path(self, name: &str) -> String {
        match self {
            Self::Config => self.directory().to_owned(),
            Self::Pack => format!("{}/{}/{name}", self.directory(), name.get(..2).unwrap_or_default()),
            _ => format!("{}/{name}", self.directory()),
        }
    }
}

/// The periods of a repository's deadlines. Tests shorten them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// How long a request may make no progress.
    pub(crate) stall: Duration,
    /// The pause before the first retry. Each further pause is four times as long.
    pub(crate) pause: Duration,
    /// How long a request of a [`Control::patient`] is repeated.
    pub(crate) patience: Duration,
    /// How often a lock is written again.
    pub(crate) refresh: Duration,
    /// How long a lock is relied on after it was written.
    pub(crate) lock_valid: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            stall: Duration::from_secs(60),
            pause: Duration::from_millis(250),
            // A lock that was due for a refresh when the target went away is still valid after this time.
            patience: Duration::from_mins(15),
            refresh: Duration::from_mins(5),
            // Others take a lock for stale after 30 minutes. The difference allows for their clocks.
            lock_valid: Duration::from_mins(22),
        }
    }
}

/// One kind of target. Errors that may pass are [`BackupError::Unreachable`]; only those are retried.
#[async_trait]
trait Backend: Send + Sync {
    /// Prepares the place for a new repository.
    async fn create(&self, watchdog: Watchdog) -> Result<()>;
    /// Names and sizes. Only the sizes of packs must be right.
    async fn list(&self, kind: Kind, watchdog: Watchdog) -> Result<Vec<(String, u64)>>;
    /// Returns none if the file does not exist, and fewer bytes if it ends before `range` does.
    async fn read(
        &self,
        kind: Kind,
        name: &str,
        range: Option<Range<u64>>,
        watchdog: Watchdog,
    ) -> Result<Option<Bytes>>;
    /// The file is durable when this returns.
    async fn write(&self, kind: Kind, name: &str, content: Bytes, watchdog: Watchdog) -> Result<()>;
    /// Succeeds if the file does not exist.
    async fn remove(&self, kind: Kind, name: &str, watchdog: Watchdog) -> Result<()>;
}

/// What a server's answer means for a repetition of the request.
#[derive(Debug, Clone, Copy, Default)]
struct Advice {
    /// Waiting does not help if the target is full.
    may_be_full: bool,
    retry_after: Duration,
}

/// The deadline of one request, which moves forward as bytes are transferred, and the advice of its last answer.
#[derive(Debug, Clone)]
pub(crate) struct Watchdog {
    stall: Duration,
    deadline: Arc<Mutex<Instant>>,
    advice: Arc<Mutex<Advice>>,
}

impl Watchdog {
    fn new(stall: Duration) -> Self {
        Self { stall, deadline: Arc::new(Mutex::new(Instant::now() + stall)), advice: Arc::default() }
    }

    fn moved(&self, bytes: usize) {
        let mut deadline = self.deadline.lock();
        *deadline = (*deadline + Duration::from_secs_f64(bytes as f64 / SLOWEST)).min(Instant::now() + self.stall);
    }

    /// A request that consists of several has finished one of them.
    fn reset(&self) {
        *self.deadline.lock() = Instant::now() + self.stall;
    }

    fn expired(&self) -> bool {
        Instant::now() > *self.deadline.lock()
    }
}

#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) location: String,
    pub(crate) timing: Timing,
    backend: Arc<dyn Backend>,
}

impl Storage {
    /// Sends no request yet.
    pub(crate) fn new(access: &Access, mut timing: Timing) -> Result<Self> {
        let backend: Arc<dyn Backend> = match Location::parse(&access.location)? {
            Location::Directory(root, share) => {
                // A sync reports no progress, and takes long on a busy disk.
                timing.stall *= 4;
                Arc::new(directory::Directory::new(root, share))
            }
            Location::S3 { endpoint, bucket, prefix } => Arc::new(s3::S3::new(access, endpoint, bucket, prefix)?),
            Location::Rest(url) => Arc::new(rest::Rest::new(access, url)?),
        };
        Ok(Self { location: access.location.clone(), timing, backend })
    }

    pub(crate) fn create(&self, control: &Control) -> Result<()> {
        self.retry(Kind::Config, control, |watchdog, _| self.backend.create(watchdog))
    }

    pub(crate) fn list(&self, kind: Kind, control: &Control) -> Result<Vec<(String, u64)>> {
        self.retry(kind, control, |watchdog, _| self.backend.list(kind, watchdog))
    }

    pub(crate) fn read(
        &self,
        kind: Kind,
        name: &str,
        range: Option<Range<u64>>,
        control: &Control,
    ) -> Result<Option<Bytes>> {
        self.retry(kind, control, |watchdog, _| self.backend.read(kind, name, range.clone(), watchdog))
    }

    pub(crate) fn write(&self, kind: Kind, name: &str, content: Bytes, control: &Control) -> Result<()> {
        let content = &content;
        self.retry(kind, control, |watchdog, again| {
            Box::pin(async move {
                match self.backend.write(kind, name, content.clone(), watchdog.clone()).await {
                    // The answer to an earlier attempt was lost, and the target does not overwrite files.
                    Err(error @ BackupError::Forbidden(_)) if again => {
                        let found = self.backend.read(kind, name, None, watchdog).await?;
                        if found.as_ref() == Some(content) { Ok(()) } else { Err(error) }
                    }
                    result => result,
                }
            })
        })
    }

    pub(crate) fn remove(&self, kind: Kind, name: &str, control: &Control) -> Result<()> {
        self.retry(kind, control, |watchdog, _| self.backend.remove(kind, name, watchdog))
    }

    /// `request` also learns whether this is a repetition.
    fn retry<'a, T>(
        &self,
        kind: Kind,
        control: &Control,
        request: impl Fn(Watchdog, bool) -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        // The short retries. Packs are moved only by long jobs; for the rest, a person may wait.
        let most = if kind == Kind::Pack { 5 } else { 4 };
        let begun = Instant::now();
        let mut pauses = ExponentialBuilder::new()
            .with_min_delay(self.timing.pause)
            .with_max_delay(PAUSE_MAX)
            .with_factor(4.0)
            .without_max_times()
            .build();
        let mut attempt = 1;
        loop {
            control.check()?;
            let watchdog = Watchdog::new(self.timing.stall);
            let result = runtime()?.block_on(self.watch(request(watchdog.clone(), attempt > 1), &watchdog, control));
            let advice = *watchdog.advice.lock();
            let patience = control.patience_left(begun + self.timing.patience).filter(|_| !advice.may_be_full);
            let again = patience.is_some() || attempt == 1 || (attempt < most && begun.elapsed() < self.timing.stall);
            match result {
                Err(BackupError::Unreachable(cause)) if again && control.check().is_ok() => {
                    tracing::debug!(cause, attempt, "a request to a backup target is repeated");
                }
                result => {
                    control.set_answered(!matches!(result, Err(BackupError::Unreachable(_) | BackupError::Cancelled)));
                    return result;
                }
            }
            let pause = pauses.next().unwrap_or(PAUSE_MAX);
            let wait = patience.map_or(pause, |left| pause.max(advice.retry_after).min(left));
            control.wait_until(Instant::now() + wait)?;
            attempt += 1;
        }
    }

    async fn watch<T>(
        &self,
        mut request: BoxFuture<'_, Result<T>>,
        watchdog: &Watchdog,
        control: &Control,
    ) -> Result<T> {
        loop {
            if let Ok(result) = tokio::time::timeout(TICK, &mut request).await {
                return result;
            }
            control.check()?;
            if watchdog.expired() {
                return Err(BackupError::Unreachable(format!("{} does not answer, or is too slow", self.location)));
            }
        }
    }
}

/// The runtime of all requests. It is never dropped, so its users may be dropped anywhere.
pub(crate) fn runtime() -> Result<&'static Runtime> {
    static RUNTIME: Mutex<Option<&'static Runtime>> = Mutex::new(None);
    let mut started = RUNTIME.lock();
    if let Some(runtime) = *started {
        return Ok(runtime);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("backup-io")
        .enable_all()
        .build()
        .map_err(crate::parallel::no_thread)?;
    Ok(*started.insert(Box::leak(Box::new(runtime))))
}

fn forbids_deleting(location: &str) -> BackupError {
    BackupError::Forbidden(format!(
        "{location} does not allow deleting; if it is append-only, run `restic forget` and `restic prune` with full access"
    ))
}
