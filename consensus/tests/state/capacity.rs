//! Tests of what VMs take of their node's capacity.

use crate::fixture::*;
use waifud_model::{
    command::{Actor, Command, CreateVm},
    event::EventKind,
    placement::Reserved,
    size::ByteSize,
    vm::{Desired, VmSpec},
};

fn sized(n: u8, desired: Desired, cpus: u32, memory: ByteSize) -> Command {
    let spec = VmSpec { cpus, memory, ..spec() };
    Command::CreateVm(Box::new(CreateVm { spec, desired, ..vm(n, 0) }))
}

fn power(n: u8, desired: Desired) -> Command {
    Command::SetPower { vm: vm_id(n), desired, grace: None, expect: None, asked: None }
}

fn reserved(bench: &Bench) -> Reserved {
    bench.view().reserved(node_id(0)).unwrap()
}

#[test]
fn cpus_of_stopped_vms_do_not_count() {
    let mut bench = Bench::cluster(1);
    let off = |n| sized(n, Desired::Stopped, 4, ByteSize::mib(64));
    (1..=5).for_each(|n| drop(bench.done(off(n))));
    assert_eq!(reserved(&bench).cpus, 0);
    // A VM that exists can always be started.
    (1..=5).for_each(|n| drop(bench.done(power(n, Desired::Running))));
    assert_eq!(reserved(&bench).cpus, 20);
    bench.done(off(6));
    assert!(bench.refused(sized(7, Desired::Running, 1, ByteSize::mib(64))).contains("has 0 of CPUs left"));
    let own = Actor::Node(node_id(0));
    let generation = bench.view().vm(vm_id(1)).unwrap().unwrap().generation.0;
    bench.by(own, Command::ReportVmEvents(vec![report(1, EventKind::Stopped, generation, true)])).unwrap();
    bench.done(power(2, Desired::Stopped));
    assert_eq!(reserved(&bench).cpus, 12);
    bench.done(Command::DeleteVm { vm: vm_id(1), expect: None, now: false });
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(1) }).unwrap();
    assert_eq!((reserved(&bench).cpus, reserved(&bench).vms), (12, 5));
}

#[test]
fn memory_of_qemu_counts() {
    let all = ByteSize::gib(8);
    let mut bench = Bench::cluster(1);
    let refusal = bench.refused(sized(1, Desired::Running, 1, all));
    assert_eq!(refusal, "node 0000000000000001 has 8506048512 of memory left to promise, 8589934592 are wanted");
    bench.done(sized(1, Desired::Running, 1, ByteSize::mib(8192 - 80)));
    assert_eq!(reserved(&bench).memory, all);
}
