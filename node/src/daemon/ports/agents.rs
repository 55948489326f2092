//! Gives the web crate access to the agents in this node's guests, once this node can run guests.

use crate::host::random;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};
use waifud_api::agent::{ExecOutput, ExecRequest, GuestAgent};
use waifud_control::ports::{AgentError as PortError, GuestAgents, NewFile};
use waifud_hypervisor::{
    AgentError, Hypervisor,
    agent::{self, Agent, AgentInfo},
};
use waifud_model::ids::VmId;

/// How long an answer about an agent is used again. An agent that hangs must not be asked for every viewer of its VM.
const FRESH: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default)]
pub(crate) struct NodeAgents(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    hypervisor: OnceLock<Arc<dyn Hypervisor>>,
    /// What is known of each agent, and when it was last asked.
    known: Mutex<BTreeMap<VmId, (Instant, Option<GuestAgent>)>>,
}

impl NodeAgents {
    pub(crate) fn attach(&self, hypervisor: Arc<dyn Hypervisor>) {
        if self.0.hypervisor.set(hypervisor).is_err() {
            tracing::error!("the hypervisor was started twice");
        }
    }

    fn hypervisor(&self) -> Result<Arc<dyn Hypervisor>, PortError> {
        self.0.hypervisor.get().cloned().ok_or(PortError::Silent)
    }
}

impl Shared {
    async fn ask(&self, vm: VmId) -> Option<GuestAgent> {
        let info = Agent::new(&**self.hypervisor.get()?, vm).info().await;
        let agent = match info {
            Ok(AgentInfo { version, blocks }) => Some(GuestAgent { answers: true, version: Some(version), blocks }),
            Err(AgentError::Blocked(command)) => {
                Some(GuestAgent { answers: true, version: None, blocks: vec![command] })
            }
            Err(AgentError::Absent | AgentError::Silent | AgentError::Unanswered) => {
                Some(GuestAgent { answers: false, version: None, blocks: Vec::new() })
            }
            Err(error) => {
                tracing::trace!(%vm, %error, "nothing is known of a guest's agent");
                None
            }
        };
        self.known.lock().insert(vm, (Instant::now(), agent.clone()));
        agent
    }
}

#[async_trait]
impl GuestAgents for NodeAgents {
    async fn info(&self, vm: VmId) -> Option<GuestAgent> {
        {
            let mut known = self.0.known.lock();
            known.retain(|other, (at, _)| *other == vm || at.elapsed() < FRESH);
            let before = known.get(&vm).cloned();
            if let Some((at, agent)) = &before
                && at.elapsed() < FRESH
            {
                return agent.clone();
            }
            // Until the answer arrives, other callers get the previous one.
            known.insert(vm, (Instant::now(), before.and_then(|(_, agent)| agent)));
        }
        let shared = Arc::clone(&self.0);
        // The answer is remembered even if this caller stops waiting for it.
        tokio::spawn(async move { shared.ask(vm).await }).await.ok().flatten()
    }

    async fn exec(&self, vm: VmId, command: ExecRequest) -> Result<BoxStream<'static, ExecOutput>, PortError> {
        let name = hex::encode(random::bytes::<16>());
        let output = agent::exec(self.hypervisor()?, vm, &name, command).await;
        output.map(received).map_err(refused)
    }

    async fn read(&self, vm: VmId, path: String) -> Result<BoxStream<'static, io::Result<Bytes>>, PortError> {
        let contents = agent::read_file(self.hypervisor()?, vm, &path).await;
        contents.map(received).map_err(refused)
    }

    async fn write(
        &self,
        vm: VmId,
        file: NewFile,
        contents: BoxStream<'static, io::Result<Bytes>>,
    ) -> Result<(), PortError> {
        let hypervisor = self.hypervisor()?;
        let name = hex::encode(random::bytes::<16>());
        // The unfinished file is deleted even if this caller stops waiting.
        let written = tokio::spawn(async move {
            Agent::new(&*hypervisor, vm).replace_file(&file.path, &name, file.mode, contents).await
        });
        written.await.unwrap_or(Err(AgentError::Unanswered)).map_err(refused)
    }
}

fn received<T: Send + 'static>(receiver: mpsc::Receiver<T>) -> BoxStream<'static, T> {
    let items = stream::unfold(receiver, |mut receiver| async move {
        let item = receiver.recv().await?;
        Some((item, receiver))
    });
    items.boxed()
}

fn refused(error: AgentError) -> PortError {
    match error {
        AgentError::Off => PortError::Off,
        AgentError::Absent => PortError::Absent,
        AgentError::Silent => PortError::Silent,
        AgentError::Unanswered => PortError::Unanswered,
        AgentError::Blocked(command) => PortError::Blocked(command),
        AgentError::Refused(why) => PortError::Refused(why),
        AgentError::Contents(error) => PortError::BrokenOff(error),
        AgentError::Hypervisor(error) => PortError::Failed(Box::new(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_hypervisor::fake::{FakeHypervisor, HypervisorOp};

    #[tokio::test]
    async fn agent_is_asked_once_for_many_callers() {
        let (hypervisor, vm, agents) =
            (Arc::new(FakeHypervisor::default()), VmId::from_random([7; 16]), NodeAgents::default());
        assert_eq!(agents.info(vm).await, None, "this node runs no guests yet");
        assert!(matches!(agents.read(vm, "/a".to_owned()).await, Err(PortError::Silent)));
        let agents = NodeAgents::default();
        hypervisor.add_running(vm);
        hypervisor.start_agent(vm, &["guest-exec"]);
        agents.attach(hypervisor.clone());
        let blocks = vec!["guest-exec".to_owned()];
        let expected = Some(GuestAgent { answers: true, version: Some("7.2.0".to_owned()), blocks });
        assert_eq!(agents.info(vm).await, expected);
        hypervisor.faults.hang(HypervisorOp::Agent);
        assert_eq!(agents.info(vm).await, expected, "the answer is still fresh");
    }
}
