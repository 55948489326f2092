//! Notifies systemd of the daemon's state. Without systemd, nothing happens.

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
