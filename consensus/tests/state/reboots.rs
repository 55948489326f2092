//! The turns of a reboot, and what they do to their nodes.

use crate::{
    fixture::*,
    migrations::{by, with_vm},
};
use waifud_model::{
    command::Command,
    ids::TaskId,
    migration::MigrationCommand,
    reboot::{
        Reboot,
        RebootCommand::{self, *},
        Turn,
        TurnPhase::{self, *},
    },
};

fn command(command: RebootCommand) -> Command {
    Command::Migration(MigrationCommand::Reboot(command))
}

fn id() -> TaskId {
    TaskId::from_random(1)
}

fn begin() -> Command {
    let turns = [0, 1].map(|node| Turn { node: node_id(node), boot: "b".to_owned(), phase: Waiting }).into();
    let (restart, stop, has_cordoned, stopped) = Default::default();
    command(Begin(Box::new(Reboot { id: id(), history: 0, restart, stop, turns, since: START, has_cordoned, stopped })))
}

fn advance(bench: &mut Bench, node: u8, phase: TurnPhase) -> bool {
    by(bench, node, command(Advance(id(), node_id(node), phase)))
}

pub(crate) fn one_of_each() -> Vec<Command> {
    let more = [Advance(id(), node_id(0), Emptying), Stop(id(), "why".to_owned()), Cancel(id()), ShutDown];
    [begin()].into_iter().chain(more.map(command)).collect()
}

fn begun() -> Bench {
    let mut bench = with_vm();
    assert!(!by(&mut bench, 0, begin()), "only an administrator may");
    bench.done(begin());
    bench
}

fn is_cordoned(bench: &Bench, node: u8) -> bool {
    bench.view().node(node_id(node)).unwrap().unwrap().cordoned
}

#[test]
fn hosts_take_turns_and_keep_a_users_cordon() {
    let mut bench = begun();
    bench.done(Command::SetCordon { node: node_id(1), cordoned: true });
    assert!(bench.refused(begin()).contains("already"));
    for node in [0, 1] {
        for phase in [Emptying, Rebooting, Refilling, Done] {
            assert!(!advance(&mut bench, 1 - node, phase));
            assert!(advance(&mut bench, node, phase) && !advance(&mut bench, node, phase));
            assert_eq!(is_cordoned(&bench, node), node == 1 || phase <= Rebooting);
        }
    }
    bench.done(begin());
}

#[test]
fn every_end_restores_the_emptied_node() {
    for end in [Stop(id(), "why".to_owned()), Cancel(id()), ShutDown] {
        let mut bench = begun();
        assert!(advance(&mut bench, 0, Emptying));
        if !by(&mut bench, 2, command(end.clone())) {
            bench.done(command(end));
        }
        assert!(!is_cordoned(&bench, 0) && !advance(&mut bench, 0, Rebooting));
        bench.done(begin());
    }
}
