//! Moves the VMs of this node away while it is being emptied, and sends those home whose node was restored. All that it
//! needs is in the state, so it goes on after a restart.

use crate::{
    Control,
    error::ControlError,
    moves::{self, summary, way_back},
    propose::Author,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_api::{
    doctor::{Check, Finding},
    migration::MigrateQuery,
};
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    command::Command,
    ids::{NodeId, TaskId, VmId},
    migration::{Evacuation, MigrationCommand, Stay},
    name::NodeName,
    vm::{Phase, Vm},
};
use waifud_tasks::{Next, Outcome};

/// How often a VM that cannot move is tried again.
const AGAIN: Duration = Duration::from_secs(20);

/// How long an obstacle must last before it is reported. A node that has just booted is not known to be up at once.
const REPORT_AFTER: Duration = Duration::from_secs(10);

const PACE: Duration = Duration::from_millis(500);

/// After so many failed moves, a VM stays until a user asks again.
const TRIES: u32 = 3;

#[derive(Debug, Default)]
struct Tries {
    /// The time of the last try, and its move if one began.
    last: Option<(Instant, Option<TaskId>)>,
    failures: u32,
    blocked_since: Option<Instant>,
}

impl Tries {
    /// Without a pause after a failed move, a fault of two seconds would use up all tries, and might restart the guest.
    fn must_wait(&self, stay: Option<&Stay>, now: Instant) -> bool {
        self.last.is_some_and(|(at, task)| {
            let will_repeat_move = task.is_some() && self.failures + 1 < TRIES;
            (stay.is_some() || will_repeat_move) && now < at + AGAIN
        })
    }
}

#[derive(Debug, Default)]
struct Driver {
    tries: BTreeMap<VmId, Tries>,
    /// Whether an evacuation for a shutdown can only be a new one.
    has_booted: bool,
    returns: way_back::Returns,
}

/// Runs until it is dropped.
pub async fn maintain(control: Control) {
    let mut driver = Driver::default();
    let work = control
        .periodic
        .work("evacuation", AGAIN)
        .woken_by(control.consensus.applied())
        .at_most_every(PACE)
        .retry_after(PACE);
    work.run(async move || Ok(driver.round(&control).await?)).await;
}

/// The evacuation of a node, and its VMs that have to leave, each with the request for that; and those with a [`way_back`].
type Due = (Option<Evacuation>, Vec<(Vm, MigrateQuery)>, Vec<Vm>);

fn due(view: &View<'_>, me: NodeId) -> Result<Due, ReadError> {
    let evacuation = view.node(me)?.and_then(|node| node.evacuation);
    let target = evacuation.and_then(|evacuation| evacuation.to).map_or(Ok(None), |to| view.node(to))?;
    let rate = evacuation.and_then(|evacuation| evacuation.rate).map(|rate| rate.as_bytes());
    let mut found = Vec::new();
    let mut restarted = Vec::new();
    let goes_down = view.reboot()?.is_some_and(|reboot| reboot.going_down().is_some_and(|turn| turn.node == me));
    for vm in view.vms_on(me)?.into_iter().filter(|vm| vm.phase == Phase::Live && !goes_down) {
        restarted.extend(way_back::of(&vm).map(|_| vm.clone()));
        let (to, restart_if_needed) = match (evacuation, &vm.moves.home) {
            (Some(evacuation), _) if !evacuation.takes(&vm) => continue,
            // Another node would restart it anyway, half a minute after this one is off.
            (Some(evacuation), _) => {
                let restart = evacuation.restart || (evacuation.at_shutdown && !vm.spec.failover.is_manual());
                (target.as_ref().map(|node| node.name.clone()), restart)
            }
            (None, Some(home)) if view.node(home.node)?.is_some_and(|node| node.evacuation.is_none()) => {
                (Some(home.name.clone()), home.restart)
            }
            (None, _) => continue,
        };
        found.push((vm, MigrateQuery { to, rate, restart_if_needed, ..MigrateQuery::default() }));
    }
    found.sort_by_key(|(vm, _)| vm.spec.failover.is_manual());
    Ok((evacuation, found, restarted))
}

