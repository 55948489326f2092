//! A shell in the tiny guest, driven from the host through the serial port. Marker words are typed in two halves, so that the
//! terminal's echo of a command is not mistaken for its output.

use super::guest::Guest;
use anyhow::{Context, Result};
use nix::fcntl::OFlag;
use std::{
    fs::File,
    io::{ErrorKind, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::eventually,
};

/// A shell in a guest.
#[derive(Debug)]
pub(crate) struct Shell {
    terminal: File,
    received: String,
    commands: u32,
}

/// The exit status and output of a command in the guest.
#[derive(Debug)]
pub(crate) struct CommandResult {
    pub(crate) status: i32,
    pub(crate) output: String,
}

impl CommandResult {
    pub(crate) fn succeeded(&self) -> bool {
        self.status == 0
    }
}

impl Shell {
    /// Opens the shell. The guest must have booted.
    pub(crate) fn open(cluster: &Cluster, guest: &Guest) -> Result<Self> {
        // All hosts share the machine's pseudo terminals, so the path is valid here too.
        let path = guest.virsh(cluster, &["ttyconsole", &guest.id])?;
        let terminal = File::options()
            .read(true)
            .write(true)
            .custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits())
            .open(path.trim())
            .with_context(|| format!("cannot open {}", path.trim()))?;
        let mut shell = Self { terminal, received: String::new(), commands: 0 };
        // The first line only wakes the shell.
        shell.type_line("")?;
        shell.run("true")?;
        Ok(shell)
    }

    /// Runs a command and waits until it ends.
    pub(crate) fn run(&mut self, command: &str) -> Result<CommandResult> {
        self.commands += 1;
        let (begin, end) = (format!("BEGIN-{}", self.commands), format!("END-{}:", self.commands));
        self.received.clear();
        let split = |word: &str| format!("{}''{}", &word[..2], &word[2..]);
        self.type_line(&format!("echo {}; {command}; echo {}$?", split(&begin), split(&end)))?;
        let result = eventually(&format!("the end of {command:?} in the guest"), SOON, || {
            self.read_available();
            let (_, rest) = self.received.split_once(&begin)?;
            let (output, rest) = rest.split_once(&end)?;
            let (status, _) = rest.split_once('\n')?;
            Some((status.trim().parse::<i32>(), output.replace('\r', "")))
        });
        let (status, output) = result.with_context(|| format!("the guest wrote: {}", self.received))?;
        Ok(CommandResult { status: status?, output: output.trim().to_owned() })
    }

    pub(crate) fn type_line(&mut self, line: &str) -> Result<()> {
        self.terminal.write_all(format!("{line}\n").as_bytes()).context("cannot type at the guest")
    }

    /// Reads what the guest has written so far. A read error only ends the reading: if the terminal is gone, the caller runs
    /// into its timeout.
    fn read_available(&mut self) {
        let mut buffer = [0; 4096];
        loop {
            match self.terminal.read(&mut buffer) {
                Ok(0) => return,
                Ok(count) => self.received += &String::from_utf8_lossy(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return,
            }
        }
    }
}
