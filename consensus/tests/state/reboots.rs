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
        HostUpdate, Reboot,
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
    command(Begin(request()))
}

fn request() -> Box<Reboot> {
    let turns = [0, 1].map(|node| Turn { node: node_id(node), boot: "b".to_owned(), phase: Waiting }).into();
    let (restart, stop, has_cordoned, stopped, update) = Default::default();
    Box::new(Reboot { id: id(), history: 0, restart, stop, turns, since: START, has_cordoned, stopped, update })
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

#[test]
fn update_keeps_its_time_and_ends_the_boot_in_which_it_ran() {
    let (mut bench, mut update) = (with_vm(), request());
    let at = START.plus(std::time::Duration::from_hours(100));
    (update.since, update.update) = (at, Some(HostUpdate { reboots: true }));
    assert_eq!(command(Begin(update.clone())).level(), waifud_model::level::FIFTH);
    bench.done(command(Begin(update)));
    assert_eq!(bench.view().reboot().unwrap().unwrap().since, at);
    assert!(advance(&mut bench, 0, Updating) && !is_cordoned(&bench, 0));
    let updated = |node| command(Updated(id(), node_id(node), "later".to_owned()));
    assert!(!by(&mut bench, 1, updated(1)) && by(&mut bench, 0, updated(0)) && is_cordoned(&bench, 0));
    let turns = bench.view().reboot().unwrap().unwrap().turns;
    assert_eq!([&turns[0].boot, &turns[1].boot], ["later", "b"]);
}
