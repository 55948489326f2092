//! Notifies systemd of the daemon's state, and looks at its other units. Without systemd, nothing happens.

use std::{path::Path, process::Stdio, time::Duration};
use tokio::{process::Command, time::timeout};

/// systemd keeps these links for its journal. If a later one does not, the daemon's is missing too.
pub(super) fn is_active(unit: &str) -> bool {
    Path::new(&format!("/run/systemd/units/invocation:{unit}")).is_symlink()
}

/// The units for the host's shutdown that are not active beside the daemon's.
pub(crate) fn inactive_units() -> impl Iterator<Item = &'static str> {
    ["waifud-guests.service", "waifud-moves.service"]
        .into_iter()
        .filter(|unit| is_active("waifud.service") && !is_active(unit))
}

/// Whether the whole host is about to reboot or to power off.
pub(crate) async fn is_shutting_down() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running").env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(Duration::from_secs(3), command.output()).await;
    output.is_ok_and(|output| output.is_ok_and(|output| output.stdout.starts_with(b"stopping")))
}

pub(crate) fn ready() {
    notify(&[sd_notify::NotifyState::Ready]);
}

pub(crate) fn alive() {
    notify(&[sd_notify::NotifyState::Watchdog]);
}

pub(crate) fn stopping() {
    notify(&[sd_notify::NotifyState::Stopping]);
}

fn notify(state: &[sd_notify::NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "could not notify systemd");
    }
}
