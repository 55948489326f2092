//! A real Redis server on a host, which tests can stop or freeze.

use std::time::Duration;

use anyhow::Result;

use super::{Host, Process, eventually};

/// A running `redis-server` that stores nothing on disk, killed when dropped.
#[derive(Debug)]
pub struct Redis {
    process: Process,
}

impl Redis {
    /// The server's port, on every address of its host.
    pub const PORT: u16 = 6379;

    /// Starts a server and waits until it answers. Gives up after 20 s.
    pub fn start(host: &Host) -> Result<Self> {
        let process = host.spawn(
            "redis-server",
            [
                "--bind",
                "0.0.0.0",
                "--protected-mode",
                "no",
                "--save",
                "",
                "--appendonly",
                "no",
                "--dir",
                "/var/lib/libvirt",
            ],
        )?;
        let redis = Self { process };
        eventually("redis", Duration::from_secs(20), || {
            Self::ask(host, &["ping"]).ok().filter(|output| output == "PONG")
        })?;
        Ok(redis)
    }

    /// Sends a command to the server on `host` and returns the answer.
    pub fn ask(host: &Host, command: &[&str]) -> Result<String> {
        let output = host.exec("timeout", [&["5", "redis-cli"], command].concat())?;
        Ok(output.trim().to_owned())
    }

    /// The server's process, for killing or freezing it.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }
}
