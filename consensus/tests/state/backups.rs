//! Targets, the list of backups, and restored VMs.

use crate::fixture::*;
use expect_test::expect;
use waifud_model::{
    backup::{
        Access, BackedUp, Backup, BackupCommand, BackupSchedule, BootOutcome, Damage, FailedBackup, Proof, Replaced,
        RestoreVm, Verdict,
    },
    change::VmChange,
    command::{Actor, Command, CreateVm, PreservedState},
    digest::Sha256,
    hardware::DataDisk,
    ids::Generation,
    invariant,
    labels::LabelPatch,
    level,
    name::TargetName,
    size::ByteSize,
    storage::{DiskHistory, Identity, Lead, RuleChange, ScheduleTarget, Series, StorageCommand},
    time::Timestamp,
    vm::{Desired, Mac, Vm, VmSpec},
};

pub(crate) fn nas() -> TargetName {
    "nas".parse().unwrap()
}

fn node(n: u8) -> Actor {
    Actor::Node(node_id(n))
}

pub(crate) fn set_target(name: &str, repository: &str) -> BackupCommand {
    let access = Access {
        location: "/mnt/nas".to_owned(),
        password: "hunter2".to_owned(),
        user: None,
        secret: None,
        region: None,
        ca: None,
    };
    BackupCommand::SetTarget {
        name: name.parse().unwrap(),
        access: Box::new(access),
        repository: repository.to_owned(),
        rate: None,
        read_only: false,
    }
}

fn id(n: u8) -> Sha256 {
    Sha256([n; 32])
}

/// A scheduled backup of VM 0.
pub(crate) fn backup(n: u8) -> Backup {
    Backup {
        id: id(n),
        target: nas(),
        of: Some(BackedUp {
            vm: vm_id(0),
            guest: vm_id(0),
            name: vm_name(0),
            live: true,
            frozen: false,
            labels: None,
            by_scope: false,
        }),
        node: "node0".parse().unwrap(),
        at: Timestamp(n.into()),
        order: n.into(),
        scheduled: true,
        disks: [("root.raw".to_owned(), ByteSize::gib(1))].into(),
        size: ByteSize::gib(1),
        added: ByteSize::mib(4),
        proof: Proof::default(),
        deleted: false,
        foreign: false,
        copy_of: None,
    }
}

pub(crate) fn schedule() -> BackupCommand {
    let vms = Some(ScheduleTarget::Vm(vm_id(0)));
    BackupCommand::SetSchedule(BackupSchedule {
        vms,
        target: nas(),
        every: "1d".parse().unwrap(),
        keep: "7d".parse().unwrap(),
        at: None,
        verify_at: None,
        boot_test: None,
        copy_to: None,
    })
}

/// Restores the guest of `was` as VM `n`, with the name of VM 0.
pub(crate) fn restore(was: &Vm, n: u8, on: u8, replaces: Option<u8>) -> BackupCommand {
    let history =
        DiskHistory { identity: Some(Identity { id: was.guest_id(), mac: was.mac }), ..DiskHistory::default() };
    let past = Some(PreservedState {
        ip: was.ip,
        generation: Generation(0),
        instance: 1,
        disk_life: 1,
        reboots: 0,
        history,
        epoch: None,
    });
    let replaces = replaces.map(|old| Replaced { vm: vm_id(old), name: vm_name(100 + old), replica: None });
    let create = CreateVm { name: vm_name(0), past, ..vm(n, on) };
    BackupCommand::Restore(Box::new(RestoreVm { backup: id(1), create, replaces }))
}

/// One command of each kind with who may issue it, in an order that is valid after VM 0 was created.
pub(crate) fn one_of_each() -> Vec<(Actor, Command)> {
    let was = vm(0, 0).record("10.77.0.99".parse().unwrap(), START);
    let commands = [
        (local(), set_target("nas", "r1")),
        (local(), BackupCommand::ConfirmSheet(nas())),
        (local(), BackupCommand::SetNotify(Box::default())),
        (local(), schedule()),
        (
            node(0),
            BackupCommand::Fail(FailedBackup { vm: Some(vm_id(0)), target: nas(), why: "it is full".to_owned() }),
        ),
        (node(0), BackupCommand::Record(Box::new(backup(1)))),
        (node(0), BackupCommand::Sync { target: nas(), found: vec![backup(2), backup(3)], gone: vec![id(9)] }),
        (node(0), BackupCommand::Verify(id(2), Verdict::Booted)),
        (node(0), BackupCommand::Expire(vec![id(1)])),
        (local(), BackupCommand::Read(id(3))),
        (local(), BackupCommand::Delete(id(3))),
        (node(0), BackupCommand::Claim { target: nas(), replaces: None }),
        (node(0), BackupCommand::Release { target: nas(), problem: None }),
        (local(), BackupCommand::DeleteSchedule { vms: Some(ScheduleTarget::Vm(vm_id(0))), target: nas() }),
        (local(), restore(&was, 1, 0, Some(0))),
        (local(), BackupCommand::RemoveTarget(nas())),
    ];
    commands.map(|(actor, command)| (actor, Command::Backup(command))).into()
}

