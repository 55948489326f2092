//! Records panics anywhere in the process. Without this, panics in tokio tasks would be missed, because tokio catches them.

use parking_lot::Mutex;
use std::{panic, sync::Once};

static FIRST: Mutex<Option<String>> = Mutex::new(None);

/// Starts recording panics. They are still printed.
pub(crate) fn watch() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            FIRST.lock().get_or_insert_with(|| info.to_string());
            before(info);
        }));
    });
}

/// The first panic since the last call.
pub(crate) fn take() -> Option<String> {
    FIRST.lock().take()
}
