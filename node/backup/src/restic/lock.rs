//! restic's locks. Any number of shared locks, or one exclusive lock, may be held; pruning needs the exclusive one.
//!
//! A lock is a file with a time, which its holder replaces every few minutes. After 30 minutes it is stale. Each program
//! first writes its lock and then looks for others, so of two that conflict, at least one notices.

use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime},
};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::Id;
use crate::{BackupError, Control, Repository, Result, parallel::no_thread, storage::Kind};

const STALE: SignedDuration = SignedDuration::from_mins(30);

/// The lock files that this process holds. Its other ones were left behind when a target was unreachable.
static HELD: Mutex<BTreeSet<Id>> = Mutex::new(BTreeSet::new());

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LockFile {
    pub(crate) time: Timestamp,
    #[serde(default)]
    pub(crate) exclusive: bool,
    #[serde(default)]
    pub(crate) hostname: String,
    #[serde(default)]
    pub(crate) username: String,
    #[serde(default)]
    pub(crate) pid: u32,
    /// Our addition, which restic ignores: see [`pid_scope`].
    pub(crate) pid_scope: Option<String>,
}

impl LockFile {
    pub(crate) fn ours(exclusive: bool) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive,
            // Not the plain name: `restic unlock` sends SIGHUP to the pid of a lock from its own host, to see if it runs.
            hostname: format!("{} (waifud)", gethostname::gethostname().to_string_lossy()),
            username: "waifud".to_owned(),
            pid: std::process::id(),
            pid_scope: pid_scope(),
        }
    }

    fn is_stale(&self, id: Id) -> bool {
        let abandoned = || match self.pid {
            pid if pid == std::process::id() => !HELD.lock().contains(&id),
            pid => matches!(Path::new("/proc").join(pid.to_string()).try_exists(), Ok(false)),
        };
        Timestamp::now().duration_since(self.time) > STALE
            || (self.pid_scope.is_some() && self.pid_scope == pid_scope() && abandoned())
    }

    fn conflict(&self) -> BackupError {
        let Self { hostname, username, pid, .. } = self;
        let age = Timestamp::now().duration_since(self.time).as_secs().max(0);
        let state = if self.exclusive { "locked exclusively" } else { "in use" };
        BackupError::Locked(format!(
            "the repository is {state} by {username:?} on {hostname:?} (pid {pid}, lock written {} min {} s ago); try \
             again when that has finished. The lock of a program that died expires after 30 minutes",
            age / 60,
            age % 60
        ))
    }
}

/// Equal for two processes only if they see each other in /proc. A host name does not show that: containers share it.
fn pid_scope() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::metadata("/proc/self/ns/pid").ok()?.ino();
    let user = fs::metadata("/proc/self").ok()?.uid();
    // /proc may be that of another namespace.
    (fs::read_link("/proc/self").ok()? == Path::new(&std::process::id().to_string()))
        .then(|| format!("{}/{namespace}/{user}", boot.trim()))
}

/// A lock that is refreshed until it is dropped.
pub(crate) struct Lock {
    holder: Arc<Holder>,
    refresher: Option<JoinHandle<()>>,
    stop: Control,
}

pub(crate) struct Holder {
    repository: Repository,
    exclusive: bool,
    operation: Control,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The current file and the time before it was written; none once the lock is lost or released. Both clocks count:
    /// one stands still while the machine is suspended, and the other can be set back.
    current: Option<(Id, Instant, SystemTime)>,
    /// All files that may exist.
    written: Vec<Id>,
}

impl Lock {
    pub(crate) fn shared(repository: &Repository, control: &Control) -> Result<Self> {
        Self::write(repository, false, control)?.unless_conflict(control)
    }

    pub(crate) fn exclusive(repository: &Repository, control: &Control) -> Result<Self> {
        // An exclusive lock that fails would still stop backups that start at this moment.
        check_others(repository, true, &[], control)?;
        Self::write(repository, true, control)?.unless_conflict(control)
    }

    /// A shared lock if the target takes one. Reading must also work when it is full or read-only.
    pub(crate) fn for_reading(repository: &Repository, control: &Control) -> Result<Option<Self>> {
        match Self::write(repository, false, control) {
            Ok(lock) => lock.unless_conflict(control).map(Some),
            Err(error) => {
                control.check()?;
                tracing::info!(%error, "reading a backup without a lock");
                check_others(repository, false, &[], control).map(|_| None)
            }
        }
    }

    /// Fails if the lock was not refreshed in time. Makes no request.
    pub(crate) fn check(&self) -> Result<()> {
        self.holder.current().map(drop)
    }

    /// Like [`Self::check`], and also fails if the lock's file was deleted.
    pub(crate) fn confirm(&self, control: &Control) -> Result<()> {
        self.holder.confirm(control)
    }

    /// For threads that may outlive the lock.
    pub(crate) fn holder(&self) -> Arc<Holder> {
        self.holder.clone()
    }

    fn write(repository: &Repository, exclusive: bool, control: &Control) -> Result<Self> {
        let holder = Arc::new(Holder {
            repository: repository.clone(),
            exclusive,
            operation: control.clone(),
            state: Mutex::default(),
        });
        let new = Self { holder, refresher: None, stop: Control::default() };
        let current = new.holder.write(control)?;
        new.holder.state.lock().current = Some(current);
        new.holder.report_expiry(current.1);
        Ok(new)
    }

