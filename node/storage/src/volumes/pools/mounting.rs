//! Keeps the share of a pool mounted. Nothing waits for that, so a server that is off holds up no other pool.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_common::nfs::Share;

const AGAIN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Mounting {
    share: Share,
    attempts: Mutex<Attempts>,
}

#[derive(Debug, Default)]
struct Attempts {
    is_running: bool,
    /// When the last one has failed, and why.
    failed: Option<(Instant, String)>,
}

impl Mounting {
    pub(super) fn new(share: Share) -> Arc<Self> {
        Arc::new(Self { share, attempts: Mutex::default() })
    }

    /// Says why the share is not mounted, and begins another attempt if one is due.
    pub(super) fn check(self: &Arc<Self>) -> Result<(), String> {
        if self.share.is_mounted() {
            return Ok(());
        }
        let mut attempts = self.attempts.lock();
        if !attempts.is_running && attempts.failed.as_ref().is_none_or(|(at, _)| at.elapsed() >= AGAIN_AFTER) {
            attempts.is_running = true;
            let this = Arc::clone(self);
            tokio::task::spawn_blocking(move || {
                let failed = this.share.mount().err().map(|error| (Instant::now(), error.0));
                *this.attempts.lock() = Attempts { is_running: false, failed };
            });
        }
        Err(attempts.failed.clone().map_or_else(|| format!("{} is being mounted", self.share), |(_, why)| why))
    }
}
