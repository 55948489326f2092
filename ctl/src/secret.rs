//! Reads secrets from the terminal or from stdin. They must not be options, because all users of the machine can see those, and
//! must never be echoed.

use crate::{confirm, context::Ui, exit::Failure, terminal::Echo};
use std::io::{self, Read as _};
use waifud_common::text::decode;

/// The maximum length of a secret.
const MAX: u64 = 64 << 10;

/// Reads all of stdin and trims it.
pub(crate) fn from_stdin() -> Result<String, Failure> {
    let fault = |source| Failure::Io { what: "stdin", source };
    let mut bytes = Vec::new();
    io::stdin().lock().take(MAX).read_to_end(&mut bytes).map_err(fault)?;
    // PowerShell puts a byte order mark in front of what it pipes.
    let text = decode(&bytes).map_err(|error| fault(io::Error::new(io::ErrorKind::InvalidData, error)))?;
    Ok(text.trim().to_owned())
}

/// Asks for a secret without echo. The caller must check that there is a terminal.
pub(crate) async fn ask(ui: &Ui, question: &str) -> Result<Option<String>, Failure> {
    let hidden = Echo::nothing().map_err(|source| Failure::Io { what: "the terminal", source })?;
    let typed = confirm::ask(question).await;
    drop(hidden);
    // The newline was not echoed either.
    ui.progress.say("");
    typed
}
