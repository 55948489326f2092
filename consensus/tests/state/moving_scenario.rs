//! Random logs with moves, replicas, failovers and backups. These commands name generations, phases and owners, which chance
//! would rarely hit. So each is made for the reference model's state, and some for an older one.

use crate::{
    backups::{backup, nas, set_target},
    failovers::set_pools,
    fixture::*,
    reference::Reference,
};
use proptest::{collection::vec, prelude::*, strategy::ValueTree as _, test_runner::TestRunner};
use std::collections::BTreeSet;
use waifud_model::{
    backup::{BackupCommand, Damage, Verdict},
    change::VmChange,
    command::{Actor, Command, Envelope},
    failover::FailoverPolicy,
    ids::{SnapshotId, TaskId},
    lease::LeaseCommand,
    level,
    migration::{CephFailover, Evacuation, Migration, MigrationCommand, MigrationPhase::*, Mode, Stay},
    replica::{Point, Replica},
    size::ByteSize,
    storage::DiskSet,
    time::Timestamp,
    vm::{Desired, Vm},
};

#[derive(Debug, Clone, Copy)]
struct Dice {
    verb: u8,
    vm: u8,
    node: u8,
    choice: usize,
    is_late: bool,
}

impl Dice {
    fn pick<T: Clone>(self, all: &[T]) -> T {
        all[self.choice % all.len()].clone()
    }

    fn coin(self) -> bool {
        self.choice < 30
    }
}

/// VMs 2 and 3 are on Ceph. VMs 1 and 3 fail over by themselves, and the first of them has a replica.
fn beginning() -> Vec<(Actor, Command)> {
    let mut all: Vec<_> = founding(3, level::NEWEST).into_iter().map(|command| (local(), command)).collect();
    all.extend((0..3).map(|node| (Actor::Node(node_id(node)), set_pools(node, "1"))));
    for number in 0..4 {
        let mut new = vm(number, number % 3);
        new.spec.hardware.pool = if number < 2 { "default" } else { "ceph" }.parse().unwrap();
        new.spec.failover = if number % 2 == 0 { FailoverPolicy::Manual } else { FailoverPolicy::Automatic };
        all.push((local(), Command::CreateVm(new.into())));
    }
    let replica =
        Replica { id: TaskId::from_random(1), node: node_id(0), name: new_node(0).name, every: 60, comparisons: 0 };
    all.push((
        local(),
        Command::Migration(MigrationCommand::Replicate { vm: vm_id(1), replica: Some(replica), expect: None }),
    ));
    all.push((local(), Command::Backup(set_target("nas", "1"))));
    all
}

fn about_moves(dice: Dice, record: &Vm) -> (Actor, MigrationCommand) {
    let vm = record.id;
    let owner = Actor::Node(record.node);
    let to = node_id(dice.node);
    let name = new_node(dice.node).name;
    let id = TaskId::from_random(1);
    let expect = record.generation;
    match dice.verb {
        0..14 => {
            let by = dice.coin().then(local);
            let mode = dice.pick(&[Mode::Live, Mode::Stopped, Mode::Restart]);
            let migration = Migration {
                id,
                to,
                to_name: name,
                phase: Copying,
                mode,
                pool: None,
                without_snapshots: false,
                rate: None,
                by: by.clone(),
            };
            (by.unwrap_or(owner), MigrationCommand::Begin { vm, migration: migration.into(), expect: Some(expect) })
        }
        14..32 => {
            let from = record.moves.current.as_ref().map_or(Copying, |current| current.phase);
            (
                owner,
                MigrationCommand::Advance {
                    vm,
                    id,
                    from,
                    to: dice.pick(&[Stopping, Switched, Switched, Undone]),
                    why: None,
                },
            )
        }
        32..35 => (local(), MigrationCommand::Cancel(vm, id)),
        35..37 => (owner, MigrationCommand::Stay(vm, Stay { why: "no room".to_owned(), is_final: dice.coin() })),
        37..40 => {
            (local(), MigrationCommand::Evacuate(to, Evacuation { at_shutdown: dice.coin(), ..Evacuation::default() }))
        }
        40..45 => (local(), MigrationCommand::Restore(to)),
        45..53 => (
            local(),
            MigrationCommand::Replicate {
                vm,
                replica: (dice.choice > 10).then_some(Replica { id, node: to, name, every: 60, comparisons: 0 }),
                expect: None,
            },
        ),
        53..58 => {
            let point = Point { snapshot: SnapshotId::from_random(1), at: START, disks: DiskSet::of(record) };
            (local(), MigrationCommand::FailOver { vm, point: point.into(), expect, any_platform: false })
        }
        _ => {
            let (actor, by) = if dice.choice < 20 {
                (local(), FailoverPolicy::Manual)
            } else {
                (Actor::Node(to), FailoverPolicy::Automatic)
            };
            (actor, MigrationCommand::CephFailover(CephFailover { vm, to, epoch: dice.pick(&[0, 5]), by, expect }))
        }
    }
}