    fn unless_conflict(mut self, control: &Control) -> Result<Self> {
        let repository = &self.holder.repository;
        for stale in check_others(repository, self.holder.exclusive, &[self.holder.current()?], control)? {
            if let Err(error) = repository.storage().remove(Kind::Lock, &stale.to_string(), control) {
                tracing::debug!(%error, "could not remove a stale lock");
                break;
            }
        }
        let holder = self.holder.clone();
        let stop = self.stop.clone();
        let refresher = thread::Builder::new().name("backup-lock".to_owned()).spawn(move || holder.keep_fresh(&stop));
        self.refresher = Some(refresher.map_err(no_thread)?);
        Ok(self)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(refresher) = self.refresher.take() {
            refresher.thread().unpark();
            if refresher.join().is_err() {
                tracing::error!("the thread that refreshes a lock panicked");
            }
        }
        self.holder.state.lock().current = None;
        self.holder.operation.set_lock_expiry(None);
        let limit = Duration::from_secs(if self.holder.operation.check().is_ok() { 10 } else { 1 });
        self.holder.remove_old(&Control::within(limit));
        for left in &self.holder.state.lock().written {
            HELD.lock().remove(left);
        }
    }
}

impl Holder {
    /// The current file, unless the lock is lost. A lost lock stays lost.
    pub(crate) fn current(&self) -> Result<Id> {
        let valid = self.repository.storage().timing.lock_valid;
        let mut state = self.state.lock();
        state.current.take_if(|(_, instant, time)| instant.elapsed().max(time.elapsed().unwrap_or_default()) > valid);
        state.current.map(|(id, ..)| id).ok_or_else(|| {
            BackupError::Locked(
                "the lock on the repository was removed or could not be refreshed in time, so nothing was saved; try again"
                    .to_owned(),
            )
        })
    }

    fn confirm(&self, control: &Control) -> Result<()> {
        loop {
            let id = self.current()?;
            if self.repository.storage().read(Kind::Lock, &id.to_string(), None, control)?.is_some() {
                return Ok(());
            }
            // Unless a refresh has just replaced the file, the lock is lost.
            self.state.lock().current.take_if(|(current, ..)| *current == id);
        }
    }

    fn write(&self, control: &Control) -> Result<(Id, Instant, SystemTime)> {
        let instant = Instant::now();
        let time = SystemTime::now();
        let (id, sealed) = self.repository.seal(&LockFile::ours(self.exclusive))?;
        HELD.lock().insert(id);
        self.state.lock().written.push(id);
        self.repository.storage().write(Kind::Lock, &id.to_string(), sealed.into(), control)?;
        Ok((id, instant, time))
    }

    fn report_expiry(&self, written: Instant) {
        self.operation.set_lock_expiry(Some(written + self.repository.storage().timing.lock_valid));
    }

    fn keep_fresh(&self, stop: &Control) {
        let period = self.repository.storage().timing.refresh;
        let mut pause = period;
        loop {
            thread::park_timeout(pause);
            if stop.check().is_err() || self.current().is_err() {
                return;
            }
            pause = match self.refresh(stop) {
                Ok(()) | Err(BackupError::Cancelled) => period,
                Err(error) => {
                    tracing::warn!(%error, "could not refresh the lock on a backup repository");
                    period / 10
                }
            };
        }
    }

    fn refresh(&self, control: &Control) -> Result<()> {
        let new = self.write(control)?;
        // The old file must have lasted until the new one was there.
        self.confirm(control)?;
        if let Some(current) = &mut self.state.lock().current {
            *current = new;
            self.report_expiry(new.1);
        }
        self.remove_old(control);
        Ok(())
    }

    /// Removes all files but the current one. One that stays becomes stale.
    fn remove_old(&self, control: &Control) {
        let old: Vec<Id> = {
            let state = self.state.lock();
            state
                .written
                .iter()
                .copied()
                .filter(|id| state.current.is_none_or(|(current, ..)| current != *id))
                .collect()
        };
        for id in old {
            if let Err(error) = self.repository.storage().remove(Kind::Lock, &id.to_string(), control) {
                tracing::info!(%error, "could not remove a lock from a backup repository");
                return;
            }
            self.state.lock().written.retain(|written| *written != id);
            HELD.lock().remove(&id);
        }
    }
}

/// Fails if a live lock conflicts with one of this kind. Returns the stale locks.
fn check_others(repository: &Repository, exclusive: bool, own: &[Id], control: &Control) -> Result<Vec<Id>> {
    let mut seen: BTreeSet<Id> = own.iter().copied().collect();
    let mut stale = Vec::new();
    // A listed file that is gone or stale may have been replaced by a refresh. Only a new list shows its successor.
    loop {
        let mut ids = repository.ids(Kind::Lock, control)?;
        ids.retain(|id| seen.insert(*id));
        let mut settled = 0;
        repository.load_each(Kind::Lock, &ids, control, |id, file: Option<LockFile>| {
            match file {
                Some(file) if file.is_stale(id) => stale.push(id),
                Some(file) if exclusive || file.exclusive => return Err(file.conflict()),
                // A file that cannot be read is still being written; its writer will see our lock.
                _ => settled += 1,
            }
            Ok(())
        })?;
        if settled == ids.len() {
            return Ok(stale);
        }
    }
}
