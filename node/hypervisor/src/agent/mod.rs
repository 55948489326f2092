//! Requests to the QEMU guest agent: its version, CPUs, commands and files.
//!
//! An agent answers one short request at a time and cannot stream, so output and files travel in pieces. It runs inside
//! the guest, which may lie, hang or block commands: nothing here may trust an answer further than its own request.
//! The commands and their fields are those of `qga/qapi-schema.json` in QEMU.
//!
//! ```text
//!   exec.rs  file.rs  cpus.rs ──> Agent::ask ──> Hypervisor::ask_agent ──> libvirt ──> agent
//! ```

mod cpus;
mod exec;
mod file;
mod memory;
#[cfg(test)]
mod tests;

pub use cpus::IdleCpus;
pub use exec::exec;
pub use file::read_file;

use super::{Hypervisor, HypervisorError};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{io, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_model::ids::VmId;

/// How many bytes travel in one request. The agent parses a request character by character, and on emulated CPUs that are
/// shared with others it needs more than the deadline for some hundred kilobytes.
const PIECE: usize = 48 << 10;
/// How long a busy guest may leave requests unanswered while a command or a transfer is under way.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long the start of a command or a transfer waits for a guest that is paused or frozen. Snapshots, backups and merges do that.
const HELD_FOR: Duration = Duration::from_secs(10);
/// The pause before such a request is repeated.
const AGAIN: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the guest is off")]
    Off,
    #[error("no guest agent runs")]
    Absent,
    /// The agent does not react, so the request was not sent.
    #[error("the guest agent does not answer")]
    Silent,
    /// The request was sent and not answered in time. Whether it took effect is unknown.
    #[error("the guest agent has stopped answering")]
    Unanswered,
    #[error("the guest does not allow {0}")]
    Blocked(String),
    /// The agent refused, with this message.
    #[error("{0}")]
    Refused(String),
    #[error("the contents of the file are incomplete")]
    Contents(#[source] io::Error),
    /// The hypervisor failed. Whether the request took effect is unknown.
    #[error(transparent)]
    Hypervisor(#[from] HypervisorError),
}

#[derive(Debug, Clone, Copy)]
pub struct Agent<'a> {
    hypervisor: &'a dyn Hypervisor,
    vm: VmId,
    patience: Duration,
    is_slow: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentInfo {
    /// Its version, which is that of QEMU.
    pub version: String,
    /// The commands that it knows and that the guest's configuration blocks.
    pub blocks: Vec<String>,
}

#[derive(Deserialize)]
struct Answer<T> {
    #[serde(rename = "return")]
    value: T,
}

#[derive(Deserialize)]
struct Info {
    version: String,
    supported_commands: Vec<CommandInfo>,
}

#[derive(Deserialize)]
struct CommandInfo {
    name: String,
    enabled: bool,
}

impl<'a> Agent<'a> {
    pub const fn new(hypervisor: &'a dyn Hypervisor, vm: VmId) -> Self {
        Self { hypervisor, vm, patience: Duration::ZERO, is_slow: false }
    }

    /// The same agent, for requests that must not fail because the guest is busy for a moment.
    const fn patient(self) -> Self {
        Self { patience: PATIENCE, ..self }
    }

    pub async fn info(self) -> Result<AgentInfo, AgentError> {
        let Info { version, supported_commands } = self.ask("guest-info", json!({})).await?;
        let blocked = supported_commands.into_iter().filter(|command| !command.enabled);
        Ok(AgentInfo { version, blocks: blocked.map(|command| command.name).collect() })
    }

    /// Makes the guest's file systems consistent, and blocks writes to them. Returns their number. Windows first lets its
    /// programs prepare, which takes long on a busy server.
    pub async fn freeze(self, is_windows: bool) -> Result<u32, AgentError> {
        Self { is_slow: is_windows, ..self }.ask("guest-fsfreeze-freeze", json!({})).await
    }

    /// Lets the guest write again.
    pub async fn thaw(self) -> Result<u32, AgentError> {
        self.ask("guest-fsfreeze-thaw", json!({})).await
    }

    async fn ask<T: DeserializeOwned>(self, command: &str, arguments: Value) -> Result<T, AgentError> {
        let request = json!({ "execute": command, "arguments": arguments }).to_string();
        let began = Instant::now();
        let is_users = command.starts_with("guest-exec") || command.starts_with("guest-file");
        let mut may_have_thawed = true;
        let answer = loop {
            let answer = self.hypervisor.ask_agent(self.vm, request.clone(), self.is_slow).await;
            let waits = is_users && began.elapsed() < self.patience.max(HELD_FOR);
            // These requests had no effect, so they can be repeated.
            match answer {
                Err(AgentError::Silent) if began.elapsed() < self.patience => {}
                Err(AgentError::Off) if waits && self.is_on().await? => {}
                // QEMU 10 refuses a command of a frozen guest in the same words as one that is not allowed.
                Err(AgentError::Blocked(_)) if waits && self.is_frozen().await => may_have_thawed = true,
                Err(AgentError::Blocked(_)) if waits && may_have_thawed => {
                    may_have_thawed = false;
                    continue;
                }
                other => break other?,
            }
            sleep(AGAIN).await;
        };
        let answer = serde_json::from_str::<Answer<T>>(&answer);
        answer.map(|answer| answer.value).map_err(|error| {
            AgentError::Refused(format!("the guest agent's answer to {command} could not be parsed: {error}"))
        })
    }

    async fn is_on(self) -> Result<bool, AgentError> {
        Ok(self.hypervisor.find(self.vm).await?.is_some_and(|domain| domain.state.is_active()))
    }

    async fn is_frozen(self) -> bool {
        let request = json!({ "execute": "guest-fsfreeze-status" }).to_string();
        let answer = self.hypervisor.ask_agent(self.vm, request, false).await;
        answer.is_ok_and(|text| serde_json::from_str::<Answer<String>>(&text).is_ok_and(|it| it.value == "frozen"))
    }
}
