//! Lets guests use CPUs that were added while they run, and remembers the guests that do not use them.
//!
//! libvirt counts a CPU as soon as it is plugged in. Without this memory, a change that has no effect in the guest
//! would look complete.

use super::Libvirt;
use crate::{
    Cause, Domain, HypervisorError,
    agent::{Agent, IdleCpus},
};
use std::time::Duration;
use tokio::time::timeout;
use waifud_model::ids::VmId;

/// How long a query about a guest may wait for its agent.
pub(super) const ASK_WITHIN: Duration = Duration::from_secs(1);

impl Libvirt {
    /// Lets the guest use this many CPUs.
    pub(super) async fn use_cpus(&self, vm: VmId, what: &'static str, wanted: u32) -> Result<(), HypervisorError> {
        match Agent::new(self, vm).use_cpus(wanted).await {
            Ok(None) => {
                self.used_cpus.lock().remove(&vm);
                Ok(())
            }
            Ok(Some(IdleCpus { online, why })) => {
                self.used_cpus.lock().insert(vm, online);
                Err(HypervisorError::NotLive { vm, what, why: Cause::new(why) })
            }
            // Without an agent, the guest has to do it by itself, and there is no way to see whether it does.
            Err(error) => {
                tracing::debug!(%vm, %error, "could not enable CPUs through the agent");
                Ok(())
            }
        }
    }

    /// Corrects the number of CPUs of a guest that did not use all of them. It may have begun to, for example because
    /// it was rebooted from inside.
    pub(super) async fn with_used_cpus(&self, mut domain: Domain) -> Domain {
        let vm = domain.vm;
        let known = self.used_cpus.lock().get(&vm).copied();
        let Some(known) = known else { return domain };
        if !domain.state.is_active() {
            self.used_cpus.lock().remove(&vm);
            return domain;
        }
        let Some(live) = &mut domain.live else { return domain };
        let asked = timeout(ASK_WITHIN, Agent::new(self, vm).online_cpus()).await;
        let online = asked.ok().and_then(Result::ok).unwrap_or(known);
        if online < live.cpus.current {
            live.cpus.current = online;
        } else {
            self.used_cpus.lock().remove(&vm);
        }
        domain
    }
}
