//! Passive VMs, what a restored VM takes over from the one that it replaces, and undoing that.

use crate::{
    backups::{backup, bench, record, restore, schedule, set_target},
    firewall::change,
    fixture::*,
    forwards::{self, outcomes},
    replicas::replicate,
};
use expect_test::expect;
use waifud_model::{
    backup::{BackupCommand, UndoRestore},
    change::VmChange,
    command::{Actor, Command},
    failover::FailoverPolicy,
    forward::{Forward, ForwardCommand, ForwardTarget},
    ids::TaskId,
    labels::LabelPatch,
    level,
    replica::Replica,
    size::ByteSize,
    storage::ScheduleTarget,
    vm::{Desired, Vm},
};

pub(crate) fn undo(restored: u8, replaced: u8) -> Command {
    let undo = UndoRestore { restored: vm_id(restored), replaced: vm_id(replaced), stopped: false };
    Command::Backup(BackupCommand::UndoRestore(undo))
}

fn to_labels(pairs: &[(&str, &str)]) -> Forward {
    Forward { target: ForwardTarget::Labels(labels(pairs)), ..Forward::to_vm(vm_id(0), "8080:80".parse().unwrap()) }
}

fn add(forward: Forward) -> Command {
    Command::Forward(ForwardCommand::Add { forward, replace: false })
}

#[test]
fn replaced_vm_keeps_its_labels_only_to_stay_closed() {
    let mut bench = bench();
    let was = record(&bench, 0);
    bench.done(Command::Backup(restore(&was, 1, 1, Some(0))));
    let both = [0, 1].map(|n| record(&bench, n));
    assert!(both.iter().all(|vm| vm.spec.labels == was.spec.labels));
    assert_eq!(both.each_ref().map(|vm| to_labels(&[("env", "prod")]).reaches(vm)), [false, true]);
    assert_eq!(both.each_ref().map(|vm| ScheduleTarget::Labels(was.spec.labels.clone()).includes(vm)), [false, true]);
}

#[test]
fn before_the_fifth_level_it_loses_them() {
    let mut bench = Bench::before_upgrade(2, level::BASE);
    bench.done(create(0, 0));
    bench.done(Command::Backup(restore(&record(&bench, 0), 1, 1, Some(0))));
    let old = record(&bench, 0);
    assert!(old.spec.labels.is_empty() && !old.spec.passive && old.history.replacement.is_none());
}

#[test]
fn token_with_a_scope_gains_nothing_by_ending_passive() {
    let mut bench = forwards::bench();
    let passive = |passive| change(0, VmChange { passive: Some(passive), ..VmChange::default() });
    let holder = Actor::Token(token_id(22));
    assert_eq!(outcomes(&mut bench, &holder, [passive(true), passive(false), passive(true)]), "done\n".repeat(3));
    let labels = LabelPatch([("app".to_owned(), Some("db".to_owned()))].into());
    bench.done(change(0, VmChange { labels, ..VmChange::default() }));
    bench.done(add(to_labels(&[("app", "db")])));
    expect![[r#"
        with app=db, the VM would get the traffic of a forward outside the scope
    "#]]
    .assert_eq(&outcomes(&mut bench, &holder, [passive(false)]));
}

#[test]
fn restored_vm_gets_the_failover_and_a_replica_that_fits() {
    for (on, fits) in [(1, true), (2, false), (0, false)] {
        let mut bench = Bench::cluster(3);
        let protect = VmChange { failover: Some(FailoverPolicy::Automatic), ..VmChange::default() };
        for command in [create(0, 0), Command::Backup(set_target("nas", "r1")), replicate(Some(1)), change(0, protect)]
        {
            bench.done(command);
        }
        bench.done(Command::SetCordon { node: node_id(2), cordoned: true });
        let was = record(&bench, 0);
        let replica = Replica {
            id: TaskId::from_random(8),
            node: node_id(on),
            name: new_node(on).name,
            every: 60,
            comparisons: 0,
        };
        let mut command = restore(&was, 1, 0, Some(0));
        if let BackupCommand::Restore(restore) = &mut command {
            restore.replaces.as_mut().unwrap().replica = Some(replica.clone());
        }
        let command = Command::Backup(command);
        assert_eq!(command.level(), level::FIFTH);
        let held = |bench: &Bench| bench.view().reserved(node_id(1)).unwrap().memory;
        let before = held(&bench);
        bench.done(command);
        let new = record(&bench, 1);
        assert_eq!((new.moves.replica, new.spec.failover), (fits.then_some(replica), FailoverPolicy::Automatic));
        assert_eq!(held(&bench), before + if fits { before } else { ByteSize::ZERO });
        assert_eq!(record(&bench, 0).moves.replica, was.moves.replica, "it may be newer than the backup");
    }
}

#[test]
fn undoing_restores_gives_everything_back_step_by_step() {
    let mut bench = bench();
    bench.done(Command::Backup(schedule()));
    bench.done(add(Forward::to_vm(vm_id(0), "2222:22".parse().unwrap())));
    bench.by(Actor::Node(node_id(0)), Command::Backup(BackupCommand::Record(Box::new(backup(1))))).unwrap();
    let belongings = |bench: &Bench| {
        let view = bench.view();
        (view.forwards().unwrap(), view.backup_schedules().unwrap(), view.backups().unwrap())
    };
    let (was, had) = (record(&bench, 0), belongings(&bench));
    bench.done(Command::Backup(restore(&was, 1, 1, Some(0))));
    bench.done(Command::Backup(restore(&was, 2, 0, Some(1))));
    let power = |desired| Command::SetPower { vm: vm_id(0), desired, grace: None, expect: None, asked: None };
    let (start, stop) = (power(Desired::Running), power(Desired::Stopped));
    let commands = [undo(2, 0), undo(1, 0), undo(2, 1), undo(2, 1), start, undo(1, 0), stop, undo(1, 0), undo(0, 1)];
    expect![[r#"
        vm: vm0 has not replaced vm100
        vm: vm101 was replaced too; first undo the restore of vm0
        done
        vm: vm101 has not replaced vm0
        done
        vm: vm100 gets another address, so first stop it: waifuctl stop vm100
        done
        done
        vm: vm0 has not replaced vm100
    "#]]
    .assert_eq(&outcomes(&mut bench, &local(), commands));
    let back = record(&bench, 0);
    assert_eq!(Vm { generation: was.generation, power_at: was.power_at, ..back }, was);
    assert_eq!(belongings(&bench), had);
    for aside in [1, 2].map(|n| record(&bench, n)) {
        assert!(aside.spec.passive && aside.desired == Desired::Stopped && aside.guest_id() == aside.id, "{aside:?}");
    }
    expect!["81a64261636b757081ab556e646f526573746f726583a8726573746f726564c410ec210101010141018101010101010101a87265706c61636564c410ec200000000040008000000000000000a773746f70706564c2"].assert_eq(&crate::golden::hex(&rmp_serde::to_vec_named(&undo(1, 0)).unwrap()));
}
