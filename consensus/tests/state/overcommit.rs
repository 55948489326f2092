//! Nodes that promise more than they have, and the cluster's time zone.

use crate::{
    fixture::*,
    migrations::{by, with_vm},
};
use waifud_model::{
    cluster_settings::SettingsChange,
    command::{Command, CreateVm},
    host::HostCommand,
    size::ByteSize,
    vm::{Desired, VmSpec},
};

fn configure(node: Option<u8>, running_only: Option<bool>, disk: Option<u32>) -> Command {
    Command::Host(HostCommand::Configure(
        node.map(node_id),
        SettingsChange { running_only, disk, ..SettingsChange::default() },
    ))
}

fn zone(name: &str) -> Command {
    let change = SettingsChange { time_zone: name.parse().ok(), ..SettingsChange::default() };
    Command::Host(HostCommand::Configure(None, change))
}

pub(crate) fn one_of_each() -> Vec<Command> {
    vec![zone("Europe/Berlin"), configure(Some(0), Some(true), Some(2))]
}

fn stopped(n: u8, node: u8, memory: u64, disk: u64) -> Command {
    let spec = VmSpec { memory: ByteSize::gib(memory), disk: ByteSize::gib(disk), ..spec() };
    Command::CreateVm(Box::new(CreateVm { spec, desired: Desired::Stopped, ..vm(n, node) }))
}

fn power(n: u8, desired: Desired) -> Command {
    Command::SetPower { vm: vm_id(n), desired, grace: None, expect: None, asked: None }
}

#[test]
fn only_running_vms_count_and_a_start_can_be_refused() {
    let mut bench = with_vm();
    bench.done(stopped(1, 1, 5, 10));
    bench.refused(stopped(2, 1, 5, 10));
    bench.done(configure(Some(1), Some(true), None));
    bench.done(stopped(2, 1, 5, 10));
    bench.refused(stopped(3, 1, 8, 10));
    bench.done(power(1, Desired::Running));
    assert!(bench.refused(power(2, Desired::Running)).contains("too little memory"));
    assert!(bench.refused(configure(None, Some(false), None)).contains("move or delete some first"));
    bench.done(power(1, Desired::Stopped));
    assert_eq!(bench.view().reserved_by_node().unwrap()[&node_id(1)].memory, ByteSize::ZERO);
    bench.done(power(2, Desired::Running));
    assert!(by(&mut bench, 1, power(1, Desired::Running)), "its node reports a start without a quorum");
}

#[test]
fn replica_counts_while_its_vm_should_run() {
    let mut bench = with_vm();
    bench.done(configure(None, Some(true), None));
    bench.done(stopped(1, 1, 7, 10));
    bench.done(crate::replicas::replicate(Some(1)));
    bench.refused(power(1, Desired::Running));
    bench.done(power(0, Desired::Stopped));
    bench.done(power(1, Desired::Running));
    assert!(bench.refused(power(0, Desired::Running)).contains(&node_id(1).to_string()));
}

#[test]
fn disks_may_add_up_to_a_multiple_of_their_pool() {
    let mut bench = with_vm();
    bench.refused(stopped(1, 1, 1, 150));
    bench.refused(configure(None, None, Some(0)));
    assert!(by(&mut bench, 1, configure(Some(1), None, Some(2))), "a node is not heard");
    bench.refused(stopped(1, 1, 1, 150));
    bench.done(configure(None, None, Some(2)));
    bench.done(stopped(1, 1, 1, 150));
    bench.refused(stopped(2, 1, 1, 51));
}

#[test]
fn node_gives_the_cluster_only_its_first_zone() {
    let mut bench = with_vm();
    assert!(["Asia/Tokyo", "UTC"].into_iter().all(|name| by(&mut bench, 0, zone(name))));
    assert_eq!(bench.view().settings().unwrap().time_zone.to_string(), "Asia/Tokyo");
    bench.done(zone("UTC"));
    assert_eq!(bench.view().settings().unwrap().time_zone.to_string(), "UTC");
}
