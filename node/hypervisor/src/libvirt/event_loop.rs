//! libvirt's event loop: one for the process, in its own thread. Lifecycle events, keep-alives and lost connections
//! are processed only while it runs, so it must be started before the first connection is opened. It is GLib's loop,
//! which wakes up when another thread adds a timer or a socket.

use super::explain::cause;
use crate::Cause;
use std::{sync::OnceLock, thread, time::Duration};
use virt::event;

static STARTED: OnceLock<Result<(), Cause>> = OnceLock::new();

/// Starts the loop, if it is not running yet. A failure is remembered, so later calls return the same error.
pub fn start() -> Result<(), Cause> {
    STARTED
        .get_or_init(|| {
            // By default libvirt prints every error to stderr. We return errors to the caller instead.
            virt::error::clear_error_callback();
            event::event_register_default_impl().map_err(|e| cause(&e))?;
            thread::Builder::new()
                .name("libvirt-events".to_owned())
                .spawn(run)
                .map_err(|e| Cause::new(format!("no thread for libvirt's events: {e}")))?;
            Ok(())
        })
        .clone()
}

fn run() {
    loop {
        if let Err(error) = event::event_run_default_impl() {
            tracing::warn!(%error, "libvirt's event loop failed; will retry");
            // It may fail again at once; the pause keeps a broken loop from using a whole core.
            thread::sleep(Duration::from_millis(200));
        }
    }
}
