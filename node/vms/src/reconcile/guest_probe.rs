//! Finds out which guests are reachable: an address may be allocated although no guest answers there, and users want to know.
//!
//! Inputs: leases and neighbours of the guests' network, addresses reported by guest agents, and metadata requests. Output:
//! sightings in the VMs' statuses, each for the guest's current run. A guest that has just started is checked often. Later the
//! kernel asks every running guest for its address each half minute, and a guest that is silent for minutes counts as not seen.
//! Errors are only logged for debugging: the VMs' tasks use the same network and hypervisor, and report theirs.

use super::task::Shared;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, MissedTickBehavior, timeout_at};
use waifud_model::{ids::VmId, observed::SeenBy};

/// How often guests are checked that have just started: a user may be waiting for them.
const EAGER: Duration = Duration::from_secs(1);
/// How often all other guests are checked.
const PATIENT: Duration = Duration::from_secs(30);
/// How long a guest counts as just started. A full distribution boots within this time, even when emulated.
const FRESH: Duration = Duration::from_mins(3);

/// Runs until it is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut fresh_until: BTreeMap<VmId, Instant> = BTreeMap::new();
    let mut patient_at = Instant::now();
    let mut tick = tokio::time::interval(EAGER);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let partly_seen = shared.statuses.partly_seen();
        let now = Instant::now();
        fresh_until.retain(|vm, _| partly_seen.contains_key(vm));
        let fresh = partly_seen.keys().filter(|vm| *fresh_until.entry(**vm).or_insert(now + FRESH) > now).count();
        let patient = now >= patient_at && !shared.statuses.running().is_empty();
        if fresh == 0 && !patient {
            let until = if patient_at > now { patient_at } else { now + PATIENT };
            timeout_at(until, shared.statuses.state_changed.notified()).await.unwrap_or_default();
            continue;
        }
        if patient {
            patient_at = now + PATIENT;
        }
        if patient || partly_seen.values().any(|seen_by| !seen_by.has(SeenBy::Lease) || !seen_by.has(SeenBy::Arp)) {
            check_network(&shared).await;
        }
        for (vm, seen_by) in partly_seen {
            let eager = fresh_until.get(&vm).is_some_and(|until| *until > now);
            if !seen_by.has(SeenBy::Agent) && (eager || patient) {
                check_agent(&shared, vm).await;
            }
        }
        if patient {
            shared.statuses.expire_silent(|vm| shared.executor.reserved.is_used(vm));
            ask_all(&shared).await;
        }
    }
}

/// Lets the kernel ask all running guests for their addresses. The next check sees which ones answered.
async fn ask_all(shared: &Shared) {
    let running = shared.statuses.running();
    let addresses: Vec<_> = running.into_iter().filter_map(|vm| shared.executor.reserved.address(vm)).collect();
    if !addresses.is_empty()
        && let Err(error) = shared.executor.network.ask(&addresses).await
    {
        tracing::debug!(%error, "could not ask the guests for their addresses");
    }
}

async fn check_network(shared: &Shared) {
    match shared.executor.network.seen_guests().await {
        Ok(all) => {
            for guest in all {
                if let Some(vm) = shared.executor.reserved.vm_at(guest.ip) {
                    shared.statuses.record_seen(vm, guest.by, Some(guest.at));
                }
            }
        }
        Err(error) => tracing::debug!(%error, "could not list the guests seen on the network"),
    }
}

async fn check_agent(shared: &Shared, vm: VmId) {
    let Some(expected) = shared.executor.reserved.address(vm) else { return };
    match shared.executor.hypervisor.agent_addresses(vm).await {
        Ok(addresses) => {
            if addresses.contains(&expected) {
                shared.statuses.record_seen(vm, SeenBy::Agent, None);
            }
        }
        Err(error) => tracing::debug!(%vm, %error, "could not ask a guest's agent for its addresses"),
    }
}