/// Two nodes, VM 0 on the first, and the target.
pub(crate) fn bench() -> Bench {
    let mut bench = Bench::cluster(2);
    bench.done(create(0, 0));
    bench.done(Command::Backup(set_target("nas", "r1")));
    bench
}

fn by_node(bench: &mut Bench, n: u8, command: BackupCommand) -> Result<(), String> {
    bench.by(node(n), Command::Backup(command)).map(drop).map_err(|reject| reject.to_string())
}

pub(crate) fn record(bench: &Bench, n: u8) -> Vm {
    assert_eq!(invariant::check(&bench.view().whole().unwrap()), []);
    bench.view().vm(vm_id(n)).unwrap().unwrap()
}

#[test]
fn each_command_needs_its_actor_and_leaves_no_secret() {
    let mut bench = bench();
    for (actor, command) in one_of_each() {
        let others = [Actor::Token(token_id(10)), if actor == local() { node(0) } else { local() }];
        for other in others {
            assert!(bench.by(other, command.clone()).is_err(), "{command:?}");
        }
        assert!(!format!("{command:?}").contains("hunter2"));
        bench.by(actor, command).unwrap();
    }
    let events = bench.view().events(&waifud_consensus::state::EventQuery::first(1000)).unwrap();
    assert!(!format!("{events:?}").contains("hunter2"));
    assert_eq!((bench.view().backups().unwrap(), bench.view().backup_targets().unwrap()), (vec![], vec![]));
}

#[test]
fn name_and_repository_belong_together() {
    let mut bench = bench();
    expect!["name: target nas is another repository"]
        .assert_eq(&bench.refused(Command::Backup(set_target("nas", "r2"))));
    expect!["location: this repository is the target nas already"]
        .assert_eq(&bench.refused(Command::Backup(set_target("b", "r1"))));
}