impl Driver {
    async fn round(&mut self, control: &Control) -> Result<Next, ControlError> {
        let me = control.node;
        let is_current = self.has_booted || control.consensus.linearize(crate::LINEARIZE_WITHIN).await.is_ok();
        if !is_current || control.power.is_shutting_down() {
            return Ok(Next::Interval);
        }
        let (evacuation, vms, restarted) = control.consensus.read(move |view| due(view, me)).await?;
        if !self.has_booted && evacuation.is_some_and(|evacuation| evacuation.at_shutdown) {
            Author::node(control)
                .propose(&control.consensus, Command::Migration(MigrationCommand::Restore(me)))
                .await?;
            self.has_booted = true;
            return Ok(Next::After(PACE));
        }
        self.has_booted = true;
        self.tries.retain(|id, _| vms.iter().any(|(vm, _)| vm.id == *id));
        let soon = Next::After(REPORT_AFTER / 5);
        let awaits_start = self.returns.follow(control, &restarted).await;
        let at_once = evacuation.and_then(|evacuation| evacuation.parallel).unwrap_or(1) as usize;
        if vms.iter().filter(|(vm, _)| vm.moves.current.is_some()).count() >= at_once {
            return Ok(if awaits_start { soon } else { Next::WhenWoken });
        }
        // The begin of a move wakes the next round.
        for (vm, query) in vms.iter().filter(|(vm, _)| vm.moves.current.is_none()) {
            if self.try_to_move(control, vm, query.clone()).await? {
                break;
            }
        }
        Ok(match vms.iter().map(|(vm, _)| vm.moves.stays.is_none()).max() {
            _ if awaits_start => soon,
            None => Next::WhenWoken,
            Some(true) => soon,
            Some(false) => Next::Interval,
        })
    }

    /// Returns whether its move has begun.
    async fn try_to_move(&mut self, control: &Control, vm: &Vm, mut query: MigrateQuery) -> Result<bool, ControlError> {
        let tries = self.tries.entry(vm.id).or_default();
        if vm.moves.stays.as_ref().is_some_and(|stay| stay.is_final) {
            // When a user asks again, it begins at once, and has all tries.
            *tries = Tries::default();
            return Ok(false);
        }
        if tries.must_wait(vm.moves.stays.as_ref(), Instant::now()) {
            return Ok(false);
        }
        let failed = tries.last.replace((Instant::now(), None)).and_then(|(_, task)| task);
        tries.failures += u32::from(failed.is_some());
        if tries.failures >= TRIES {
            let end =
                control.tasks.records().into_iter().rfind(|task| Some(task.id) == failed).and_then(|task| task.end);
            let why = if let Some(Outcome::Failed(error)) = end.map(|end| end.outcome) {
                error
            } else {
                "see waifuctl task list --all".to_owned()
            };
            stay(control, vm, Stay { why: format!("{TRIES} moves have failed: {why}"), is_final: true }).await?;
            *tries = Tries::default();
            return Ok(false);
        }
        // Only the hypervisor knows all that prevents a live move.
        query.restart = query.restart_if_needed && tries.failures + 1 == TRIES;
        let author = Author::node(control);
        let why = match moves::plan(control, &author, vm, &query, &mut Default::default()).await {
            Ok((_, Some(wanted))) => {
                tries.blocked_since = None;
                tries.last = Some((Instant::now(), Some(moves::begin(control, &author, vm, wanted).await?.value)));
                return Ok(true);
            }
            Ok((plan, None)) => {
                let all = summary(&plan);
                format!("{} ({})", all.why, all.remedy)
            }
            Err(error) => error.to_string(),
        };
        if vm.moves.stays.is_none() && tries.blocked_since.get_or_insert_with(Instant::now).elapsed() < REPORT_AFTER {
            return Ok(false);
        }
        tries.blocked_since = None;
        stay(control, vm, Stay { why, is_final: false }).await.map(|()| false)
    }
}

async fn stay(control: &Control, vm: &Vm, stay: Stay) -> Result<(), ControlError> {
    // The state keeps only the beginning of a long text.
    if !vm.moves.stays.as_ref().is_some_and(|known| known.is_final == stay.is_final && stay.why.starts_with(&known.why))
    {
        Author::node(control)
            .propose(&control.consensus, Command::Migration(MigrationCommand::Stay(vm.id, stay)))
            .await?;
    }
    Ok(())
}

/// The doctor's finding about a VM of this node that should have left it.
pub fn finding(vm: &Vm, here: &NodeName, is_evacuated: bool) -> Option<Finding> {
    let name = &vm.name;
    let why = &vm.moves.stays.as_ref()?.why;
    let (seen, again) = match &vm.moves.home {
        Some(home) if !is_evacuated => {
            (format!("{name} does not return to {}: {why}", home.name), format!("restore {}", home.name))
        }
        _ => (format!("{name} does not leave this node: {why}"), format!("evacuate {here}")),
    };
    Some(Finding::warning(
        Check::Placement,
        seen,
        "it stays on this node",
        format!("remove the cause, then: waifuctl node {again}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_move_is_repeated_only_after_a_pause() {
        let began = Instant::now();
        let mut tries = Tries { last: Some((began, Some(TaskId::from_random(1)))), ..Tries::default() };
        assert!(tries.must_wait(None, began + PACE));
        assert!(!tries.must_wait(None, began + AGAIN));
        tries.failures = TRIES - 1;
        assert!(!tries.must_wait(None, began + PACE), "the last failure is reported at once");
    }
}
