//! Addresses that are not of the subnet of their VM's node. The first node has 10.77.0.0/28, the second 10.77.0.16/28.

use crate::{
    backups::{bench, delete, record, restore},
    fixture::*,
};
use expect_test::expect;
use waifud_model::{
    command::{Actor, Command, CreateVm},
    reject::Reject,
    storage::Lead,
};

fn at(n: u8, node: u8, host: u8) -> Command {
    Command::CreateVm(Box::new(CreateVm { address: Some([10, 77, 0, host].into()), ..vm(n, node) }))
}

fn forget(bench: &mut Bench, n: u8, node: u8) {
    bench.done(Command::DeleteVm { vm: vm_id(n), expect: None, now: true });
    bench.by(Actor::Node(node_id(node)), Command::ConfirmVmGone { vm: vm_id(n) }).unwrap();
}

#[test]
fn only_free_guest_addresses_can_be_chosen() {
    let mut bench = bench();
    let refusals = [2, 16, 17, 31, 50, 64].map(|host| bench.refused(at(1, 1, host)) + "\n");
    expect![[r#"
        address: 10.77.0.2 belongs to VM vm0
        address: 10.77.0.16 is the network, gateway or broadcast address of 10.77.0.16/28
        address: 10.77.0.17 is the network, gateway or broadcast address of 10.77.0.16/28
        address: 10.77.0.31 is the network, gateway or broadcast address of 10.77.0.16/28
        address: 10.77.0.50 is in 10.77.0.48/28, which is reserved for laptops
        address: 10.77.0.64 is not in the cluster's range, 10.77.0.0/26
    "#]]
    .assert_eq(&refusals.concat());
    bench.done(at(1, 1, 3));
    bench.done(create(2, 0));
    assert_eq!([1, 2].map(|n| record(&bench, n).ip.octets()[3]), [3, 4]);
}

#[test]
fn foreign_address_does_not_bring_freed_ones_back_early() {
    let mut bench = bench();
    forget(&mut bench, 0, 0);
    bench.done(at(1, 0, 20));
    bench.done(create(2, 0));
    assert_eq!(record(&bench, 2).ip.octets()[3], 3);
}

#[test]
fn subnet_without_a_node_is_reserved_while_a_vm_has_its_address() {
    let mut bench = bench();
    bench.done(at(1, 0, 20));
    bench.done(at(2, 0, 40));
    bench.done(Command::RemoveNode { node: node_id(1), force: false });
    bench.done(Command::CreateJoinToken(join_token(1)));
    assert_eq!(bench.refused(add_node(2, 1)), Reject::NoSubnet.to_string());
    forget(&mut bench, 1, 0);
    bench.done(add_node(2, 1));
    assert_eq!(bench.view().node(node_id(2)).unwrap().unwrap().subnet.to_string(), "10.77.0.16/28");
}

#[test]
fn restored_vm_keeps_its_address_on_another_node() {
    let mut bench = bench();
    let was = record(&bench, 0);
    bench.done(Command::Backup(restore(&was, 1, 1, Some(0))));
    assert_eq!([1, 0].map(|n| record(&bench, n).ip.octets()[3]), [2, 3], "over the present VM");
    forget(&mut bench, 1, 1);
    bench.done(Command::Backup(restore(&was, 2, 1, None)));
    assert_eq!(record(&bench, 2).ip, was.ip, "when it is gone");
}

#[test]
fn undeleted_vm_keeps_its_foreign_address() {
    let mut bench = bench();
    forget(&mut bench, 0, 0);
    bench.done(at(0, 0, 40));
    let undo = delete(&mut bench);
    bench.by(Actor::Node(node_id(0)), Command::ConfirmVmGone { vm: vm_id(0) }).unwrap();
    bench.done(Command::CreateVm(Box::new(undo)));
    assert_eq!(record(&bench, 0).ip.octets()[3], 40);
}

#[test]
fn guest_that_an_older_state_lacks_keeps_its_route() {
    let mut newer = bench();
    newer.done(at(1, 1, 40));
    let (mut older, lacking) = (bench(), record(&newer, 1));
    older.by(Actor::Node(node_id(1)), crate::ahead::report(lacking.clone(), Lead::Disks)).unwrap();
    assert_eq!(older.view().foreign_addresses().unwrap(), [(node_id(1), vec![lacking.ip])].into());
    assert!(older.refused(at(2, 0, 40)).contains("an older state lacks"));
}
