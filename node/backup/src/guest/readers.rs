//! Starts appliances, and keeps them for a while, because each takes seconds to boot and people look at several directories.
//!
//! An appliance is no child of the daemon, whose sandbox QEMU could not run in. A connection to `waifud-reader.socket` makes systemd
//! start one without privileges, and the end of that connection stops it.

use std::{
    os::unix::net::UnixStream,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{GuestFiles, WHOLE_DISK, appliance::Appliance};
use crate::{BackupError, Result};

/// Each takes up to 1 GiB of memory that is not set aside for it.
const RUNNING_MAX: usize = 2;
const KEPT_FOR: Duration = Duration::from_mins(2);
const START: &str = "systemctl restart waifud-reader.socket";

/// A node's appliances.
#[derive(Debug, Clone)]
pub struct Readers {
    /// It has the socket `reader.sock`, and gets the sockets for disks.
    run: PathBuf,
    program: PathBuf,
    pool: Arc<Mutex<Pool>>,
}

#[derive(Debug, Default)]
struct Pool {
    /// With their keys, and since when they are idle. The oldest comes first.
    idle: Vec<(String, Instant, Appliance)>,
    lent: usize,
    /// Whether a thread ends the idle ones.
    is_watched: bool,
}

/// The right to run an appliance. Dropping it keeps the appliance for the next request, if that one can go on.
pub(super) struct Loan {
    pool: Arc<Mutex<Pool>>,
    key: String,
    appliance: Option<Appliance>,
}

impl Default for Readers {
    fn default() -> Self {
        Self::new("/run/waifud", "/usr/bin/guestfish")
    }
}

impl Readers {
    pub(crate) fn new(run: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        Self { run: run.into(), program: program.into(), pool: Arc::default() }
    }

    /// The command that this node needs before it can start appliances, if any.
    pub fn lack(&self) -> Option<&'static str> {
        if !self.program.exists() {
            return Some("apt install guestfish");
        }
        (!self.run.join("reader.sock").exists()).then_some(START)
    }

    /// `found` says why an appliance is needed.
    pub(super) fn lend(&self, files: &GuestFiles, emulate: bool, found: &str) -> Result<Loan> {
        let mut loan = self.take(&files.key)?;
        // It may have been killed for lack of memory.
        loan.appliance.take_if(|appliance| appliance.fish.run("ping-daemon", &[]).is_err());
        if loan.appliance.is_none() {
            let lacking = |command| {
                BackupError::Unsupported(format!(
                    "{found}; to read that, this node needs libguestfs. Run there: {command}. Or {WHOLE_DISK}"
                ))
            };
            self.lack().map_or(Ok(()), |command| Err(lacking(command)))?;
            let stream = UnixStream::connect(self.run.join("reader.sock")).map_err(|_| lacking(START))?;
            loan.appliance = Some(Appliance::start(stream, &self.run, files, emulate)?);
        }
        Ok(loan)
    }

    fn take(&self, key: &str) -> Result<Loan> {
        let mut pool = self.pool.lock();
        if pool.lent == RUNNING_MAX {
            let why = "this node reads files from other backups now; try again when that is done, or ask another node";
            return Err(BackupError::Locked(why.to_owned()));
        }
        let appliance = pool.idle.extract_if(.., |(known, ..)| known == key).next().map(|(.., appliance)| appliance);
        pool.lent += 1;
        if pool.lent + pool.idle.len() > RUNNING_MAX {
            pool.idle.remove(0);
        }
        Ok(Loan { pool: self.pool.clone(), key: key.to_owned(), appliance })
    }
}

impl Loan {
    pub(super) fn appliance(&mut self) -> Result<&mut Appliance> {
        self.appliance.as_mut().ok_or(BackupError::Cancelled)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut pool = self.pool.lock();
        pool.lent -= 1;
        let Some(appliance) = self.appliance.take().filter(|appliance| appliance.fish.is_ready) else { return };
        pool.idle.push((self.key.clone(), Instant::now(), appliance));
        if !std::mem::replace(&mut pool.is_watched, true) {
            let pool = self.pool.clone();
            thread::spawn(move || expire(&pool));
        }
    }
}

fn expire(pool: &Mutex<Pool>) {
    loop {
        thread::sleep(KEPT_FOR / 12);
        let mut pool = pool.lock();
        pool.idle.retain(|(_, since, _)| since.elapsed() < KEPT_FOR);
        if pool.idle.is_empty() {
            pool.is_watched = false;
            return;
        }
    }
}