fn about_leases(dice: Dice, record: &Vm) -> (Actor, LeaseCommand) {
    let (vm, expect, last) = (record.id, record.generation, record.last_lease());
    let other = record.moves.replica.as_ref().map_or(record.node, |replica| replica.node);
    let point = Point { snapshot: SnapshotId::from_random(1), at: START, disks: DiskSet::of(record) }.into();
    let lost = dice.pick(&[30, 200, 201]);
    let (sender, command) = match dice.choice {
        0..30 => (record.node, LeaseCommand::Take { vm, number: last + 1, replica: TaskId::from_random(1), expect }),
        30..38 => {
            (record.node, LeaseCommand::End { vm, number: dice.pick(&[0, last, last + 2]), why: "too old".to_owned() })
        }
        _ => (other, LeaseCommand::FailOver { vm, number: last, point, lost, expect, any_platform: false }),
    };
    (Actor::Node(sender), command)
}

fn about_backups(dice: Dice) -> (Actor, BackupCommand) {
    let node = Actor::Node(node_id(dice.node));
    let backup = backup(dice.vm);
    let id = backup.id;
    match dice.choice {
        0..22 => (node, BackupCommand::Record(backup.into())),
        22..34 => (node, BackupCommand::Expire(vec![id])),
        34..44 => (
            node,
            BackupCommand::Verify(
                id,
                dice.pick(&[Verdict::Verified, Verdict::Damaged(Damage::Broken("a bad pack".to_owned()))]),
            ),
        ),
        44..48 => (node, BackupCommand::Sync { target: nas(), found: Vec::new(), gone: vec![id] }),
        48..52 => (local(), BackupCommand::Keep(id)),
        52..55 => (local(), BackupCommand::Delete(id)),
        55 => (local(), BackupCommand::RemoveTarget(nas())),
        _ => {
            let mut command = set_target("nas", "1");
            if let BackupCommand::SetTarget { read_only, .. } = &mut command {
                *read_only = dice.pick(&[false, true]);
            }
            (local(), command)
        }
    }
}

fn command(dice: Dice, record: &Vm) -> (Actor, Command) {
    let vm = record.id;
    let change = |change: VmChange| Command::ChangeVm { vm, change: change.into(), expect: None };
    let command = match dice.verb {
        0..68 => {
            let (actor, command) = about_moves(dice, record);
            return (actor, Command::Migration(command));
        }
        68..86 => {
            let (actor, command) = about_backups(dice);
            return (actor, Command::Backup(command));
        }
        86..89 => Command::SetPower {
            vm,
            desired: dice.pick(&[Desired::Running, Desired::Stopped, Desired::Paused]),
            grace: None,
            expect: None,
            asked: None,
        },
        89..93 => change(VmChange { memory: Some(ByteSize::gib(dice.pick(&[1, 3, 5]))), ..VmChange::default() }),
        93 => change(VmChange { protected: Some(dice.coin()), ..VmChange::default() }),
        94..96 => Command::SetCordon { node: node_id(dice.node), cordoned: dice.choice < 15 },
        96 => Command::DeleteVm { vm, expect: None, now: false },
        97 => Command::RemoveNode { node: node_id(2), force: true },
        98..100 => return (Actor::Node(record.node), Command::ConfirmVmGone { vm }),
        _ => {
            let (actor, command) = about_leases(dice, record);
            return (actor, Command::Migration(MigrationCommand::Lease(command)));
        }
    };
    (local(), command)
}

pub(crate) fn logs() -> impl Strategy<Value = Vec<Envelope>> {
    let dice = (0..140_u8, 0..4_u8, 0..3_u8, 0..60_usize, proptest::bool::weighted(0.1))
        .prop_map(|(verb, vm, node, choice, is_late)| Dice { verb, vm, node, choice, is_late });
    vec(dice, 1..120).prop_map(|all| {
        let mut model = Reference::default();
        let mut log = Vec::new();
        let mut add = |(actor, command)| {
            let index = log.len() as u64 + 1;
            let envelope = envelope(actor, &index.to_string(), Timestamp(START.0 + index * MINUTE), command);
            model.apply(index, &envelope).ok();
            log.push(envelope);
            model.state.vms.clone()
        };
        let mut states: Vec<_> = beginning().into_iter().map(&mut add).collect();
        for dice in all {
            if let Some(record) = states[states.len() - if dice.is_late { 10 } else { 1 }].get(&vm_id(dice.vm)) {
                states.push(add(command(dice, record)));
            }
        }
        log
    })
}

/// The comparison proves nothing about commands that are always refused.
#[test]
fn each_kind_of_command_is_accepted_and_refused() {
    let mut runner = TestRunner::deterministic();
    let mut met = BTreeSet::new();
    for _ in 0..100 {
        let mut model = Reference::default();
        for (index, envelope) in (1..).zip(logs().new_tree(&mut runner).unwrap().current()) {
            let text = format!("{:?}", envelope.command).replace("Lease(", "Lease");
            let kind = text.split([' ', '(']).nth(1).unwrap_or_default().to_owned();
            met.insert((kind, model.apply(index, &envelope).is_ok()));
        }
    }
    let kinds =
        "Begin Advance Cancel Replicate FailOver CephFailover Record Expire Delete LeaseTake LeaseEnd LeaseFailOver";
    for kind in kinds.split(' ') {
        assert!([false, true].into_iter().all(|is_accepted| met.contains(&(kind.to_owned(), is_accepted))), "{kind}");
    }
}
