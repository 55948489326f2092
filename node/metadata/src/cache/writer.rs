//! The queue of writes to Redis, and the task that performs them. The queue is limited, and contains only the latest
//! change of each VM.
//!
//! A failed write stays in the queue until it succeeds or is replaced by a newer one. Callers never wait for it.

use super::{
    entry::{Entry, FIELDS, Seal},
    link::{CallError, Link},
    seconds_now,
};
use parking_lot::{Mutex, MutexGuard};
use redis::Pipeline;
use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;
use waifud_common::retry::backoff;
use waifud_model::ids::VmId;

/// The maximum size of the queue, in bytes: enough for a hundred VMs with the largest user-data, or some ten thousand
/// typical ones.
const WAITING: usize = 32 << 20;
/// The fixed size that is counted for each change in addition to its data, so that the number of small changes is
/// limited too.
const EACH: usize = 512;
/// The deadline for a write. Nothing waits for it, so it can be generous for slow networks.
const WRITE_WITHIN: Duration = Duration::from_secs(5);
/// The pause after a failed write: initial and maximum.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

#[derive(Debug, thiserror::Error)]
#[error("too many changes are waiting to be written to Redis; this one will be missing there")]
pub struct QueueFull;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    Put(Arc<Entry>),
    Forget(Ipv4Addr),
}

impl Change {
    fn size(&self) -> usize {
        EACH + match self {
            Self::Put(entry) => entry.size(),
            Self::Forget(_) => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    more: Notify,
    done: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    changes: BTreeMap<VmId, Change>,
    bytes: usize,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    pub(super) fn push(&self, vm: VmId, change: Change) -> Result<(), QueueFull> {
        let mut waiting = self.lock();
        let replaced = waiting.changes.get(&vm).map_or(0, Change::size);
        let bytes = waiting.bytes - replaced + change.size();
        if bytes > WAITING {
            return Err(QueueFull);
        }
        waiting.bytes = bytes;
        waiting.changes.insert(vm, change);
        drop(waiting);
        self.more.notify_one();
        Ok(())
    }

    /// The next change after `last`, in a cycle, so that a change that Redis rejects delays the others only by its
    /// pause.
    fn after(&self, last: Option<VmId>) -> Option<(VmId, Change)> {
        let waiting = self.lock();
        let later = last.and_then(|last| waiting.changes.range((Excluded(last), Unbounded)).next());
        later.or_else(|| waiting.changes.first_key_value()).map(|(vm, change)| (*vm, change.clone()))
    }

    /// Removes a change that was written, unless it was replaced by a newer one meanwhile.
    fn written(&self, vm: VmId, written: &Change) {
        let mut waiting = self.lock();
        if waiting.changes.get(&vm) == Some(written) {
            waiting.changes.remove(&vm);
            waiting.bytes -= written.size();
        }
        if waiting.changes.is_empty() {
            self.done.notify_waiters();
        }
    }

    pub(super) async fn drained(&self) {
        loop {
            let done = self.done.notified();
            tokio::pin!(done);
            done.as_mut().enable();
            if self.lock().changes.is_empty() {
                return;
            }
            done.await;
        }
    }
}

pub(super) async fn run(queue: Arc<Queue>, link: Arc<Link>, seal: Seal, ttl: Duration, stop: CancellationToken) {
    let work = async {
        let mut failures = 0;
        let mut last = None;
        loop {
            let Some((vm, change)) = queue.after(last) else {
                queue.more.notified().await;
                continue;
            };
            last = Some(vm);
            match write(&link, &seal, vm, &change, ttl).await {
                Ok(()) => {
                    failures = 0;
                    queue.written(vm, &change);
                }
                Err(error) => {
                    log_error(&error);
                    failures += 1;
                    tokio::time::sleep(backoff(AGAIN.0, AGAIN.1, failures)).await;
                }
            }
        }
    };
    let _: Option<!> = stop.run_until_cancelled(work).await;
}

async fn write(link: &Link, seal: &Seal, vm: VmId, change: &Change, ttl: Duration) -> Result<(), CallError> {
    let deadline = Instant::now() + WRITE_WITHIN;
    if let Change::Put(entry) = change
        && is_newer_there(link, seal, entry, deadline).await?
    {
        return Ok(());
    }
    link.call(&commands(seal, vm, change, ttl), deadline).await
}

/// After a restart, an owner whose replica is behind may have an older entry than the one it wrote before, which it
/// will need itself. Only the owner writes, so there is no race with other nodes. Entries that cannot be
/// authenticated are overwritten.
async fn is_newer_there(link: &Link, seal: &Seal, ours: &Entry, deadline: Instant) -> Result<bool, CallError> {
    let mut commands = redis::pipe();
    commands.cmd("HMGET").arg(seal.vm_key(ours.vm)).arg(&FIELDS);
    let fields: Vec<Option<Vec<u8>>> = match link.call(&commands, deadline).await {
        Ok((fields,)) => fields,
        // The key has another type, or may not be read: overwrite it.
        Err(CallError::Refused(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    let there = seal.read(&fields, seconds_now()).ok().flatten();
    Ok(there.is_some_and(|there| there.vm == ours.vm && there.generation > ours.generation))
}

fn log_error(error: &CallError) {
    let reason = std::error::Error::source(error).map(ToString::to_string);
    tracing::warn!(%error, reason, "could not write to the shared cache; will retry");
}

/// One transaction, so that nobody reads a partial entry.
fn commands(seal: &Seal, vm: VmId, change: &Change, ttl: Duration) -> Pipeline {
    let mut commands = redis::pipe();
    commands.atomic();
    let key = seal.vm_key(vm);
    // Remove the old value completely, whatever type it had.
    commands.cmd("DEL").arg(&key).ignore();
    match change {
        Change::Put(entry) => {
            let ttl = ttl.as_secs().max(1);
            let fields = seal.write(entry, seconds_now().saturating_add(ttl));
            let hset = commands.cmd("HSET").arg(&key);
            for (name, value) in FIELDS.iter().zip(&fields) {
                hset.arg(*name).arg(value);
            }
            hset.ignore();
            commands.cmd("EXPIRE").arg(&key).arg(ttl).ignore();
            commands.cmd("SET").arg(seal.ip_key(entry.ip)).arg(vm.to_string()).arg("EX").arg(ttl).ignore();
        }
        Change::Forget(ip) => {
            commands.cmd("DEL").arg(seal.ip_key(*ip)).ignore();
        }
    }
    commands
}
