//! What safety rules make of a VM's record, and how a lost replica is replaced.

use crate::{
    fixture::*,
    migrations::{by, record, with_vm},
    replicas::replicate,
};
use expect_test::expect_file;
use std::time::Duration;
use waifud_model::{
    change::VmChange,
    command::{Actor, Command},
    ids::TaskId,
    labels::Labels,
    level,
    migration::MigrationCommand,
    replica::Replica,
    safety::{Follow, KEPT_FOR, Place, SafetyCommand, SafetyRule},
    size::ByteSize,
    vm::Vm,
};

fn rule(replica: Option<u32>, is_automatic: bool, max_loss: &str) -> Command {
    let rule = SafetyRule { labels: Labels::default(), replica, is_automatic, max_loss: max_loss.parse().unwrap() };
    Command::Safety(SafetyCommand::SetRule(rule))
}

fn end_rule() -> Command {
    Command::Safety(SafetyCommand::DeleteRule(Labels::default()))
}

fn reset() -> Command {
    Command::Safety(SafetyCommand::ResetReplica { vm: vm_id(0), expect: None })
}

/// A replica on a node has that node's number as its id.
fn follow(node: Option<u8>) -> Command {
    let place = node.map(|n| Place {
        replica: Replica {
            id: TaskId::from_random(n.into()),
            node: node_id(n),
            name: new_node(n).name,
            every: 0,
            comparisons: 0,
        },
        beside_at_most: ByteSize::ZERO,
    });
    Command::Safety(SafetyCommand::Follow(Box::new(Follow { vm: vm_id(0), place, obstacle: None })))
}

fn change(change: VmChange) -> Command {
    Command::ChangeVm { vm: vm_id(0), change: Box::new(change), expect: None }
}

fn failover(word: &str) -> Command {
    change(VmChange { failover: word.parse().ok(), ..VmChange::default() })
}

/// What the VM has after its owner has followed the rules.
fn followed(bench: &mut Bench) -> String {
    assert!(by(bench, 0, follow(None)));
    let Vm { spec, moves, .. } = record(bench);
    format!("{:?} {} {}", moves.replica.map(|replica| replica.every), spec.failover, spec.max_loss)
}

fn under_rule() -> Bench {
    let mut bench = with_vm();
    bench.done(rule(Some(60), true, "5m"));
    assert!(by(&mut bench, 0, follow(Some(1))));
    assert_eq!(followed(&mut bench), "Some(60) automatic 5m");
    bench
}

fn follow_after(bench: &mut Bench, time: Duration) -> Option<Replica> {
    let at = bench.view().log_time().unwrap().plus(time);
    bench.apply(&envelope(Actor::Node(node_id(0)), &at.0.to_string(), at, follow(None))).unwrap().unwrap();
    record(bench).moves.replica
}

#[test]
fn vm_follows_its_rule_unless_a_person_has_chosen() {
    let mut bench = under_rule();
    bench.done(rule(Some(10), true, ""));
    assert_eq!(followed(&mut bench), "Some(10) automatic ");
    bench.done(replicate(None));
    assert_eq!(followed(&mut bench), "None manual ");
    assert!(!by(&mut bench, 0, follow(Some(1))));
    bench.done(replicate(Some(1)));
    bench.done(failover("manual"));
    assert_eq!(followed(&mut bench), "Some(60) manual ");
    bench.done(reset());
    bench.done(failover("default"));
    assert_eq!(followed(&mut bench), "Some(10) automatic ");
}

#[test]
fn only_the_owner_follows_and_not_beside_other_choices() {
    let mut bench = with_vm();
    bench.done(rule(Some(60), false, ""));
    bench.refused(follow(Some(1)));
    assert!(!by(&mut bench, 1, follow(Some(1))) && !by(&mut bench, 0, follow(Some(0))));
    bench.done(create(1, 1));
    assert!(!by(&mut bench, 0, follow(Some(1))) && by(&mut bench, 0, follow(Some(2))));
}