#[test]
fn last_intact_backup_never_expires() {
    let mut bench = bench();
    let manual = Backup { scheduled: false, ..backup(1) };
    by_node(
        &mut bench,
        0,
        BackupCommand::Sync { target: nas(), found: vec![manual, backup(2), backup(3)], gone: vec![] },
    )
    .unwrap();
    by_node(&mut bench, 0, BackupCommand::Verify(id(3), Verdict::Damaged(broken()))).unwrap();
    for n in [1, 2] {
        assert!(by_node(&mut bench, 0, BackupCommand::Expire(vec![id(n)])).is_err(), "{n}");
    }
    bench.done(Command::DeleteVm { vm: vm_id(0), expect: None, now: true });
    bench.by(node(0), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    assert!(bench.view().backups().unwrap().iter().map(|backup| backup.deleted).eq([false; 3]));
}

fn broken() -> Damage {
    Damage::Broken("a pack is missing".to_owned())
}

#[test]
fn passed_check_clears_damage_but_not_a_difference_from_the_disk() {
    for passed in [Verdict::Verified, Verdict::Booted] {
        let mut bench = bench();
        by_node(&mut bench, 0, BackupCommand::Sync { target: nas(), found: vec![backup(1)], gone: vec![] }).unwrap();
        for (why, stays) in
            [(broken(), None), (Damage::Differs, Some(Damage::Differs)), (broken(), Some(Damage::Differs))]
        {
            for verdict in [Verdict::Damaged(why), passed.clone()] {
                by_node(&mut bench, 0, BackupCommand::Verify(id(1), verdict)).unwrap();
            }
            assert_eq!(bench.view().backup(id(1)).unwrap().unwrap().proof.damage, stays);
        }
    }
}

#[test]
fn one_node_prunes_at_a_time() {
    let mut bench = bench();
    let claim = |replaces: Option<u8>| BackupCommand::Claim { target: nas(), replaces: replaces.map(node_id) };
    by_node(&mut bench, 0, claim(None)).unwrap();
    assert_eq!(by_node(&mut bench, 1, claim(None)), Err("target: another node prunes nas".to_owned()));
    by_node(&mut bench, 1, claim(Some(0))).unwrap();
    assert!(by_node(&mut bench, 0, BackupCommand::Release { target: nas(), problem: None }).is_err());
}

#[test]
fn restored_vm_takes_over_name_identity_and_schedule() {
    for on in [0, 1] {
        let mut bench = bench();
        bench.done(Command::Backup(schedule()));
        let was = record(&bench, 0);
        bench.done(Command::Backup(restore(&was, 1, on, Some(0))));
        let [old, new] = [0, 1].map(|n| record(&bench, n));
        assert_eq!((&new.name, new.ip, new.mac, new.instance_id()), (&was.name, was.ip, was.mac, was.instance_id()));
        assert_eq!((&old.name, old.desired, old.spec.passive), (&vm_name(100), Desired::Stopped, true));
        assert!(old.instance_id() != was.instance_id() && old.power_at > was.power_at);
        assert_eq!(bench.view().backup_schedules().unwrap()[0].vms, Some(ScheduleTarget::Vm(new.id)));

        bench.done(Command::Backup(restore(&was, 2, 1, Some(1))));
        assert_eq!(record(&bench, 2).mac, was.mac);
    }
}

#[test]
fn inherited_mac_is_never_given_out_twice() {
    let mut bench = bench();
    let was = record(&bench, 0);
    bench.done(Command::Backup(restore(&was, 1, 1, Some(0))));
    bench.done(Command::DeleteVm { vm: vm_id(0), expect: None, now: false });
    bench.by(node(0), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    let undeleted = CreateVm { name: vm_name(9), past: Some(PreservedState::from(&was)), ..vm(0, 0) };
    bench.done(Command::CreateVm(Box::new(undeleted)));
    assert_ne!(record(&bench, 0).ip, was.ip);

    bench.done(Command::RenameVm { vm: vm_id(1), name: vm_name(8), expect: None });
    bench.done(Command::Backup(restore(&was, 2, 0, None)));
    let second = record(&bench, 2);
    assert_eq!((second.mac, second.guest_id()), (Mac::of(second.ip), second.id));
}

/// Deletes VM 0, and returns the command that undoes it.
pub(crate) fn delete(bench: &mut Bench) -> CreateVm {
    bench.done(Command::DeleteVm { vm: vm_id(0), expect: None, now: false });
    CreateVm { past: Some(PreservedState::from(&record(bench, 0))), ..vm(0, 0) }
}

#[test]
fn undelete_brings_schedules_back_although_the_name_was_taken_meanwhile() {
    let mut bench = bench();
    bench.done(Command::Backup(schedule()));
    let schedules = bench.view().backup_schedules().unwrap();
    let undo = delete(&mut bench);
    bench.done(Command::CreateVm(Box::new(CreateVm { name: vm_name(0), ..vm(1, 1) })));
    let leaving = record(&bench, 0);
    assert_eq!((&leaving.name, leaving.last_name()), (&vm_id(0).into(), &vm_name(0)));
    bench.by(node(0), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    assert_eq!(bench.view().backup_schedules().unwrap(), []);
    bench.done(Command::CreateVm(Box::new(CreateVm { name: vm_name(2), ..undo })));
    assert_eq!(bench.view().backup_schedules().unwrap(), schedules);
    assert_eq!(record(&bench, 0).last_name(), &vm_name(2));
}

#[test]
fn undeleted_vm_does_not_share_the_guest_of_a_restored_one() {
    let mut bench = bench();
    by_node(&mut bench, 0, BackupCommand::Record(Box::new(backup(1)))).unwrap();
    let was = record(&bench, 0);
    let undo = delete(&mut bench);
    bench.by(node(0), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    bench.done(Command::Backup(restore(&was, 1, 0, None)));
    bench.done(Command::CreateVm(Box::new(CreateVm { name: vm_name(2), ..undo })));
    assert_eq!(record(&bench, 1).guest_id(), vm_id(0));
    assert_ne!(record(&bench, 0).guest_id(), vm_id(0));
    assert_eq!(bench.view().backup(id(1)).unwrap().unwrap().of.unwrap().vm, vm_id(1), "its fate counts for --lost");
}

#[test]
fn backup_is_not_restored_over_another_guest() {
    let mut bench = bench();
    by_node(&mut bench, 0, BackupCommand::Record(Box::new(backup(1)))).unwrap();
    let was = record(&bench, 0);
    delete(&mut bench);
    bench.done(Command::CreateVm(Box::new(CreateVm { name: vm_name(0), ..vm(1, 1) })));
    assert!(bench.refused(Command::Backup(restore(&was, 2, 1, Some(1)))).contains("of another VM"));
}

#[test]
fn further_commands_keep_their_bytes() {
    let mut bench = bench();
    bench.done(Command::Backup(schedule()));
    let disk = DataDisk { name: "data".parse().unwrap(), slot: 0, size: ByteSize::gib(1), born: Generation::FIRST };
    let commands = [
        Command::Backup(BackupCommand::Keep(id(1))),
        Command::Storage(StorageCommand::Retain(Series { vm: Some(vm_id(0)), target: Some(nas()) }, RuleChange::Now)),
        Command::Storage(StorageCommand::ForgetDetached(vm_id(0), disk)),
        Command::CreateVm(Box::new(delete(&mut bench))),
        crate::ahead::report(record(&bench, 0), Lead::Disks),
        Command::Storage(StorageCommand::ForgetAhead(vm_id(0))),
        Command::Storage(StorageCommand::Adopt(vm_id(0))),
        Command::Backup(BackupCommand::BeginHistory(7, START)),
        Command::Backup(BackupCommand::ChangeAlerts(Vec::new())),
        Command::Backup(BackupCommand::SetNotify(Box::new(waifud_model::backup::Notify {
            ntfy: Some("a".into()),
            ..Default::default()
        }))),
        Command::Backup(BackupCommand::Sync {
            target: nas(),
            found: vec![Backup { foreign: true, ..backup(1) }],
            gone: vec![],
        }),
        Command::CreateVm(Box::new(CreateVm { beside_at_most: Some(2), ..vm(1, 0) })),
        Command::CreateVm(Box::new(CreateVm { address: Some([10, 77, 0, 40].into()), ..vm(1, 0) })),
        Command::CreateVm(Box::new(CreateVm { spec: VmSpec { spread: "app".to_owned(), ..spec() }, ..vm(1, 0) })),
        Command::ChangeVm {
            vm: vm_id(0),
            change: Box::new(VmChange { node_labels: "disk=nvme".parse().ok(), ..VmChange::default() }),
            expect: None,
        },
        Command::RebootVm { vm: vm_id(0), grace: None, expect: None, from_cd: true },
    ];
    assert!(commands.iter().all(|command| command.level() == level::BASE));
    let lines = commands.map(|command| crate::golden::hex(&rmp_serde::to_vec_named(&command).unwrap()) + "\n");
    expect_test::expect_file!["golden/further.txt"].assert_eq(&lines.concat());
}

fn guarded_schedule(copy_to: &str) -> BackupCommand {
    let BackupCommand::SetSchedule(plain) = schedule() else { unreachable!() };
    BackupCommand::SetSchedule(BackupSchedule { boot_test: "sun".parse().ok(), copy_to: copy_to.parse().ok(), ..plain })
}

#[test]
fn commands_of_the_fifth_level_keep_their_bytes() {
    let change = Box::new(VmChange { backup_without: "media".parse().ok(), ..VmChange::default() });
    let failed = BootOutcome::Failed("no answer".to_owned());
    let commands = [
        Command::Backup(BackupCommand::Requested(id(1))),
        Command::ChangeVm { vm: vm_id(0), change, expect: None },
        Command::Backup(BackupCommand::BootTest { backup: id(1), outcome: failed, has_screen: true }),
        Command::Backup(BackupCommand::Record(Box::new(Backup { copy_of: Some(id(1)), ..backup(2) }))),
        Command::Backup(guarded_schedule("far")),
    ];
    assert!(commands.iter().all(|command| command.level() == level::FIFTH));
    let lines = commands.map(|command| crate::golden::hex(&rmp_serde::to_vec_named(&command).unwrap()) + "\n");
    expect_test::expect_file!["golden/fifth-backups.txt"].assert_eq(&lines.concat());
}

#[test]
fn restore_respects_what_happened_to_the_present_vm_while_it_ran() {
    let mut bench = bench();
    let command = Command::Backup(restore(&record(&bench, 0), 1, 1, Some(0)));
    let change = |change| Command::ChangeVm { vm: vm_id(0), change: Box::new(change), expect: None };
    let labels = LabelPatch([("team".to_owned(), Some("b".to_owned()))].into());
    bench.done(change(VmChange { labels, protected: Some(true), ..VmChange::default() }));
    assert!(bench.refused(command.clone()).contains("protected"));
    bench.done(change(VmChange { protected: Some(false), ..VmChange::default() }));
    let labels = record(&bench, 0).spec.labels;
    bench.done(command);
    assert_eq!(record(&bench, 1).spec.labels, labels);
}

#[test]
fn restored_vm_is_adopted_with_its_name_and_address() {
    let mut newer = bench();
    newer.done(Command::Backup(restore(&record(&newer, 0), 1, 1, Some(0))));
    let mut older = bench();
    older.done(Command::CreateVm(Box::new(CreateVm { name: vm_name(100), ..vm(2, 1) })));
    for n in [0, 1] {
        older.by(node(n), crate::ahead::report(record(&newer, n), Lead::Disks)).unwrap();
    }
    for n in [0, 1] {
        older.done(Command::Storage(StorageCommand::Adopt(vm_id(n))));
    }
    let adopted = record(&older, 1);
    assert_eq!((adopted.name, adopted.ip), (vm_name(0), record(&newer, 1).ip));
}
