//! A real terminal for tests: tmux with its own server. Tests send keys and read the screen. Programs that draw on the screen, read
//! the terminal's size or use raw mode must be tested in a real terminal.

use super::{checked, eventually};
use crate::cluster::SOON;
use anyhow::{Context, Result};
use std::{path::PathBuf, process::Command};

/// A terminal with 80 columns and 24 lines that runs a shell, closed when dropped.
#[derive(Debug)]
pub struct Tmux {
    socket: PathBuf,
    _dir: tempfile::TempDir,
}

impl Tmux {
    /// Starts a shell with this environment and waits for its prompt. `tests/lab/install.sh --for test` installs tmux.
    pub fn start(environment: &[(&str, &str)]) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let tmux = Self { socket: dir.path().join("s"), _dir: dir };
        let mut command = tmux.command();
        command.env_clear().env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin").env("TERM", "xterm");
        command.envs(environment.iter().copied());
        // Ignores the user's configuration.
        command.args(["-f", "/dev/null", "new-session", "-d", "-x", "80", "-y", "24", "/bin/sh"]);
        checked(&mut command).context("a terminal")?;
        eventually("a shell's prompt", SOON, || tmux.screen().ok().filter(|screen| !screen.is_empty()))?;
        Ok(tmux)
    }

    fn command(&self) -> Command {
        let mut command = Command::new("tmux");
        command.arg("-S").arg(&self.socket);
        command
    }

    /// Types a line and presses Enter.
    pub fn line(&self, text: &str) -> Result<()> {
        checked(self.command().args(["send-keys", "-l", "--", text]))?;
        self.key("Enter")
    }

    /// Presses a key, given by its tmux name, such as `C-]`.
    pub fn key(&self, key: &str) -> Result<()> {
        checked(self.command().args(["send-keys", "--", key])).map(drop)
    }

    /// Resizes the terminal.
    pub fn resize(&self, columns: u16, lines: u16) -> Result<()> {
        let (columns, lines) = (columns.to_string(), lines.to_string());
        checked(self.command().args(["resize-window", "-x", &columns, "-y", &lines])).map(drop)
    }

    /// The text on the screen, without trailing blanks and empty lines.
    pub fn screen(&self) -> Result<String> {
        let shown = checked(self.command().args(["capture-pane", "-p"]))?;
        let lines: Vec<&str> = shown.lines().map(str::trim_end).collect();
        Ok(lines.join("\n").trim_end().to_owned())
    }

    /// Waits until the screen contains the text, and returns the screen. If the text does not appear, the error contains the
    /// screen.
    pub fn shows(&self, text: &str) -> Result<String> {
        let shown = eventually("the terminal", SOON, || self.screen().ok().filter(|screen| screen.contains(text)));
        shown.with_context(|| format!("{text:?} is not on {:?}", self.screen().unwrap_or_default()))
    }

    /// The terminal's settings in the format of `stty -g`.
    pub fn settings(&self) -> Result<String> {
        let terminal = self.says("#{pane_tty}")?;
        checked(Command::new("stty").args(["-g", "-F", &terminal]))
    }

    /// The program that the shell runs.
    pub fn child(&self) -> Result<i32> {
        let shell = self.says("#{pane_pid}")?;
        let children = std::fs::read_to_string(format!("/proc/{shell}/task/{shell}/children"))?;
        children.split_whitespace().next().context("the shell runs nothing")?.parse().context("a process")
    }

    /// Evaluates a tmux format, such as `#{alternate_on}`.
    pub fn says(&self, format: &str) -> Result<String> {
        Ok(checked(self.command().args(["display-message", "-p", format]))?.trim().to_owned())
    }
}

impl Drop for Tmux {
    fn drop(&mut self) {
        // The server may have ended already.
        let _gone = checked(self.command().arg("kill-server"));
    }
}
