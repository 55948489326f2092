//! The port to the agents in this node's guests, and the problems of requests to them.
//!
//! It only works for VMs that this node owns. Whether a guest has an agent, and what the agent may do, is decided
//! inside the guest.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::{fmt, io};
use waifud_api::{
    agent::{ExecOutput, ExecRequest, GuestAgent},
    problem::{Problem, ProblemCode},
};
use waifud_model::{ids::VmId, name::VmName};

#[async_trait]
pub trait GuestAgents: Send + Sync + fmt::Debug {
    /// What is known of a guest's agent; none if the guest has started no agent. The answer may be some seconds old.
    async fn info(&self, vm: VmId) -> Option<GuestAgent>;

    /// Runs a command. The stream ends after the end of the command. Dropping the stream ends the command. After an error
    /// the command has not run.
    async fn exec(&self, vm: VmId, command: ExecRequest) -> Result<BoxStream<'static, ExecOutput>, AgentError>;

    async fn read(&self, vm: VmId, path: String) -> Result<BoxStream<'static, io::Result<Bytes>>, AgentError>;

    /// Writes a file, and replaces its contents if it exists. After an error the file may be incomplete.
    async fn write(
        &self,
        vm: VmId,
        file: NewFile,
        contents: BoxStream<'static, io::Result<Bytes>>,
    ) -> Result<(), AgentError>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Its absolute path.
    pub path: String,
    /// Its permissions if it is new. Without them, only its owner can read it.
    pub mode: Option<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the guest is off")]
    Off,
    #[error("no guest agent runs")]
    Absent,
    /// The agent does not answer. Nothing was done.
    #[error("the guest agent does not answer")]
    Silent,
    #[error("the guest does not allow {0}")]
    Blocked(String),
    /// The agent refused, with this message.
    #[error("{0}")]
    Refused(String),
    /// The agent has stopped answering. It may have done some of it.
    #[error("the guest agent has stopped answering")]
    Unanswered,
    #[error("the contents of the file are incomplete")]
    BrokenOff(#[source] io::Error),
    #[error("the guest agent cannot be reached")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl AgentError {
    /// True if something in the guest may have changed.
    pub const fn may_have_acted(&self) -> bool {
        !matches!(self, Self::Off | Self::Absent | Self::Silent | Self::Blocked(_))
    }
}

/// The problem for a request that a guest's agent did not carry out.
pub fn agent_problem(vm: &VmName, error: &AgentError) -> Problem {
    match error {
        AgentError::Off => Problem::new(ProblemCode::NotRunning, format!("{vm} is not running"))
            .with_remedy(format!("waifuctl start {vm}")),
        AgentError::Absent => {
            let detail = format!("no guest agent runs in {vm}, so no command can run and no file can be copied");
            let problem = Problem::new(ProblemCode::NotRunning, detail).with_remedy(format!(
                "install and start qemu-guest-agent in the guest; to get into it: waifuctl shell {vm}"
            ));
            // The usual title of this code says that the VM is not running.
            Problem { title: "No guest agent is running".to_owned(), ..problem }
        }
        AgentError::Silent => {
            Problem::new(ProblemCode::Busy, format!("the guest agent of {vm} does not answer; nothing was done"))
                .with_remedy(format!("restart qemu-guest-agent in the guest; to get into it: waifuctl shell {vm}"))
        }
        AgentError::Blocked(command) => {
            Problem::new(ProblemCode::NotAllowed, format!("the guest of {vm} does not allow {command}")).with_remedy(
                "allow it in the guest, in /etc/sysconfig/qemu-ga or /etc/qemu/qemu-ga.conf, and restart \
                 qemu-guest-agent",
            )
        }
        AgentError::Refused(why) if why.contains("No space left on device") => {
            Problem::new(ProblemCode::DiskFull, format!("the disk of {vm} is full: {why}"))
                .with_remedy(format!("waifuctl exec {vm} -- df -h"))
        }
        AgentError::Refused(why) => Problem::new(ProblemCode::Invalid, format!("{vm}: {why}")),
        AgentError::Unanswered => Problem::new(
            ProblemCode::TimedOut,
            format!("the guest agent of {vm} has stopped answering; the file may be incomplete"),
        )
        .with_remedy(format!("check the guest: waifuctl shell {vm}")),
        AgentError::BrokenOff(_) => {
            Problem::new(ProblemCode::Invalid, format!("the file in {vm} is incomplete: the upload broke off"))
        }
        AgentError::Failed(error) => {
            Problem::new(ProblemCode::Internal, format!("the guest agent of {vm} cannot be reached: {error}"))
                .with_remedy("waifuctl doctor")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_silent_agent_is_asked_again() {
        let vm = "web-1".parse().unwrap();
        let code = |error: AgentError| agent_problem(&vm, &error).code;
        assert!(code(AgentError::Silent).is_momentary() && !AgentError::Silent.may_have_acted());
        for error in [AgentError::Unanswered, AgentError::Refused("x".to_owned()), AgentError::Failed("x".into())] {
            assert!(error.may_have_acted() && !code(error).is_momentary());
        }
        let full = AgentError::Refused("failed to write to file: No space left on device".to_owned());
        assert_eq!(code(full), ProblemCode::DiskFull);
    }
}
