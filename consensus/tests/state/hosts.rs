//! Tests of devices, VLANs and the start order.

use crate::fixture::*;
use waifud_model::{
    change::VmChange,
    command::{Actor, Command},
    host::{Abilities, Ability, DeviceSource, HostCommand},
    limits::TokenLimits,
    node::Capacity,
    token::{ApiToken, Role},
};

/// The VMs 0 and 1 on a node with the devices `stick` and `media`, and VLAN 20 on `lan`.
fn bench() -> Bench {
    let (mut bench, node) = (Bench::cluster(1), node_id(0));
    let capacity = Capacity { bridges: vec!["lan".parse().unwrap()], ..capacity() };
    let vlans = [("lan".parse().unwrap(), "20".parse().unwrap())].into();
    for command in [
        Command::UpdateNode { node, advertise: new_node(0).advertise, capacity, platform: None },
        Command::Host(HostCommand::Report(node, Abilities { lacks: [Ability::Tpm].into(), vlans })),
    ] {
        bench.by(Actor::Node(node), command).unwrap();
    }
    let stick = DeviceSource::Usb { id: "1a86:55d4".to_owned(), serial: None, port: Some("1-2".to_owned()) };
    for (name, source) in [("stick", stick), ("media", DeviceSource::Dir("/srv".to_owned()))] {
        bench.done(Command::Host(HostCommand::AddDevice(node, name.parse().unwrap(), source)));
    }
    for n in [0, 1] {
        let mut create = vm(n, 0);
        create.spec.labels = scope().labels().clone();
        bench.done(Command::CreateVm(Box::new(create)));
    }
    bench
}

/// `line` has settings such as `devices=stick bridges=lan,lan`.
fn change(n: u8, line: &str) -> Command {
    let value = |field: &str| line.split(' ').find_map(|word| word.strip_prefix(field)?.strip_prefix('='));
    let change = VmChange {
        devices: value("devices").map(|text| text.parse().unwrap()),
        start_after: value("start_after").map(|text| text.parse().unwrap()),
        vlans: value("vlans").map(|text| text.parse().unwrap()),
        tpm: value("tpm").map(|text| text.parse().unwrap()),
        bridges: value("bridges").map(|text| text.split(',').map(|name| name.parse().unwrap()).collect()),
        ..VmChange::default()
    };
    Command::ChangeVm { vm: vm_id(n), change: Box::new(change), expect: None }
}

pub(crate) fn one_of_each() -> Vec<Command> {
    let (node, name) = (node_id(0), || "gpu".parse().unwrap());
    let vlans = [("lan".parse().unwrap(), "20-29".parse().unwrap())].into();
    let sources = [
        DeviceSource::Pci([("0000:01:00.0".to_owned(), "10de:2504".to_owned())].into()),
        DeviceSource::Usb { id: "1a86:55d4".to_owned(), serial: Some("1".to_owned()), port: None },
        DeviceSource::Disk("/dev/disk/by-id/a".to_owned()),
        DeviceSource::Dir("/srv".to_owned()),
    ];
    let others = [
        HostCommand::Report(node, Abilities { lacks: [Ability::Tpm].into(), vlans }),
        HostCommand::RemoveDevice(node, name()),
    ];
    sources
        .into_iter()
        .map(|source| HostCommand::AddDevice(node, name(), source))
        .chain(others)
        .map(Command::Host)
        .collect()
}

#[track_caller]
fn refused(bench: &mut Bench, actor: Actor, command: Command, words: &str) {
    let why = bench.by(actor, command).unwrap_err().to_string();
    assert!(why.contains(words), "{why}");
}

fn admin() -> Actor {
    Actor::Local { node: node_id(0), uid: 0 }
}

#[test]
fn only_a_directory_is_given_to_two_vms() {
    let mut bench = bench();
    bench.done(change(0, "devices=stick,media"));
    bench.done(change(1, "devices=media"));
    refused(&mut bench, admin(), change(1, "devices=stick"), "to another VM");
    refused(&mut bench, admin(), change(1, "devices=gpu"), "has no device gpu");
    let remove = Command::Host(HostCommand::RemoveDevice(node_id(0), "stick".parse().unwrap()));
    refused(&mut bench, admin(), remove.clone(), "first take it away");

    let deleted = bench.view().vm(vm_id(0)).unwrap().unwrap();
    bench.done(change(0, "devices="));
    bench.done(change(1, "devices=stick"));
    assert_eq!(bench.view().comeback(deleted).unwrap().spec.hardware.devices.to_string(), "media");
}

#[test]
fn undelete_gives_no_other_device_of_the_same_name() {
    let mut bench = bench();
    bench.done(change(0, "devices=stick,media"));
    bench.done(Command::DeleteVm { vm: vm_id(0), expect: None, now: false });
    let deleted = bench.view().vm(vm_id(0)).unwrap().unwrap();
    let other = DeviceSource::Dir("/home".to_owned());
    bench.done(Command::Host(HostCommand::AddDevice(node_id(0), "media".parse().unwrap(), other)));
    assert_eq!(bench.view().comeback(deleted).unwrap().spec.hardware.devices.to_string(), "stick");
}

#[test]
fn settings_need_the_node_and_the_token() {
    let mut bench = bench();
    refused(&mut bench, admin(), change(0, "tpm=true"), "swtpm");
    refused(&mut bench, admin(), change(0, "bridges=lan vlans=20+21"), "does not carry VLAN 21");
    bench.done(change(0, "bridges=lan vlans=20"));
    bench.done(change(0, "bridges=lan,lan"));
    assert_eq!(bench.view().vm(vm_id(0)).unwrap().unwrap().spec.hardware.vlans.to_string(), "20", "an older client");

    let limits = Some(TokenLimits { bridges: ["lan".parse().unwrap()].into(), ..TokenLimits::default() });
    bench.done(Command::CreateApiToken(Box::new(ApiToken { scope: scope(), limits, ..api_token(60, Role::Operator) })));
    let mut hidden = vm(2, 0);
    hidden.spec.labels = labels(&[]);
    bench.done(Command::CreateVm(Box::new(hidden)));
    for line in ["bridges=lan vlans=20", "devices=media", &format!("start_after={}", vm(2, 0).name)] {
        refused(&mut bench, Actor::Token(token_id(60)), change(1, line), "the token cannot");
    }
    bench.by(Actor::Token(token_id(60)), change(1, &format!("start_after={}", vm(0, 0).name))).unwrap();
}

#[test]
fn start_order_has_no_cycle_and_follows_a_rename() {
    let mut bench = bench();
    let rename = |n, name: &str| Command::RenameVm { vm: vm_id(n), name: name.parse().unwrap(), expect: None };
    bench.done(change(0, "start_after=dns"));
    bench.done(change(1, &format!("start_after={}", vm(0, 0).name)));
    refused(&mut bench, admin(), rename(1, "dns"), "would wait for itself");
    bench.done(rename(0, "app"));
    assert_eq!(bench.view().vm(vm_id(1)).unwrap().unwrap().spec.start_after.to_string(), "app");
}
