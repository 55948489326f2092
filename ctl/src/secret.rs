//! Reads secrets from the terminal or from stdin. They must not be options, because all users of the machine can see those, and
//! must never be echoed.

use crate::{confirm, context::Ui, documents::is_stdin, endpoint::read_secret, exit::Failure, terminal::Echo};
use std::{io, path::Path};
use waifud_common::{files, text::decode};

pub(crate) fn from_stdin() -> Result<String, Failure> {
    let fault = |source| Failure::Io { what: "stdin", source };
    let bytes = files::read_limited(io::stdin().lock(), files::SMALL_MIB).map_err(fault)?;
    // PowerShell puts a byte order mark in front of what it pipes.
    let text = decode(&bytes).map_err(|error| fault(io::Error::new(io::ErrorKind::InvalidData, error)))?;
    Ok(text.trim().to_owned())
}

/// Reads the password of a backup target from a file, or from stdin for `-`. An empty one is refused, because the node
/// would take it for none and make a random one.
pub(crate) fn password(file: &Path) -> Result<String, Failure> {
    let password = if is_stdin(file) { from_stdin() } else { read_secret(file) }?;
    if password.is_empty() {
        return Err(Failure::Usage(format!("--password-file {}: it contains no password", file.display())));
    }
    Ok(password)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_password_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), " \r\n").unwrap();
        assert!(password(file.path()).unwrap_err().to_string().ends_with("it contains no password"));
        std::fs::write(file.path(), "a b\r\n").unwrap();
        assert_eq!(password(file.path()).unwrap(), "a b");
    }
}
