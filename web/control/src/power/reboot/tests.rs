//! What a node does in each phase of its turn.

use super::{Action::*, TurnPhase::*, *};
use waifud_model::reboot::HostUpdate;

fn action(phase: TurnPhase, stop: bool, minutes: u64, change: impl FnOnce(&mut Situation)) -> Action {
    action_in(None, phase, stop, minutes, change)
}

fn action_in(
    update: Option<HostUpdate>,
    phase: TurnPhase,
    stop: bool,
    minutes: u64,
    change: impl FnOnce(&mut Situation),
) -> Action {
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
        update,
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
    assert_eq!([false, true].map(|stop| action(Emptying, stop, 1, stays)), [Stop("why".to_owned()), Enter(Rebooting)]);
    assert_eq!(action(Emptying, true, 60, |here| here.vms = vec![Some("why".to_owned()), None]), Wait);
    assert_eq!([1, 3].map(|minutes| action(Refilling, true, minutes, stays)), [Blocked, Stop("why".to_owned())]);
}

#[test]
fn guest_that_does_not_run_after_its_move_stops_it() {
    let after_move = |state, is_late| {
        let vms = Vec::from_iter(unstarted(&"web".parse().unwrap(), state, is_late));
        action(Emptying, false, 1, |here| here.vms = vms)
    };
    let stop = || Stop("web does not run; for the reason: waifuctl show web".to_owned());
    assert_eq!(after_move(Some(VmState::Running), true), Enter(Rebooting));
    assert_eq!(after_move(Some(VmState::Failed), false), stop());
    assert_eq!([false, true].map(|is_late| after_move(None, is_late)), [Wait, stop()]);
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

#[test]
fn update_waits_for_redundancy_and_reboots_only_if_asked_and_needed() {
    let of = |reboots| Some(HostUpdate { reboots });
    let weak = |here: &mut Situation| here.weakness = Some("why".to_owned());
    assert_eq!(
        [1, 20].map(|minutes| action_in(of(false), Waiting, false, minutes, weak)),
        [Wait, Stop("why".to_owned())]
    );
    assert_eq!(action_in(of(true), Waiting, false, 1, |here| here.has_rebooted = true), Enter(Updating));
    let with_silent =
        |reboots| action_in(of(reboots), Waiting, false, 1, |here| here.missing_voter = Some("n2".to_owned()));
    assert_eq!([false, true].map(with_silent), [Enter(Updating), Wait]);
    let after =
        |reboots, minutes, updated| action_in(of(reboots), Updating, false, minutes, |here| here.updated = updated);
    let ends = [(false, true), (true, false), (true, true)].map(|(asked, needed)| after(asked, 1, Some(Ok(needed))));
    assert_eq!(ends, [Enter(Done), Enter(Done), Enter(Emptying)]);
    assert_eq!(after(true, 1, Some(Err("why".to_owned()))), Stop("on n1, why".to_owned()));
    assert_eq!(after(true, 119, None), Wait);
    assert!(matches!(after(true, 120, None), Stop(_)));
}
