//! Nodes that are ahead of a state that was put back.

use crate::fixture::*;
use waifud_model::{
    backup::BackupCommand,
    change::VmChange,
    command::{Actor, Command},
    hardware::DataDisk,
    ids::Generation,
    invariant,
    size::ByteSize,
    storage::{Ahead, Lead, RuleChange, Series, StorageCommand},
    time::Timestamp,
    vm::{Desired, Vm},
};

pub(crate) fn report(vm: Vm, lead: Lead) -> Command {
    Command::Storage(StorageCommand::ReportAhead(Box::new(Ahead { vm, lead })))
}

fn by_owner(bench: &mut Bench, command: Command) {
    bench.by(Actor::Node(node_id(0)), command).unwrap();
}

fn record(bench: &Bench, n: u8) -> Vm {
    assert_eq!(invariant::check(&bench.view().whole().unwrap()), []);
    bench.view().vm(vm_id(n)).unwrap().unwrap()
}

/// Gives the tables `retentions`, `ahead`, `orphans` and `lineage` a row. VM 0 must have a schedule of backups into `nas`.
pub(crate) fn fill_tables(bench: &mut Bench) {
    by_owner(bench, Command::Backup(BackupCommand::BeginHistory(7, START)));
    let series = Series { vm: Some(vm_id(0)), target: "nas".parse().ok() };
    bench.done(Command::Storage(StorageCommand::Retain(series, RuleChange::Now)));
    by_owner(bench, report(record(bench, 0), Lead::Disks));
    let name: waifud_model::name::DiskName = "data".parse().unwrap();
    let change = VmChange { disks: [(name.clone(), Some(ByteSize::gib(1)))].into(), ..VmChange::default() };
    bench.done(create(5, 0));
    bench.done(Command::ChangeVm { vm: vm_id(5), change: Box::new(change), expect: None });
    bench.done(Command::Storage(StorageCommand::Detach { vm: vm_id(5), disk: name, expect: None }));
    bench.done(Command::DeleteVm { vm: vm_id(5), expect: None, now: true });
    by_owner(bench, Command::ConfirmVmGone { vm: vm_id(5) });
}

fn with_vm() -> Bench {
    let mut bench = Bench::cluster(2);
    bench.done(create(0, 0));
    bench
}

#[test]
fn record_overtakes_the_counters_of_its_node() {
    let mut bench = with_vm();
    let power_at = Some(Timestamp(u64::MAX / 4));
    let here = Vm { generation: Generation(9), reboots: 2, desired: Desired::Stopped, power_at, ..record(&bench, 0) };
    assert!(bench.by(Actor::Node(node_id(1)), report(here.clone(), Lead::Counters)).is_err());
    by_owner(&mut bench, report(here.clone(), Lead::Counters));
    assert_eq!(record(&bench, 0), Vm { generation: Generation(10), ..here });
    assert_eq!(bench.view().all_ahead().unwrap(), []);
}

#[test]
fn disks_cannot_change_until_they_are_adopted() {
    let mut bench = with_vm();
    let mut here = Vm { generation: Generation(5), disk_life: 2, ..record(&bench, 0) };
    let disk = DataDisk { name: "logs".parse().unwrap(), slot: 0, size: ByteSize::gib(1), born: Generation(4) };
    here.spec.hardware.disks.push(disk.clone());
    by_owner(&mut bench, report(here.clone(), Lead::Disks));
    let reinit = Command::ReinitVm { vm: vm_id(0), image: here.spec.image.clone(), expect: None };
    assert!(bench.refused(reinit).contains("a newer root disk, disk logs of 1 GiB"));

    bench.done(Command::Storage(StorageCommand::Adopt(vm_id(0))));
    assert_eq!(record(&bench, 0), Vm { generation: Generation(7), ..here });
    let was_removed = |bench: &Bench| bench.view().was_disk_removed(vm_id(0), &disk.name, disk.born).unwrap();
    assert!(!was_removed(&bench));
    let change = VmChange { disks: [(disk.name.clone(), None)].into(), ..VmChange::default() };
    bench.done(Command::ChangeVm { vm: vm_id(0), change: Box::new(change), expect: None });
    assert!(was_removed(&bench));
}

#[test]
fn unknown_vm_keeps_its_address_until_it_is_adopted() {
    let mut bench = with_vm();
    let next = (u32::from(record(&bench, 0).ip) + 1).into();
    by_owner(&mut bench, report(Vm { name: vm_name(2), ..vm(1, 0).record(next, START) }, Lead::Disks));
    bench.done(create(2, 0));
    assert_ne!(record(&bench, 2).ip, next);
    bench.done(Command::Storage(StorageCommand::Adopt(vm_id(1))));
    let adopted = record(&bench, 1);
    assert_eq!((adopted.ip, adopted.name.to_string()), (next, format!("{}-adopted", vm_name(2))));
}
