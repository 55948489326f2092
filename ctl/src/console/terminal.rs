//! Puts the terminal into raw mode, so that every key goes to the guest, and restores it.
//!
//! The terminal is restored on drop, and after a panic before its message is printed. The session turns signals into a normal end.
//! Modes that the guest may have turned on (alternate screen, mouse, hidden cursor) are turned off.

use parking_lot::Mutex;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::{
    io::{self, Write as _},
    panic,
};
use waifud_api::console::Size;

/// The original settings. A process has only one terminal.
static BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

/// Normal cursor keys and keypad, no mouse, no bracketed paste, main screen (with the sequence that does not move the cursor),
/// visible cursor, no colours.
const SANE: &[u8] =
    b"\x1b[?1l\x1b>\x1b[?1000l\x1b[?1002l\x1b[?1003l\x1b[?1006l\x1b[?2004l\x1b[?1047l\x1b[?25h\x1b[0m\r\n";

/// Keeps the terminal in raw mode until it is dropped.
#[derive(Debug)]
pub(super) struct Raw(());

impl Raw {
    pub(super) fn enter() -> io::Result<Self> {
        let stdin = io::stdin();
        let before = tcgetattr(&stdin)?;
        let mut raw = before.clone();
        raw.make_raw();
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore();
            hook(info);
        }));
        *BEFORE.lock() = Some(before);
        tcsetattr(&stdin, OptionalActions::Drain, &raw)?;
        Ok(Self(()))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal, unless that has already been done.
fn restore() {
    let before = BEFORE.lock().take();
    if let Some(before) = before {
        // Fails only if the terminal no longer exists.
        let _ = io::stdout().lock().write_all(SANE).and_then(|()| io::stdout().lock().flush());
        let _ = tcsetattr(io::stdin(), OptionalActions::Drain, &before);
    }
}

pub(super) fn size() -> Option<Size> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    (size.ws_row > 0 && size.ws_col > 0).then_some(Size { rows: size.ws_row, cols: size.ws_col })
}
