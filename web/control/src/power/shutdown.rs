//! Stops this node's guests in the reverse of the cluster's start order, and powers the host off when all guests are off.
//!
//! The VMs' records do not change. Reconcile takes those in the note for stopped, and starts them again when the shutdown is over.
//! The hosts wait for each other's guests, because those may need their Ceph or their DNS.
//!
//! A battery may be running out. So the host's command is repeated while it fails, and a host that is on at the deadline is forced off.

use super::Power;
use crate::{
    Control,
    error::ControlError,
    ports::{Observed, Switch},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use waifud_model::{
    ids::{NodeId, VmId},
    observed::VmState,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use waifud_tasks::Next;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The part of the time that is left for forcing the last guests off.
const MARGIN: Duration = Duration::from_secs(5);
/// The pause between two tries to power off.
const TRY_AGAIN: Duration = Duration::from_secs(2);
/// How long a command may take at least before the next one is run beside it.
const COMMAND_WITHIN: Duration = Duration::from_secs(10);
/// The guests of a node that is silent for so long are not waited for.
const GONE_AFTER: Duration = Duration::from_secs(15);
/// How long a host may take to go off before its guests start again, and how long the others wait for it after their boot.
const PATIENCE: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    boot: String,
    history: Option<u64>,
    /// By this host's clock.
    pub at: Timestamp,
    within: Duration,
    /// The nodes that go off. Afterwards, those that have not been heard since; no other node takes their VMs.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// The guests whose turn has come, each with the seconds that it has.
    pub stopping: BTreeMap<VmId, u32>,
    /// The host has booted again, or stays on.
    pub is_over: bool,
    /// Why it is still on, unless a user wanted that.
    pub failure: Option<String>,
}

impl Shutdown {
    pub(super) fn in_boot(self, boot: &str) -> Self {
        if self.boot == boot { self } else { Self { is_over: true, failure: None, ..self } }
    }
}

/// Shuts this host down with these nodes. A repeated request can only shorten the time.
pub async fn begin(control: &Control, nodes: BTreeSet<NodeId>, within: Duration) {
    let (power, now) = (&control.power, control.clock.now());
    let change = |note: &mut Option<Shutdown>| match note {
        Some(running) if !running.is_over => {
            running.within = running.within.min(now.since(running.at) + within);
            running.nodes.extend(nodes);
        }
        _ => {
            let (boot, history, stopping) = (power.host.boot(), control.consensus.history(), BTreeMap::new());
            *note = Some(Shutdown { boot, history, at: now, within, nodes, stopping, is_over: false, failure: None });
        }
    };
    power.change(change).await;
    tracing::warn!("shutting this host down, as an administrator has asked");
}

/// Lets the guests start again.
pub async fn end(control: &Control, failure: Option<String>) {
    failure.iter().for_each(|why| tracing::error!(why, "this host stays on"));
    let change = |note: &mut Option<Shutdown>| {
        if let Some(note) = note.as_mut().filter(|note| !note.is_over) {
            (note.is_over, note.failure) = (true, failure);
        }
    };
    control.power.change(change).await;
}

/// For each VM, how many must stop one after the other before it.
fn ranks(vms: &[Vm]) -> BTreeMap<VmId, u32> {
    let ids: BTreeMap<_, _> = vms.iter().map(|vm| (&vm.name, vm.id)).collect();
    let mut ranks: BTreeMap<_, _> = vms.iter().map(|vm| (vm.id, 0)).collect();
    // Renames can make a circle, so the number of passes is limited.
    for _ in vms {
        let before = ranks.clone();
        for vm in vms {
            for first in vm.spec.start_after.iter().filter_map(|name| ids.get(name)) {
                ranks.entry(*first).and_modify(|rank| *rank = (*rank).max(before[&vm.id] + 1));
            }
        }
        if ranks == before {
            break;
        }
    }
    ranks
}

/// Those of `vms` whose turn has come, each with the seconds that it has. Each rank has the same share of the time, and gets what the
/// earlier ones have left.
fn due(vms: &[Vm], is_on: impl Fn(&Vm) -> bool, passed: Duration, within: Duration) -> BTreeMap<VmId, u32> {
    let ranks = ranks(vms);
    let share = within.saturating_sub(MARGIN) / (ranks.values().max().unwrap_or(&0) + 1);
    let needed: BTreeSet<_> = vms.iter().filter(|vm| is_on(vm)).flat_map(|vm| vm.spec.start_after.iter()).collect();
    let due = vms.iter().filter(|vm| !needed.contains(&vm.name) || passed >= share * ranks[&vm.id] + MARGIN / 2);
    due.map(|vm| (vm.id, (share * (ranks[&vm.id] + 1)).saturating_sub(passed).as_secs() as u32)).collect()
}

/// A guest counts as on while its daemon restarts.
fn is_on(vm: &Vm, observed: &Observed, now: Timestamp) -> bool {
    let Some(node) = observed.seen(vm.node) else { return true };
    let state = node.vms.get(&vm.id).map(|seen| seen.state);
    (node.alive || now.since(node.since) < GONE_AFTER)
        && !matches!(state, Some(VmState::Stopped | VmState::Crashed | VmState::Failed))
}

#[derive(Debug, Default)]
struct Driver {
    tries: Option<Tries>,
    over_since: Option<Instant>,
}

/// What this run of the daemon has done to power off.
#[derive(Debug)]
struct Tries {
    /// The shutdown that they are for.
    at: Timestamp,
    next: Instant,
    /// The last command that has succeeded.
    accepted: Option<Switch>,
}

impl Tries {
    /// Runs the commands that are due, `left` before the deadline. The error is text for people.
    async fn make(&mut self, power: &Power, left: Duration) -> Result<(), String> {
        let run = async |switch| {
            let ended = timeout(left.max(COMMAND_WITHIN), power.host.switch(switch)).await;
            ended.unwrap_or_else(|_| Err("its command does not end".to_owned())).map(|()| switch)
        };
        let deadline = Instant::now() + left;
        let mut result = match self.accepted {
            Some(switch) => Ok(switch),
            None => run(Switch::PowerOff).await,
        };
        // A command that has just succeeded gets a moment to take effect.
        let is_stuck = result.is_err() || self.accepted == Some(Switch::PowerOff);
        if is_stuck && Instant::now() >= deadline && power.host.allows(Switch::ForceOff) && power.is_shutting_down() {
            tracing::warn!("forcing this host off, because it is still on at the deadline");
            result = run(Switch::ForceOff).await;
        }
        self.next = Instant::now() + if result.is_ok() { COMMAND_WITHIN } else { TRY_AGAIN };
        self.accepted = Some(result?);
        Ok(())
    }
}

pub(super) async fn maintain(control: Control) {
    let mut driver = Driver::default();
    let work = control.periodic.work("shutdown", LOOK_EVERY).woken_by(control.power.shutdown());
    work.retry_after(LOOK_EVERY).run(async move || Ok(driver.round(&control).await?)).await;
}

impl Driver {
    async fn round(&mut self, control: &Control) -> Result<Next, ControlError> {
        let (power, observed) = (&control.power, control.observed());
        let Some(note) = power.shutdown().borrow().clone() else { return Ok(Next::WhenWoken) };
        if note.is_over {
            let is_old = self.over_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE;
            let change = |now: &mut Option<Shutdown>| {
                now.take_if(|now| now.is_over && is_old);
                for now in now.iter_mut().filter(|now| now.is_over) {
                    now.nodes.retain(|node| observed.alive(*node).is_none());
                }
            };
            power.change(change).await;
            return Ok(Next::After(4 * LOOK_EVERY));
        }
        self.over_since = None;
        let passed = control.clock.now().since(note.at);
        self.tries.take_if(|tries| tries.at != note.at);
        if control.consensus.history() != note.history {
            end(control, Some("the cluster was recovered or restored".to_owned())).await;
        } else if passed >= note.within + PATIENCE {
            let silent = format!("it has not gone off within {} min", PATIENCE.as_secs() / 60);
            end(control, Some(note.failure.unwrap_or(silent))).await;
        } else if self.tries.is_some() || stop_guests(control, &note, passed).await? || passed >= note.within {
            let tries = self.tries.get_or_insert(Tries { at: note.at, next: Instant::now(), accepted: None });
            if Instant::now() >= tries.next {
                let failure = tries.make(power, note.within.saturating_sub(passed)).await.err();
                if let Some(why) = failure.as_ref().filter(|_| failure != note.failure) {
                    tracing::warn!(why, "could not power this host off; trying again");
                }
                let change = |note: &mut Option<Shutdown>| {
                    if let Some(note) = note.as_mut().filter(|note| !note.is_over) {
                        note.failure = failure;
                    }
                };
                power.change(change).await;
            }
        }
        Ok(Next::Interval)
    }
}

/// Returns whether the guests of all nodes that go off are off.
async fn stop_guests(control: &Control, note: &Shutdown, passed: Duration) -> Result<bool, ControlError> {
    let (all, observed) = (control.consensus.read(|view| view.vms_brief()).await?, control.observed());
    let now = control.clock.now();
    let is_meant = |vm: &Vm| vm.phase == Phase::Live && (vm.desired != Desired::Stopped || is_on(vm, &observed, now));
    let vms = Vec::from_iter(
        all.into_iter().map(|brief| brief.vm).filter(|vm| note.nodes.contains(&vm.node) && is_meant(vm)),
    );
    let mut due = due(&vms, |vm| is_on(vm, &observed, now), passed, note.within);
    let own: BTreeSet<_> = vms.iter().filter(|vm| vm.node == control.node).map(|vm| vm.id).collect();
    due.retain(|vm, _| own.contains(vm));
    let change = |note: &mut Option<Shutdown>| {
        for note in note.iter_mut().filter(|note| !note.is_over) {
            for (vm, left) in &due {
                // Reconcile counts from its first request, and begins again after a restart of the daemon.
                let seconds = note.stopping.entry(*vm).or_insert(*left);
                *seconds = if *left == 0 { 0 } else { *seconds };
            }
        }
    };
    control.power.change(change).await;
    Ok(control.power.is_shutting_down() && !vms.iter().any(|vm| is_on(vm, &observed, now)))
}

#[cfg(test)]
mod tests {
    use super::{Switch::*, *};
    use crate::ports::HostSwitch;
    use parking_lot::Mutex;
    use std::sync::Arc;

    /// Notes the commands. The usual one has this result, or hangs.
    #[derive(Debug)]
    struct Host(Option<Result<(), String>>, Mutex<Vec<Switch>>);

    #[async_trait::async_trait]
    impl HostSwitch for Host {
        fn boot(&self) -> String {
            String::new()
        }

        fn allows(&self, _: Switch) -> bool {
            true
        }

        async fn needs_reboot(&self) -> Option<String> {
            None
        }

        async fn switch(&self, switch: Switch) -> Result<(), String> {
            self.1.lock().push(switch);
            match &self.0 {
                _ if switch == ForceOff => Ok(()),
                Some(result) => result.clone(),
                None => std::future::pending().await,
            }
        }
    }

    /// The commands of tries that are made so many seconds before the deadline.
    async fn commands(result: Option<Result<(), String>>, is_cancelled: bool, seconds: &[u64]) -> Vec<Switch> {
        let host = Arc::new(Host(result, Mutex::default()));
        let power = Power::open(host.clone(), "/nonexistent".into());
        let (at, within, nodes, stopping) = Default::default();
        let boot = String::new();
        let note = Shutdown { boot, history: None, at, within, nodes, stopping, is_over: is_cancelled, failure: None };
        power.shutdown.send_replace(Some(note));
        let mut tries = Tries { at, next: Instant::now(), accepted: None };
        for left in seconds {
            let _ = tries.make(&power, Duration::from_secs(*left)).await;
        }
        host.1.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn host_is_asked_until_the_deadline_and_then_forced() {
        let refuses = || Some(Err("inhibited".to_owned()));
        assert_eq!(commands(refuses(), false, &[9, 5, 0, 0]).await, [PowerOff, PowerOff, PowerOff, ForceOff]);
        assert_eq!(commands(Some(Ok(())), false, &[9, 5]).await, [PowerOff]);
        assert_eq!(commands(Some(Ok(())), false, &[9, 0, 0]).await, [PowerOff, ForceOff]);
        assert_eq!(commands(None, false, &[60]).await, [PowerOff, ForceOff]);
        assert_eq!(commands(None, true, &[60]).await, [PowerOff]);
    }
}