#[test]
fn ended_rule_deletes_its_replica_only_after_a_day() {
    let mut bench = under_rule();
    bench.done(end_rule());
    assert_eq!(followed(&mut bench), "Some(60) manual ");
    assert!(follow_after(&mut bench, KEPT_FOR - Duration::from_mins(1)).is_some());
    // A rule in between begins the day again.
    for command in [rule(Some(60), false, ""), end_rule()] {
        bench.done(command);
        assert!(follow_after(&mut bench, Duration::from_hours(1)).is_some());
    }
    let protect = |is_on| change(VmChange { protected: Some(is_on), ..VmChange::default() });
    bench.done(protect(true));
    assert!(follow_after(&mut bench, KEPT_FOR).is_some());
    bench.done(protect(false));
    assert!(follow_after(&mut bench, Duration::from_secs(1)).is_none());
    assert!(bench.view().has_replica_ended(vm_id(0), TaskId::from_random(1)).unwrap());
}

#[test]
fn replica_of_a_person_outlasts_rules_and_its_node() {
    let mut bench = with_vm();
    bench.done(replicate(Some(1)));
    bench.done(rule(Some(10), false, ""));
    bench.done(end_rule());
    assert!([(); 2].iter().all(|()| follow_after(&mut bench, KEPT_FOR).is_some()));
    bench.done(Command::RemoveNode { node: node_id(1), force: false });
    assert!(by(&mut bench, 0, follow(Some(2))));
    assert_eq!(followed(&mut bench), "Some(60) manual ");
}

#[test]
fn lost_replica_is_surplus_only_when_the_next_is_complete() {
    let is_surplus = |bench: &Bench| bench.view().is_replica_surplus(vm_id(0), TaskId::from_random(1)).unwrap();
    let mut bench = under_rule();
    bench.done(change(VmChange { protected: Some(true), ..VmChange::default() }));
    // Its node returns once.
    for node in [2, 1, 2] {
        assert!(by(&mut bench, 0, follow(Some(node))));
        let vm = record(&bench);
        assert!(vm.has_replica_on(node_id(1)) && vm.moves.is_healing == (node == 2) && !is_surplus(&bench));
    }
    assert!(by(&mut bench, 0, Command::Migration(MigrationCommand::SwitchReplica(vm_id(0), TaskId::from_random(2)))));
    assert!(record(&bench).has_replica_on(node_id(2)) && is_surplus(&bench));
}

#[test]
fn vm_that_cannot_comply_says_why_once() {
    let mut bench = with_vm();
    bench.done(rule(None, true, ""));
    assert_eq!([(); 2].map(|()| followed(&mut bench)), ["None manual "; 2]);
    assert!(record(&bench).moves.unmet.unwrap().contains("no rule gives it a replica"));
    let events = bench.view().events(&waifud_consensus::state::EventQuery::first(1000)).unwrap();
    assert_eq!(events.iter().flat_map(|event| &event.changes).filter(|change| change.field == "unmet").count(), 1);
}

#[test]
fn rule_that_could_never_be_met_is_refused() {
    let mut bench = with_vm();
    for refused in [rule(None, false, ""), rule(Some(5), false, ""), rule(Some(60), true, "1m")] {
        bench.refused(refused);
    }
}

#[test]
fn events_of_rules_do_not_hide_a_removed_disk() {
    let mut bench = with_vm();
    let set_disk = |size| change(VmChange { disks: [("data".parse().unwrap(), size)].into(), ..VmChange::default() });
    bench.done(set_disk(Some(ByteSize::gib(1))));
    let disk = record(&bench).spec.hardware.disks.remove(0);
    bench.done(rule(Some(60), true, "5m"));
    assert!(by(&mut bench, 0, follow(Some(1))));
    for command in [rule(Some(10), true, ""), failover("automatic"), failover("manual"), end_rule(), reset()] {
        bench.done(command);
        followed(&mut bench);
    }
    bench.done(set_disk(None));
    assert!(bench.view().was_disk_removed(vm_id(0), &disk.name, disk.born).unwrap());
}

#[test]
fn commands_for_safety_keep_their_bytes() {
    let mut lines = String::new();
    for command in [rule(Some(60), true, "5m"), end_rule(), reset(), follow(Some(1)), failover("default")] {
        assert_eq!(command.level(), level::FIFTH);
        lines += &format!("{} {}\n", command.verb(), rmp_serde::to_vec_named(&command).unwrap().escape_ascii());
    }
    expect_file!["golden/safety.txt"].assert_eq(&lines);
}
