//! `waifud stop-guests`: shuts down this node's guests before the host shuts down, within a time limit.
//!
//! In: the configuration, this node's identity, the hypervisor. Out: stopped guests, and which of them had to be switched off. It runs at
//! the host's shutdown, after the daemon has stopped. It proposes nothing, so the desired state stays the same and the daemon starts the
//! guests again at the next boot. It must not run at the same time as the daemon, which would take a guest's shutdown for the guest's own
//! decision and record it.
//!
//! ```text
//!   list ──> shut down those that run ──> list again, at an event or after a while ──> … all off: done
//!                  ▲                              │ some still run
//!                  └──── ask again ◄──────────────┤
//!                                                 └── grace is over ──> switch them off
//! ```

use crate::{config::Config, host::layout::Layout};
use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use waifud_gossip::identity::{DirError, IdentityDir};
use waifud_hypervisor::{
    Domain, Hypervisor, HypervisorError,
    libvirt::{Libvirt, LibvirtConfig},
};
use waifud_model::{ids::VmId, name::VmName};
use waifud_vms::moves::MoveNotes;

/// A guest that was still booting may have missed the shutdown request, so it is repeated after this time.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// How often to list all guests, because events may be lost. Each time is one bulk request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a hypervisor that does not answer. It should be running, because the host stops it only after this command.
const SILENCE: Duration = Duration::from_secs(30);
/// A little less than `TimeoutStopSec` of `waifud-guests.service`. The order is given up when it would take longer.
const UNIT_LIMIT: Duration = Duration::from_mins(14);

