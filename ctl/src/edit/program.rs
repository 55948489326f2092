//! Finds and runs the user's editor.
//!
//! `VISUAL` or `EDITOR` may contain a shell command such as `code --wait`. If neither is set, uses the first installed fallback.

use crate::{exit::Failure, terminal::Terminal};
use std::{
    env,
    path::Path,
    process::{ExitStatus, Stdio},
};
use tokio::process::Command;
use waifud_api::exit::Exit;

/// The fallbacks: Debian's configurable default, an editor that is easy to use, and the one that POSIX requires.
const FALLBACKS: [&str; 3] = ["sensible-editor", "nano", "vi"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Editor(String);

impl Editor {
    pub(super) fn find() -> Result<Self, Failure> {
        let named = |name| env::var(name).ok().filter(|value| !value.trim().is_empty());
        let path = env::var_os("PATH").unwrap_or_default();
        let installed = |name: &&str| env::split_paths(&path).any(|dir| dir.join(name).is_file());
        named("VISUAL")
            .or_else(|| named("EDITOR"))
            .or_else(|| FALLBACKS.iter().copied().find(installed).map(str::to_owned))
            .map(Self)
            .ok_or_else(|| {
                let tried = FALLBACKS.join(", ");
                Failure::ended(Exit::Failed, format!("no editor found ({tried})"), "set EDITOR, or use --file")
            })
    }

    pub(super) async fn open(&self, path: &Path, terminal: Terminal) -> Result<(), Failure> {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("{} \"$@\"", self.0)).arg("editor").arg(path);
        if !terminal.out {
            // stdout may be redirected, but the editor needs the terminal.
            command.stdout(Stdio::from(std::io::stderr()));
        }
        let fault = |source| Failure::Io { what: "the editor", source };
        let mut child = command.spawn().map_err(fault)?;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status.map_err(fault)?,
                // Ignores Ctrl-C, which many editors use as a command.
                _ = tokio::signal::ctrl_c() => {}
            }
        };
        if status.success() { Ok(()) } else { Err(self.ended(status)) }
    }

    fn ended(&self, status: ExitStatus) -> Failure {
        let why = status.code().map_or_else(|| "by a signal".to_owned(), |code| format!("with status {code}"));
        Failure::Ended {
            exit: Exit::Failed,
            message: format!("the editor ({}) ended {why}; nothing was changed", self.0),
            hint: None,
        }
    }
}
