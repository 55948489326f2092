//! Reboots this host when its turn has come, and powers it off with the others.
//!
//! A reboot is in the replicated state. A shutdown must work without a quorum, so each node has a note of its own. Both name the
//! boot that they end and the cluster's history, so neither outlives that boot, a `recover` or a `restore`.

pub mod reboot;
pub mod shutdown;

use crate::{Control, ports::HostSwitch};
use shutdown::Shutdown;
use std::{io, path::PathBuf, sync::Arc};
use tokio::sync::watch;
use waifud_common::{files, side_file::write_json};
use waifud_model::side_files;

#[derive(Debug)]
pub struct Power {
    pub host: Arc<dyn HostSwitch>,
    /// The directory of the note.
    dir: PathBuf,
    shutdown: watch::Sender<Option<Shutdown>>,
    writing: tokio::sync::Mutex<()>,
}

impl Power {
    pub fn open(host: Arc<dyn HostSwitch>, dir: PathBuf) -> Self {
        let noted = side_files::SHUTDOWN.read_json_or_warn(&dir.join(side_files::SHUTDOWN.name()));
        let noted = noted.map(|note: Shutdown| note.in_boot(&host.boot()));
        Self { host, dir, shutdown: watch::Sender::new(noted), writing: Default::default() }
    }

    /// The present shutdown, or one that has just ended.
    pub fn shutdown(&self) -> watch::Receiver<Option<Shutdown>> {
        self.shutdown.subscribe()
    }

    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.borrow().as_ref().is_some_and(|shutdown| !shutdown.is_over)
    }

    /// The change holds even if it cannot be stored: a full disk must not keep a host on until its battery is empty.
    async fn change(&self, change: impl FnOnce(&mut Option<Shutdown>)) {
        let _turn = self.writing.lock().await;
        let mut new = self.shutdown.borrow().clone();
        change(&mut new);
        if new == *self.shutdown.borrow() {
            return;
        }
        let (dir, note, name) = (self.dir.clone(), new.clone(), side_files::SHUTDOWN.name());
        let stored = tokio::task::spawn_blocking(move || match note {
            Some(note) => write_json(&dir, name, &note),
            None => files::remove(&dir.join(name)).map(drop),
        });
        if let Err(error) = stored.await.unwrap_or_else(|died| Err(io::Error::other(died))) {
            tracing::warn!(%error, "could not store the note of a shutdown");
        }
        self.shutdown.send_replace(new);
    }
}

/// Runs until it is dropped.
pub async fn maintain(control: Control) {
    tokio::join!(reboot::maintain(control.clone()), shutdown::maintain(control));
}