#[derive(Debug, thiserror::Error)]
pub enum StopGuestsError {
    #[error(
        "waifud is running (it answers on {0}) and would record that the guests stopped by themselves; \
         use `waifuctl stop`, or stop the daemon first"
    )]
    DaemonRuns(PathBuf),
    #[error("this node's identity cannot be used")]
    Identity(#[from] DirError),
    #[error("the notes of moves cannot be read")]
    Moves(#[source] std::io::Error),
    #[error("the hypervisor could not stop the guests")]
    Hypervisor(#[from] HypervisorError),
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoppedGuests {
    pub shut_down: BTreeSet<VmId>,
    /// Guests that did not shut down in time and were switched off.
    pub switched_off: BTreeSet<VmId>,
}

/// Stops the guests of this node's cluster. A machine that is no member has none. Fails while the daemon is running.
pub(crate) async fn stop_guests(config: &Config) -> Result<StoppedGuests, StopGuestsError> {
    let layout = Layout::new(&config.node.data_dir);
    if !layout.is_member() {
        return Ok(StoppedGuests::default());
    }
    refuse_beside_daemon(&config.api.socket)?;
    let Some(identity) = IdentityDir::open(layout.cluster().identity())?.load()? else {
        return Ok(StoppedGuests::default());
    };
    let hypervisor = Libvirt::start(LibvirtConfig {
        uri: config.hypervisor.uri.clone(),
        places: Some(waifud_storage::volumes::DiskPlaces::beside(&layout.volumes())),
        ..LibvirtConfig::system(identity.subject().cluster)
    })?;
    // A guest that has arrived from another node must not be resumed before the cluster has recorded that.
    let moves = MoveNotes::open(layout.moves()).map_err(StopGuestsError::Moves)?;
    for vm in running(&hypervisor).await? {
        if moves.of(vm).is_some_and(|note| note.is_incoming) {
            hypervisor.force_stop(vm).await?;
        }
    }
    stop_in_order(&hypervisor, config.hypervisor.shutdown_grace).await
}

/// Stops the guests in the reverse of their start order. Those that no other one needs go together, and have the whole `grace`.
async fn stop_in_order(hypervisor: &dyn Hypervisor, grace: Duration) -> Result<StoppedGuests, StopGuestsError> {
    let (begun, mut orders, mut stopped) = (Instant::now(), BTreeMap::new(), StoppedGuests::default());
    for vm in running(hypervisor).await? {
        let order = hypervisor.start_order(vm).await;
        let order = order.inspect_err(|error| tracing::warn!(%vm, %error, "could not read a guest's start order"));
        orders.insert(vm, order.unwrap_or_default());
    }
    loop {
        let needed: BTreeSet<_> = orders.values().flat_map(|(_, after)| after.iter().map(VmName::as_str)).collect();
        let mut later: BTreeSet<_> =
            orders.iter().filter(|(_, (name, _))| needed.contains(name.as_str())).map(|(vm, _)| *vm).collect();
        if later.len() == orders.len() || begun.elapsed() + grace * 2 > UNIT_LIMIT {
            later.clear();
        }
        let StoppedGuests { shut_down, switched_off } = stop_all(hypervisor, grace, &later).await?;
        stopped.shut_down.extend(shut_down);
        stopped.switched_off.extend(switched_off);
        if later.is_empty() {
            return Ok(stopped);
        }
        orders.retain(|vm, _| later.contains(vm));
    }
}

fn refuse_beside_daemon(socket: &Path) -> Result<(), StopGuestsError> {
    match UnixStream::connect(socket) {
        Ok(_) => Err(StopGuestsError::DaemonRuns(socket.to_owned())),
        Err(_) => Ok(()),
    }
}

async fn stop_all(
    hypervisor: &dyn Hypervisor,
    grace: Duration,
    except: &BTreeSet<VmId>,
) -> Result<StoppedGuests, StopGuestsError> {
    let mut events = hypervisor.events();
    let begun = Instant::now();
    let mut asked_at: Option<Instant> = None;
    let mut stopped = StoppedGuests::default();
    loop {
        let mut running = running(hypervisor).await?;
        running.retain(|vm| !except.contains(vm));
        stopped.shut_down.retain(|vm| !running.contains(vm));
        if running.is_empty() {
            return Ok(stopped);
        }
        if begun.elapsed() >= grace {
            for vm in running {
                tracing::warn!(%vm, "did not shut down in time; switching it off");
                hypervisor.force_stop(vm).await?;
                stopped.switched_off.insert(vm);
            }
            return Ok(stopped);
        }
        if asked_at.is_none_or(|at| at.elapsed() >= ASK_AGAIN) {
            asked_at = Some(Instant::now());
            for &vm in &running {
                // A paused guest cannot be asked. If a request fails, the guest is switched off later; the others are
                // still asked.
                let asked = async {
                    hypervisor.resume(vm).await?;
                    hypervisor.shutdown(vm).await
                };
                if let Err(error) = asked.await {
                    tracing::warn!(%vm, error = &error as &dyn std::error::Error, "could not ask a guest to shut down");
                }
            }
        }
        stopped.shut_down.extend(running);
        // The guests are listed in any case; an event only makes that happen sooner.
        let _soon = timeout(CHECK_INTERVAL.min(grace.saturating_sub(begun.elapsed())), events.recv()).await;
    }
}

/// The guests that have their disks open. Retries for a while if the hypervisor does not answer.
async fn running(hypervisor: &dyn Hypervisor) -> Result<Vec<VmId>, HypervisorError> {
    let begun = Instant::now();
    loop {
        match hypervisor.list().await {
            Ok(domains) => return Ok(active(&domains)),
            Err(error) if error.is_unresponsive() && begun.elapsed() < SILENCE => {
                tokio::time::sleep(CHECK_INTERVAL).await
            }
            Err(error) => return Err(error),
        }
    }
}

fn active(domains: &[Domain]) -> Vec<VmId> {
    domains.iter().filter(|domain| domain.state.is_active()).map(|domain| domain.vm).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_hypervisor::{DomainState, PauseReason, fake::FakeHypervisor};

    const GRACE: Duration = Duration::from_secs(60);

    fn vm(seed: u8) -> VmId {
        VmId::from_random([seed; 16])
    }

    fn host(guests: &[u8]) -> FakeHypervisor {
        let hypervisor = FakeHypervisor::default();
        guests.iter().for_each(|seed| hypervisor.add_running(vm(*seed)));
        hypervisor
    }

    #[tokio::test(start_paused = true)]
    async fn guests_shut_down_together_and_foreign_domains_keep_running() {
        let hypervisor = host(&[1, 2, 3]);
        hypervisor.add_foreign(vm(9));
        let begun = Instant::now();
        let stopped = stop_in_order(&hypervisor, GRACE).await.unwrap();
        assert_eq!(stopped.shut_down, BTreeSet::from([vm(1), vm(2), vm(3)]));
        assert!(stopped.switched_off.is_empty());
        assert!(hypervisor.active().is_empty());
        assert_eq!(hypervisor.state(vm(9)), Some(DomainState::Running));
        assert!(begun.elapsed() < Duration::from_secs(5), "no longer than one guest takes: {:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn guest_runs_until_those_that_start_after_it_are_off() {
        let hypervisor = host(&[]);
        for (seed, name, after) in [(1, "nas", ""), (2, "app", "nas")] {
            let mut spec = waifud_hypervisor::fake::sample::spec();
            (spec.vm, spec.title, spec.extras.start_after) = (vm(seed), name.parse().unwrap(), after.parse().unwrap());
            hypervisor.define(&spec).await.unwrap();
            hypervisor.start(spec.vm, spec.generation, Default::default()).await.unwrap();
        }
        hypervisor.ignore_shutdown(vm(2));
        let halfway = async {
            tokio::time::sleep(GRACE / 2).await;
            hypervisor.state(vm(1))
        };
        let (stopped, halfway) = tokio::join!(stop_in_order(&hypervisor, GRACE), halfway);
        assert_eq!((stopped.unwrap().shut_down, halfway), (BTreeSet::from([vm(1)]), Some(DomainState::Running)));
    }

    #[tokio::test(start_paused = true)]
    async fn paused_guest_can_shut_down() {
        let hypervisor = host(&[1]);
        hypervisor.pause(vm(1), PauseReason::Asked);
        assert_eq!(stop_in_order(&hypervisor, GRACE).await.unwrap().shut_down, BTreeSet::from([vm(1)]));
    }

    #[tokio::test(start_paused = true)]
    async fn guest_that_ignores_shutdown_is_switched_off_after_grace() {
        let hypervisor = host(&[1, 2]);
        hypervisor.ignore_shutdown(vm(2));
        hypervisor.lose_events(true);
        let begun = Instant::now();
        let stopped = stop_in_order(&hypervisor, GRACE).await.unwrap();
        assert_eq!((stopped.shut_down, stopped.switched_off), (BTreeSet::from([vm(1)]), BTreeSet::from([vm(2)])));
        assert!(hypervisor.active().is_empty());
        assert!((GRACE..GRACE + CHECK_INTERVAL * 2).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn unavailable_hypervisor_is_retried_for_a_limited_time() {
        let hypervisor = host(&[1]);
        hypervisor.set_down(true);
        let begun = Instant::now();
        let gave_up = stop_in_order(&hypervisor, GRACE).await;
        assert!(matches!(gave_up, Err(StopGuestsError::Hypervisor(_))), "{gave_up:?}");
        assert!(begun.elapsed() < SILENCE * 2, "{:?}", begun.elapsed());

        let back = hypervisor.clone();
        tokio::spawn(async move {
            tokio::time::sleep(SILENCE / 2).await;
            back.set_down(false);
        });
        assert_eq!(stop_in_order(&hypervisor, GRACE).await.unwrap().shut_down, BTreeSet::from([vm(1)]));
    }

    #[test]
    fn running_daemon_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("s");
        refuse_beside_daemon(&socket).unwrap();
        let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        assert!(matches!(refuse_beside_daemon(&socket), Err(StopGuestsError::DaemonRuns(_))));
        drop(listener);
        refuse_beside_daemon(&socket).unwrap();
    }
}
