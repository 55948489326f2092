//! Brings CPUs online that were added to a running guest.
//!
//! Linux registers a new CPU, but uses it only once something sets it online. Some distributions have a udev rule for
//! that; Debian does not.

use super::{Agent, AgentError};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a guest may take to register a new CPU. An emulated one needs a second.
const REGISTERED_WITHIN: Duration = Duration::from_secs(10);
/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(250);

/// A guest that does not use all its CPUs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdleCpus {
    /// How many it uses.
    pub online: u32,
    /// Why it does not use the others.
    pub why: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cpu {
    logical_id: i64,
    online: bool,
}

impl Agent<'_> {
    pub async fn online_cpus(self) -> Result<u32, AgentError> {
        self.cpus().await.map(|cpus| online(&cpus))
    }

    async fn cpus(self) -> Result<Vec<Cpu>, AgentError> {
        self.ask("guest-get-vcpus", json!({})).await
    }

    /// Brings CPUs online until the guest uses this many. None if it does. Fails only if it is unknown how many the guest uses.
    pub async fn use_cpus(self, wanted: u32) -> Result<Option<IdleCpus>, AgentError> {
        let until = Instant::now() + REGISTERED_WITHIN;
        loop {
            let mut cpus = self.cpus().await?;
            let online = online(&cpus);
            let missing = wanted.saturating_sub(online);
            if missing == 0 {
                return Ok(None);
            }
            cpus.retain(|cpu| !cpu.online);
            cpus.truncate(usize::try_from(missing).unwrap_or(usize::MAX));
            cpus.iter_mut().for_each(|cpu| cpu.online = true);
            let why = if cpus.is_empty() {
                "the guest has not noticed its new CPUs".to_owned()
            } else {
                match self.ask::<i64>("guest-set-vcpus", json!({ "vcpus": cpus })).await {
                    Ok(_) => "the guest does not bring its new CPUs online".to_owned(),
                    Err(error @ AgentError::Blocked(_)) => {
                        return Ok(Some(IdleCpus { online, why: error.to_string() }));
                    }
                    Err(error) => error.to_string(),
                }
            };
            if Instant::now() >= until {
                return Ok(Some(IdleCpus { online, why }));
            }
            sleep(PAUSE).await;
        }
    }
}

fn online(cpus: &[Cpu]) -> u32 {
    u32::try_from(cpus.iter().filter(|cpu| cpu.online).count()).unwrap_or(u32::MAX)
}
