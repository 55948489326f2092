//! Switches off guests whose kernel hangs after a panic.
//!
//! If the guest has loaded the driver of its panic device, QEMU reports a panic and libvirt switches the guest off. A
//! kernel that panics earlier ("Unable to mount root fs", the usual failure after an upgrade) only reports it on the
//! serial port, and then keeps one CPU busy forever. This module switches such a guest off, so that the VM's restart
//! policy applies, as after any crash.

use super::{Hypervisor, Usage};
use crate::serial::SerialLogs;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use waifud_model::ids::VmId;

/// How often to check the serial logs. A guest is switched off after two checks in a row.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A guest whose serial log ends with the last line of a kernel panic.
#[derive(Debug, Clone, Copy)]
struct Suspect {
    /// The length of its serial log.
    end: u64,
    /// The total CPU time of the guest.
    cpu: Duration,
    /// How long it has waited for a CPU of the host.
    waited: Duration,
    at: Instant,
}

/// Runs until `stop` is cancelled.
pub async fn switch_off_hanging(hypervisor: Arc<dyn Hypervisor>, logs: SerialLogs, stop: CancellationToken) {
    let mut suspects = BTreeMap::new();
    let mut tick = interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while stop.run_until_cancelled(tick.tick()).await.is_some() {
        let now = find_suspects(&*hypervisor, &logs).await;
        for (vm, suspect) in &now {
            if suspects.get(vm).is_some_and(|before| hangs(before, suspect)) {
                tracing::warn!(%vm, "switching off a guest whose kernel hangs after a panic");
                if let Err(error) = hypervisor.force_stop(*vm).await {
                    tracing::warn!(%vm, %error, "could not switch off the hanging guest; will retry");
                }
            }
        }
        suspects = now;
    }
}

async fn find_suspects(hypervisor: &dyn Hypervisor, logs: &SerialLogs) -> BTreeMap<VmId, Suspect> {
    let logs = logs.clone();
    let hanging = tokio::task::spawn_blocking(move || logs.hanging()).await.unwrap_or_default();
    if hanging.is_empty() {
        return BTreeMap::new();
    }
    let usage = hypervisor.usage().await.unwrap_or_else(|error| {
        tracing::debug!(%error, "could not read the guests' CPU usage");
        Vec::new()
    });
    let at = Instant::now();
    let suspect = |end: &u64, usage: &Usage| Suspect {
        end: *end,
        cpu: Duration::from_nanos(usage.cpu_ns),
        waited: Duration::from_nanos(usage.waited_ns),
        at,
    };
    usage.iter().filter_map(|usage| Some((usage.vm, suspect(hanging.get(&usage.vm)?, usage)))).collect()
}

/// True if the guest has written nothing since the last check and has used a CPU at least half of the time. A kernel
/// spins in a loop after a panic; a healthy guest that merely displays an old panic on its console does not.
/// The time in which a busy host gave it no CPU does not count.
fn hangs(before: &Suspect, now: &Suspect) -> bool {
    let used = now.cpu.saturating_sub(before.cpu);
    let offered = now.at.duration_since(before.at).saturating_sub(now.waited.saturating_sub(before.waited));
    before.end == now.end && used * 2 > offered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_busy_and_silent_guest_hangs() {
        let begun = Instant::now();
        let suspect = |end, cpu_s, at_s| Suspect {
            end,
            cpu: Duration::from_secs(cpu_s),
            waited: Duration::ZERO,
            at: begun + Duration::from_secs(at_s),
        };
        let before = suspect(900, 20, 0);
        assert!(hangs(&before, &suspect(900, 29, 10)));
        assert!(!hangs(&before, &suspect(900, 21, 10)), "idle");
        assert!(!hangs(&before, &suspect(950, 29, 10)), "it still writes");
        assert!(!hangs(&before, &suspect(900, 1, 10)), "restarted");

        let kept_waiting =
            |cpu_s, waited_s| Suspect { waited: Duration::from_secs(waited_s), ..suspect(900, cpu_s, 10) };
        assert!(hangs(&before, &kept_waiting(22, 8)), "it spins on a busy host");
        assert!(!hangs(&before, &kept_waiting(21, 4)), "idle on a busy host");
        assert!(!hangs(&before, &kept_waiting(20, 10)), "it did not run at all");
    }
}
