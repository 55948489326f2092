//! Takes this node's turn in a [reboot](waifud_model::reboot). The leader only ends one whose node cannot.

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
    node::Node,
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

/// What the node knows whose turn it is.
#[derive(Debug, Clone, Default)]
struct Situation {
    has_rebooted: bool,
    /// Whether this run of the daemon has begun the phase `Rebooting`. Another one cannot know whether the command was given.
    may_switch: bool,
    is_evacuated: bool,
    /// A voter that does not answer, if this node votes.
    missing_voter: Option<String>,
    /// The VMs that have to leave or to return, each with the reason if it does not.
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
    let voter = here.missing_voter.as_ref().map(|other| format!("{other} votes too, and does not answer"));
    match (phase, stays) {
        (Waiting, _) if is_late => Stop(voter.unwrap_or_else(|| format!("{name} has not begun within {minutes} min"))),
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

/// The VMs that the present phase waits for.
fn awaited(view: &View<'_>, me: NodeId, phase: TurnPhase) -> Result<Vec<Vm>, ReadError> {
    let mut vms = match phase {
        TurnPhase::Emptying => view.vms_on(me)?,
        TurnPhase::Refilling => view.vms_brief()?.into_iter().map(|brief| brief.vm).collect(),
        _ => Vec::new(),
    };
    let runs_here = |vm: &Vm| vm.desired != Desired::Stopped || vm.moves.current.is_some();
    vms.retain(|vm| {
        vm.phase == Phase::Live && if phase == TurnPhase::Emptying { runs_here(vm) } else { vm.has_home(me) }
    });
    Ok(vms)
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
            let here = Situation { blocked_for, may_switch, ..situation(control, turn, &nodes).await? };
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

async fn situation(control: &Control, turn: &Turn, nodes: &[Node]) -> Result<Situation, ControlError> {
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
    Ok(Situation {
        has_rebooted: control.power.host.boot() != turn.boot,
        is_evacuated,
        missing_voter: nodes.iter().filter(|_| voters.contains(&me)).find(is_missing).map(|node| node.name.to_string()),
        vms: control.consensus.read(move |view| awaited(view, me, phase)).await?.iter().map(stays).collect(),
        ..Situation::default()
    })
}

#[cfg(test)]
mod tests {
    use super::{Action::*, TurnPhase::*, *};

    fn action(phase: TurnPhase, stop: bool, minutes: u64, change: impl FnOnce(&mut Situation)) -> Action {
        let (id, since) = (TaskId::from_random(1), Timestamp(0));
        let has_cordoned = matches!(phase, Emptying | Rebooting);
        let reboot = super::Reboot {
            id,
            history: 0,
            restart: false,
            stop,
            turns: Vec::new(),
            since,
            has_cordoned,
            stopped: None,
        };
        let blocked_for = Duration::from_mins(minutes);
        let mut here = Situation { is_evacuated: has_cordoned, may_switch: true, blocked_for, ..Situation::default() };
        change(&mut here);
        decide(&reboot, phase, "n1", &here, since.plus(blocked_for))
    }

    #[test]
    fn voter_goes_down_only_while_the_others_answer() {
        let silent = |here: &mut Situation| here.missing_voter = Some("n2".to_owned());
        assert_eq!([Waiting, Emptying, Rebooting].map(|phase| action(phase, true, 1, silent)), [Wait, Blocked, Wait]);
        for phase in [Waiting, Emptying] {
            assert_eq!(action(phase, true, 20, silent), Stop("n2 votes too, and does not answer".to_owned()));
        }
    }

    #[test]
    fn vm_that_stays_stops_it_unless_that_may_shut_down() {
        let stays = |here: &mut Situation| here.vms = vec![Some("why".to_owned())];
        assert_eq!([false, true].map(|stop| action(Emptying, stop, 0, stays)), [Blocked, Blocked]);
        assert_eq!(
            [false, true].map(|stop| action(Emptying, stop, 1, stays)),
            [Stop("why".to_owned()), Enter(Rebooting)]
        );
        assert_eq!(action(Emptying, true, 60, |here| here.vms = vec![Some("why".to_owned()), None]), Wait);
        assert_eq!([1, 3].map(|minutes| action(Refilling, true, minutes, stays)), [Blocked, Stop("why".to_owned())]);
    }

    #[test]
    fn request_holds_for_one_boot_and_twenty_minutes() {
        let rebooted = |here: &mut Situation| here.has_rebooted = true;
        let after = [Waiting, Emptying, Rebooting].map(|phase| action(phase, false, 1, rebooted));
        assert_eq!(after, [Enter(Done), Enter(Refilling), Enter(Refilling)]);
        assert_eq!(action(Rebooting, false, 1, |_| ()), Action::Reboot);
        assert!(matches!(action(Rebooting, false, 1, |here| here.may_switch = false), Stop(_)));
        assert!(matches!(action(Rebooting, false, 20, |_| ()), Stop(_)));
        assert!(matches!(action(Rebooting, false, 20, rebooted), Stop(_)));
        assert!(matches!(action(Rebooting, true, 1, |here| here.is_evacuated = false), Stop(_)));
    }
}
