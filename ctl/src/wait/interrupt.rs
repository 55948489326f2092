//! Ctrl-C ends the present wait and all later ones, and a command for several objects begins no further change.

use crate::{exit::Failure, output};
use std::sync::{
    Once,
    atomic::{AtomicBool, Ordering},
};
use waifud_api::exit::Exit;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Completes on Ctrl-C. If the signal cannot be caught, it ends the process anyway.
pub(crate) async fn interrupt() {
    if !is_interrupted() && tokio::signal::ctrl_c().await.is_err() {
        std::future::pending().await
    }
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
}

pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Fails after Ctrl-C, and says so once.
pub(crate) fn may_begin() -> Result<(), Failure> {
    static SAID: Once = Once::new();
    if !is_interrupted() {
        return Ok(());
    }
    SAID.call_once(|| output::stderr("interrupted, so the rest was not begun; to go on, run the command again\n"));
    Err(Failure::Reported(Exit::TimedOut))
}
