//! Tests that a dry run gives the same answer as the command, and that the checks keep their order.

use crate::fixture::*;
use waifud_consensus::state::EventQuery;
use waifud_model::{
    change::VmChange,
    cloud_init::CloudInit,
    command::{Command, CreateVm, Reply, SetCloudInit},
    ids::Generation,
    name::BridgeName,
    reject::Reject,
    size::ByteSize,
};

/// Repairs one fault of a command.
type Repair = fn(&mut CreateVm);

/// Creates a VM after a dry run, which must give the same answer.
fn create_vm(bench: &mut Bench, create: &CreateVm) -> Result<(), Reject> {
    let dry = bench.view().try_create(create).unwrap();
    let applied = bench.by(local(), Command::CreateVm(Box::new(create.clone()))).map(drop);
    assert_eq!(dry, applied);
    applied
}

/// The refused field, or the name of the reject.
fn reason(reject: &Reject) -> String {
    match reject {
        Reject::BadSpec { field, .. } => field.clone(),
        other => format!("{other:?}").chars().take_while(|c| c.is_alphanumeric()).collect(),
    }
}

#[test]
fn checks_of_new_vms_keep_their_order() {
    let mut bench = Bench::cluster(2);
    bench.done(create(0, 0));
    bench.done(Command::SetCordon { node: node_id(1), cordoned: true });
    // A VM with all faults. Each step expects the first one and repairs it.
    let mut create = vm(0, 9);
    create.spec.hardware.memory_max = Some(ByteSize::mib(1));
    create.spec.cpus = 0;
    create.spec.memory = ByteSize::gib(100);
    create.spec.hardware.bridges = vec![BridgeName::new("br9").unwrap()];
    create.spec.cloud_init.ssh_keys = vec!["a\nb".to_owned()];
    create.spec.image.version = version(9);
    let steps: [(&str, Repair); 10] = [
        ("IdTaken", |create| create.id = vm_id(1)),
        ("VmNameTaken", |create| create.name = vm_name(1)),
        ("NoSuchNode", |create| create.node = node_id(1)),
        ("Cordoned", |create| create.node = node_id(0)),
        ("memory_max", |create| create.spec.hardware.memory_max = None),
        ("cpus", |create| create.spec.cpus = 1),
        ("NoSuchBridge", |create| create.spec.hardware.bridges.clear()),
        ("ssh_keys", |create| create.spec.cloud_init.ssh_keys.clear()),
        ("NoSuchVersion", |create| create.spec.image.version = version(0)),
        ("DoesNotFit", |create| create.spec.memory = ByteSize::gib(1)),
    ];
    for (expected, repair) in steps {
        let reject = create_vm(&mut bench, &create).unwrap_err();
        assert_eq!(reason(&reject), expected, "{reject}");
        repair(&mut create);
    }
    assert_eq!(create_vm(&mut bench, &create), Ok(()));
}

#[test]
fn dry_run_of_a_change_matches_the_command() {
    let mut bench = Bench::cluster(1);
    bench.done(create(1, 0));
    let changes = [
        VmChange { cpus: Some(5), ..VmChange::default() },
        VmChange { memory: Some(ByteSize::gib(100)), ..VmChange::default() },
        VmChange { disk: Some(ByteSize::gib(1)), ..VmChange::default() },
        vm_change(),
    ];
    let mut accepted = 0;
    for change in changes {
        let dry = bench.view().try_change(vm_id(1), &change, None).unwrap();
        let command = Command::ChangeVm { vm: vm_id(1), change: Box::new(change), expect: None };
        let applied = bench.by(local(), command).map(|accepted| accepted.reply);
        match (dry, applied) {
            (Ok((vm, fields)), Ok(Reply::Vm(after))) => {
                assert_eq!(after.spec, vm.spec);
                assert_eq!(bench.view().events(&EventQuery::last(1)).unwrap()[0].changes, fields);
                accepted += 1;
            }
            (dry, applied) => assert_eq!(dry.unwrap_err(), applied.unwrap_err()),
        }
    }
    assert_eq!(accepted, 1);
}

/// Gives a VM's commands to dry runs first, and returns the names of the rejects.
fn refusals(bench: &mut Bench, expect: Option<Generation>) -> Vec<String> {
    let vm = vm_id(1);
    let image = spec().image;
    let change = VmChange { cpus: Some(5), ..VmChange::default() };
    let set = SetCloudInit { vm, cloud_init: CloudInit::default(), rerun: false, expect };
    let view = bench.view();
    let dry = [
        view.try_change(vm, &change, expect).unwrap().map(drop),
        view.try_set_cloud_init(&set).unwrap(),
        view.try_recreate(vm, &image, expect).unwrap(),
        view.try_delete(vm, expect).unwrap(),
    ];
    let commands = [
        Command::ChangeVm { vm, change: Box::new(change), expect },
        Command::SetCloudInit(Box::new(set)),
        Command::ReinitVm { vm, image, expect },
        Command::DeleteVm { vm, expect, now: false },
    ];
    let mut names = Vec::new();
    for (dry, command) in dry.into_iter().zip(commands) {
        assert_eq!(dry, bench.by(local(), command.clone()).map(drop), "{command:?}");
        names.push(dry.map_or_else(|reject| reason(&reject), |()| "accepted".to_owned()));
    }
    names
}

#[test]
fn dry_run_makes_the_checks_of_the_command_in_its_order() {
    let mut bench = Bench::cluster(1);
    bench.done(create(1, 0));
    let protect = VmChange { protected: Some(true), ..VmChange::default() };
    bench.done(Command::ChangeVm { vm: vm_id(1), change: Box::new(protect), expect: None });
    let stale = Some(Generation::FIRST);
    assert_eq!(refusals(&mut bench, stale), ["Stale", "Stale", "Stale", "Stale"]);
    assert_eq!(refusals(&mut bench, None), ["cpus", "accepted", "Protected", "Protected"]);
    let release = VmChange { protected: Some(false), ..VmChange::default() };
    bench.done(Command::ChangeVm { vm: vm_id(1), change: Box::new(release), expect: None });
    bench.done(Command::DeleteVm { vm: vm_id(1), expect: None, now: false });
    assert_eq!(refusals(&mut bench, stale), ["VmDeleting", "VmDeleting", "VmDeleting", "Stale"]);
    assert_eq!(refusals(&mut bench, None), ["VmDeleting", "VmDeleting", "VmDeleting", "accepted"]);
}

#[test]
fn dry_run_of_a_removal_matches_the_command() {
    let mut bench = Bench::cluster(2);
    bench.done(create(1, 1));
    let dry = bench.view().try_delete_template(&template(0), None).unwrap();
    let delete = Command::DeleteTemplate { template: template(0), version: None };
    assert_eq!(dry, Err(Reject::TemplateInUse { template: template(0), count: 1 }));
    assert_eq!(dry, bench.by(local(), delete).map(drop));
    for force in [false, true] {
        let dry = bench.view().try_remove_node(node_id(1), force).unwrap().map(drop);
        let remove = Command::RemoveNode { node: node_id(1), force };
        assert_eq!(dry.is_ok(), force);
        assert_eq!(dry, bench.by(local(), remove).map(drop));
    }
}
