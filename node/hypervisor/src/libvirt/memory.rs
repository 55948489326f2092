//! Changes the memory of a running guest. Its balloon takes from what it has booted with, and its virtio-mem device adds to that.
//!
//! A balloon alone is no good way to leave room for growth. It returns single pages, and the host fills each huge page again
//! in which the guest uses anything.

use super::{
    Libvirt, POLL_INTERVAL,
    adjust::{Awaited, Progress},
    cpus::ASK_WITHIN,
    live::Amount,
};
use crate::{Cause, Domain, HypervisorError, agent::Agent};
use serde::Deserialize;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waifud_model::{ids::VmId, size::ByteSize};

/// How long a guest's memory may stay unchanged before it counts as stuck. QEMU reports its size once a second.
const STUCK: Duration = Duration::from_secs(4);
/// How long to wait while it changes. That continues by itself afterwards, and later queries show its size.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Older Linux plugs no smaller pieces.
const PIECE: u64 = 4 << 20;

/// A virtio-mem device in a domain's description.
#[derive(Debug, Deserialize)]
pub(super) struct Device {
    target: Sizes,
}

#[derive(Debug, Deserialize)]
struct Sizes {
    size: Amount,
    current: Option<Amount>,
}

impl Device {
    pub(super) fn plugged(&self) -> ByteSize {
        self.target.current.as_ref().map_or(ByteSize::ZERO, Amount::size)
    }

    /// What it must give a guest with this maximum, so that the guest can have `wanted`. The balloon takes the rest of a piece.
    pub(super) const fn share_of(&self, wanted: ByteSize, most: ByteSize) -> ByteSize {
        let booted = most.saturating_sub(self.target.size.size());
        ByteSize::bytes(wanted.saturating_sub(booted).as_bytes().next_multiple_of(PIECE))
    }
}

impl Libvirt {
    /// Waits while a guest's memory is changing, and lets it use what it has got.
    pub(super) async fn await_memory(
        &self,
        vm: VmId,
        what: &'static str,
        awaited: Awaited,
    ) -> Result<(), HypervisorError> {
        let Awaited::Memory { wanted, plugs } = awaited else { return Ok(()) };
        let (began, agent) = (Instant::now(), Agent::new(self, vm));
        let (mut had, mut moved, mut is_squeezed) = (None, None, false);
        loop {
            let progress = self.progress(vm, awaited).await?;
            // Linux plugs no more while much is offline. Without an agent, there is no way to see whether a guest uses it.
            if plugs && let Err(error) = agent.use_memory().await {
                tracing::debug!(%vm, %error, "could not bring memory online through the agent");
            }
            let now = match progress {
                Progress::Memory(now) => now,
                _ if plugs && agent.has_offline_memory().await.unwrap_or(false) => wanted,
                _ => return Ok(()),
            };
            if had.replace(now).is_some_and(|had| had != now) {
                moved = Some(Instant::now());
            }
            let is_stuck = moved.unwrap_or(began).elapsed() >= STUCK;
            if is_stuck
                && now > wanted
                && !std::mem::replace(&mut is_squeezed, true)
                && self.on(vm, "change", "adjust a guest", move |session| session.squeeze(vm, wanted)).await?
            {
                moved = Some(Instant::now());
            } else if is_stuck {
                let why = match moved {
                    _ if now == wanted => "it does not bring its new memory online".to_owned(),
                    Some(_) if now > wanted => format!("it has no more to give back, and is left with {now}"),
                    Some(_) => format!("it takes no more than {now}"),
                    None if plugs => "no virtio-mem driver reacts in it".to_owned(),
                    None => "its balloon driver does not react".to_owned(),
                };
                return Err(HypervisorError::NotLive { vm, what, why: Cause::new(why) });
            }
            if began.elapsed() >= TIMEOUT {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Leaves out plugged memory that a guest does not use, as after a reboot from inside.
    pub(super) async fn with_used_memory(&self, mut domain: Domain) -> Domain {
        let agent = Agent::new(self, domain.vm);
        if let Some(live) = &mut domain.live
            && let Some(plugged) = live.extras.plugged.filter(|plugged| *plugged > ByteSize::ZERO)
            && matches!(timeout(ASK_WITHIN, agent.has_offline_memory()).await, Ok(Ok(true)))
        {
            live.memory.current = live.memory.current.saturating_sub(plugged);
        }
        domain
    }
}
