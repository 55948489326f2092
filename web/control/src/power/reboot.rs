//! Takes this node's turn in an update or a [reboot](waifud_model::reboot). The leader only ends one whose node cannot.

use crate::{
    Control, LINEARIZE_WITHIN,
    error::ControlError,
    ports::{Observed, Switch},
    propose::Author,
};
use std::time::Duration;
use tokio::time::Instant;
use waifud_consensus::{
    Role,
    state::{ReadError, View},
};
use waifud_model::{
    command::Command,
    ids::{NodeId, TaskId},
    migration::MigrationCommand,
    name::VmName,
    node::Node,
    observed::VmState,
    reboot::{PATIENCE, Reboot, RebootCommand, Turn, TurnPhase},
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use waifud_tasks::Next;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a VM may be unable to leave. The evacuation tries once more in this time.
const LEAVES_WITHIN: Duration = Duration::from_secs(30);
/// The same for its return, to a host whose pools and libvirt may still be starting.
const RETURNS_WITHIN: Duration = Duration::from_mins(3);

/// apt goes on afterwards, because an interrupted upgrade is worse than a slow one.
const UPDATES_WITHIN: Duration = Duration::from_hours(2);

/// What the node knows whose turn it is.
#[derive(Debug, Clone, Default)]
struct Situation {
    has_rebooted: bool,
    /// Whether this run of the daemon has begun the phase `Rebooting`. Another one cannot know whether the command was given.
    may_switch: bool,
    is_evacuated: bool,
    /// A voter that does not answer, if this node votes.
    missing_voter: Option<String>,
    /// Why an update cannot spare a host now: see [`weakness`].
    weakness: Option<String>,
    /// Once its packages are upgraded, whether it needs and allows a reboot; or why they are not.
    updated: Option<Result<bool, String>>,
    /// The VMs that have to leave, to return or to run after that, each with the reason if it does not.
    vms: Vec<Option<String>>,
    /// How long it has been unable to go on.
    blocked_for: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Wait,
    Blocked,
    Enter(TurnPhase),
    Reboot,
    Stop(String),
}

fn decide(reboot: &Reboot, phase: TurnPhase, name: &str, here: &Situation, now: Timestamp) -> Action {
    use {Action::*, TurnPhase::*};
    let is_late = now.since(reboot.since) >= PATIENCE;
    let minutes = PATIENCE.as_secs() / 60;
    let blocked = |within, why: String| if here.blocked_for >= within { Stop(why) } else { Blocked };
    let stays = here.vms.iter().cloned().collect::<Option<Vec<_>>>().map(|all| all.join("; "));
    let reboots = reboot.update.is_none_or(|update| update.reboots);
    let voter =
        here.missing_voter.as_ref().filter(|_| reboots).map(|other| format!("{other} votes too, and does not answer"));
    let hindrance = voter.clone().or_else(|| here.weakness.clone());
    match (phase, stays) {
        (Waiting, _) if is_late => {
            Stop(hindrance.unwrap_or_else(|| format!("{name} has not begun within {minutes} min")))
        }
        (Waiting, _) if reboot.update.is_some() => hindrance.map_or(Enter(Updating), |_| Wait),
        (Updating, _) => match &here.updated {
            Some(Ok(true)) if reboot.update.is_some_and(|update| update.reboots) => Enter(Emptying),
            Some(Ok(_)) => Enter(Done),
            Some(Err(why)) => Stop(format!("on {name}, {why}")),
            None if now.since(reboot.since) < UPDATES_WITHIN => Wait,
            None => Stop(format!("apt on {name} still runs after {} h", UPDATES_WITHIN.as_secs() / 3600)),
        },
        (Rebooting, _) if is_late && here.has_rebooted => {
            Stop(format!("{name} took more than {minutes} min to return"))
        }
        (Rebooting, _) if is_late => Stop(format!("{name} has not rebooted within {minutes} min")),
        (Waiting | Emptying | Rebooting, _) if here.has_rebooted => {
            Enter(if reboot.has_cordoned { Refilling } else { Done })
        }
        (Rebooting, _) if !here.may_switch => Stop(format!("waifud on {name} has restarted, but its host has not")),
        (Waiting | Rebooting, _) if voter.is_some() => Wait,
        (Waiting, _) => Enter(Emptying),
        (Emptying | Rebooting, _) if reboot.has_cordoned && !here.is_evacuated => {
            Stop(format!("{name} was restored or uncordoned meanwhile"))
        }
        (Rebooting, _) => Action::Reboot,
        (_, None) | (Done, _) => Wait,
        (Emptying, Some(why)) if !why.is_empty() && (!reboot.stop || here.blocked_for < LEAVES_WITHIN) => {
            blocked(LEAVES_WITHIN, why)
        }
        (Emptying, Some(_)) => voter.map_or(Enter(Rebooting), |why| blocked(PATIENCE, why)),
        (Refilling, Some(why)) if why.is_empty() => Enter(Done),
        (Refilling, Some(why)) => blocked(RETURNS_WITHIN, why),
    }
}

/// Why the leader ends a reboot whose present node has not ended it.
fn abandoned(reboot: &Reboot, turn: &Turn, nodes: &[Node], observed: &Observed, now: Timestamp) -> Option<String> {
    let Some(Node { name, .. }) = nodes.iter().find(|node| node.id == turn.node) else {
        return Some("its node was removed".to_owned());
    };
    let last_heard = observed.seen(turn.node).map_or(reboot.since, |seen| seen.since);
    let is_lost = observed.alive(turn.node).is_none()
        && (reboot.overdue(now).is_some() || now.since(last_heard.max(reboot.since)) >= PATIENCE);
    is_lost.then(|| format!("{name} has not returned within {} min", PATIENCE.as_secs() / 60))
}

/// The VMs that still have to move in the present phase, and those that should run where it has brought them.
fn awaited(view: &View<'_>, me: NodeId, phase: TurnPhase) -> Result<(Vec<Vm>, Vec<Vm>), ReadError> {
    if !matches!(phase, TurnPhase::Emptying | TurnPhase::Refilling) {
        return Ok(Default::default());
    }
    let vms = view.vms_brief()?.into_iter().map(|brief| brief.vm);
    let vms = vms.filter(|vm| vm.phase == Phase::Live && (vm.node == me || vm.has_home(me)));
    let (moving, mut moved): (_, Vec<_>) = vms.partition(|vm| match phase {
        TurnPhase::Emptying => vm.node == me && (vm.desired != Desired::Stopped || vm.moves.current.is_some()),
        _ => vm.has_home(me),
    });
    moved.retain(|vm| vm.desired == Desired::Running);
    Ok((moving, moved))
}

/// What a VM that has moved adds to [`Situation::vms`]: nothing once its node has started or resumed the guest.
fn unstarted(vm: &VmName, state: Option<VmState>, is_late: bool) -> Option<Option<String>> {
    let has_failed = state == Some(VmState::Failed);
    (has_failed || matches!(state, None | Some(VmState::Pending)))
        .then(|| (has_failed || is_late).then(|| format!("{vm} does not run; for the reason: waifuctl show {vm}")))
}

#[derive(Debug, Default)]
struct Driver {
    blocked: Option<((TaskId, TurnPhase), Instant)>,
    may_switch: Option<TaskId>,
    /// The reboot for which this run of the daemon has given the command.
    has_switched: Option<TaskId>,
}

pub(super) async fn maintain(control: Control) {
    let mut driver = Driver::default();
    let work = control.periodic.work("reboot", LOOK_EVERY).woken_by(control.consensus.applied());
    let work = work.at_most_every(LOOK_EVERY).retry_after(LOOK_EVERY);
    work.run(async move || Ok(driver.round(&control).await?)).await;
}

impl Driver {
    async fn round(&mut self, control: &Control) -> Result<Next, ControlError> {
        let (consensus, me) = (&control.consensus, control.node);
        let running = async || consensus.read(|view| Ok(view.reboot()?.filter(Reboot::is_running))).await;
        let Some(reboot) = running().await? else { return Ok(Next::WhenWoken) };
        if reboot.update.is_some() && reboot.since > control.clock.now() {
            return Ok(Next::After(reboot.since.since(control.clock.now()).min(Duration::from_mins(1))));
        }
        let is_mine = reboot.turn().is_some_and(|turn| turn.node == me);
        let leads = consensus.status().borrow().role == Role::Leader;
        // It may have been cancelled, which this node has not heard yet.
        let may_act = (is_mine || leads)
            && !control.power.is_shutting_down()
            && consensus.linearize(LINEARIZE_WITHIN).await.is_ok()
            && running().await?.as_ref() == Some(&reboot);
        let Some(turn) = reboot.turn().filter(|_| may_act) else { return Ok(Next::Interval) };
        let (nodes, now) = (consensus.read(|view| view.nodes()).await?, control.clock.now());
        let action = if consensus.history() != Some(reboot.history) {
            Action::Stop("the cluster was recovered or restored".to_owned())
        } else if is_mine {
            let blocked = self.blocked.filter(|(of, _)| *of == (reboot.id, turn.phase));
            let blocked_for = blocked.map(|(_, since)| since.elapsed()).unwrap_or_default();
            let may_switch = self.may_switch == Some(reboot.id);
            let here = Situation { blocked_for, may_switch, ..situation(control, &reboot, turn, &nodes).await? };
            let action = decide(&reboot, turn.phase, control.name.as_str(), &here, now);
            self.blocked =
                (action == Action::Blocked).then(|| blocked.unwrap_or(((reboot.id, turn.phase), Instant::now())));
            action
        } else {
            abandoned(&reboot, turn, &nodes, &control.observed(), now).map_or(Action::Wait, Action::Stop)
        };
        let command = match action {
            Action::Reboot if self.has_switched.replace(reboot.id) != Some(reboot.id) => {
                tracing::warn!("rebooting this host, because its turn has come");
                let Err(why) = control.power.host.switch(Switch::Reboot).await else { return Ok(Next::Interval) };
                RebootCommand::Stop(reboot.id, format!("{} could not reboot: {why}", control.name))
            }
            Action::Wait | Action::Blocked | Action::Reboot => return Ok(Next::Interval),
            Action::Enter(TurnPhase::Emptying) if reboot.update.is_some() => {
                RebootCommand::Updated(reboot.id, me, control.power.host.boot())
            }
            Action::Enter(phase) => {
                self.may_switch = (phase == TurnPhase::Rebooting).then_some(reboot.id);
                RebootCommand::Advance(reboot.id, me, phase)
            }
            Action::Stop(why) => RebootCommand::Stop(reboot.id, why),
        };
        Author::node(control).propose(consensus, Command::Migration(MigrationCommand::Reboot(command))).await?;
        Ok(Next::Interval)
    }
}

/// Why the cluster has less redundancy than it should: Ceph is not healthy, or a replica is behind although both its nodes answer.
pub async fn weakness(control: &Control) -> Result<Option<String>, ControlError> {
    let (observed, now) = (control.observed(), control.clock.now());
    let is_alive = |node| node == control.node || observed.alive(node).is_some();
    let behind = control.consensus.read(|view| view.vms_brief()).await?.into_iter().map(|brief| brief.vm).find(|vm| {
        vm.phase == Phase::Live
            && vm.moves.replica.as_ref().is_some_and(|replica| is_alive(vm.node) && is_alive(replica.node))
            && crate::view::replica(vm, &observed).is_some_and(|replica| replica.stale_at.is_none_or(|at| at.0 < now))
    });
    Ok(match behind {
        Some(Vm { name, .. }) => Some(format!("the replica of {name} is stale or incomplete")),
        None => control.failovers.ceph_weakness().await,
    })
}

async fn situation(control: &Control, reboot: &Reboot, turn: &Turn, nodes: &[Node]) -> Result<Situation, ControlError> {
    let (me, name, phase, observed) = (control.node, &control.name, turn.phase, control.observed());
    let voters = control.consensus.status().borrow().voters.clone();
    let is_missing = |node: &&Node| node.id != me && voters.contains(&node.id) && !observed.takes_part(node.id);
    let is_evacuated = nodes.iter().any(|node| node.id == me && node.evacuation.is_some());
    let stays = |vm: &Vm| {
        let why = match &vm.moves.stays {
            _ if vm.node != me && observed.alive(vm.node).is_none() => "its node is silent",
            _ if vm.moves.current.is_some() => return None,
            _ if phase == TurnPhase::Emptying && !is_evacuated => "a user has cordoned that node",
            _ if phase == TurnPhase::Refilling && is_evacuated => "a user is emptying that node",
            stay => &stay.as_ref()?.why,
        };
        let verb = if phase == TurnPhase::Emptying { "leave" } else { "return to" };
        Some(format!("{} does not {verb} {name}: {why}", vm.name))
    };
    let (moving, moved) = control.consensus.read(move |view| awaited(view, me, phase)).await?;
    let is_late = control.clock.now().since(reboot.since) >= PATIENCE;
    let not_running = moved
        .iter()
        .filter_map(|vm| unstarted(&vm.name, observed.alive(vm.node)?.vms.get(&vm.id).map(|seen| seen.state), is_late));
    let host = &control.power.host;
    Ok(Situation {
        has_rebooted: host.boot() != turn.boot,
        weakness: if reboot.update.is_some() && phase == TurnPhase::Waiting { weakness(control).await? } else { None },
        updated: match phase {
            TurnPhase::Updating => match host.update(reboot.id).await {
                Ok(true) => Some(Ok(host.allows(Switch::Reboot) && host.needs_reboot().await.is_some())),
                unfinished => unfinished.err().map(Err),
            },
            _ => None,
        },
        is_evacuated,
        missing_voter: nodes.iter().filter(|_| voters.contains(&me)).find(is_missing).map(|node| node.name.to_string()),
        vms: moving.iter().map(stays).chain(not_running).collect(),
        ..Situation::default()
    })
}

#[cfg(test)]
mod tests;
