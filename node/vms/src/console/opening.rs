//! Opens a guest's serial port, and reads the output that it missed from the log.
//!
//! That is everything since the port was last read, or enough to fill a screen. QEMU writes output to the log first
//! and to the port second, so the end of the log right after opening is where the port's output begins.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::{io, sync::Arc};
use waifud_hypervisor::{
    Hypervisor, HypervisorError, Line,
    serial::{SerialLogs, log_files::Part},
};
use waifud_model::ids::VmId;

/// How much of a log is shown again: more than fits on any screen, and enough for the output of a boot.
const MOST: u64 = 64 << 10;

pub(super) type Opening = BoxFuture<'static, Opened>;
/// The result; none if the guest is off.
pub(super) type Opened = Result<Option<Open>, HypervisorError>;

pub(super) struct Open {
    pub(super) line: Box<dyn Line>,
    /// The output before the port was open.
    pub(super) before: Bytes,
    /// The offset in the log at which the port's output begins.
    pub(super) at: u64,
}

/// Opens the port. `seen` is the offset in the log up to which the output is already known.
pub(super) async fn open(hypervisor: Arc<dyn Hypervisor>, logs: SerialLogs, vm: VmId, seen: Option<u64>) -> Opened {
    let Some(line) = hypervisor.console(vm).await? else { return Ok(None) };
    let read = tokio::task::spawn_blocking(move || catch_up(&logs, vm, seen)).await;
    let (before, at) = read.unwrap_or_else(|error| Err(io::Error::other(error))).unwrap_or_else(|error| {
        // The console still works, but its screen is empty until the guest writes something.
        tracing::warn!(%vm, %error, "could not read a console log");
        (Bytes::new(), 0)
    });
    Ok(Some(Open { line, before, at }))
}

fn catch_up(logs: &SerialLogs, vm: VmId, seen: Option<u64>) -> io::Result<(Bytes, u64)> {
    let Some(log) = logs.open(vm)? else { return Ok((Bytes::new(), 0)) };
    let boot = logs.boot_range(vm, &log, false)?;
    // An offset behind the end is from a time when the log had more files.
    let from = seen.filter(|seen| *seen <= boot.end).unwrap_or(boot.begin).max(boot.begin);
    let cut = boot.end.saturating_sub(from) > MOST;
    let begin = if cut { boot.end - MOST } else { from };
    let bytes = log.read_part(Part { begin, end: boot.end })?;
    // Shortened output begins with a whole line, so that it rarely begins inside an escape sequence.
    let line = if cut { bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1) } else { 0 };
    Ok((Bytes::from(bytes).slice(line..), boot.end))
}
