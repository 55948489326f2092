//! Imports, releases and detached disks, and random commands for them.

use crate::fixture::*;
use expect_test::{expect, expect_file};
use proptest::{prelude::*, sample::select};
use waifud_model::{
    change::VmChange,
    command::{Actor, Command, CreateVm},
    ids::Generation,
    import::{Imported, Inherited, Loader, UserDisk},
    name::PoolName,
    size::ByteSize,
    storage::StorageCommand,
    template::ImageFormat,
    token::Role,
    vm::ImageRef,
};

/// VM `n` as an import of the domain with that number.
fn imported(n: u8, domain: u8) -> CreateVm {
    let mut create = vm(n, 0);
    let root = UserDisk {
        path: format!("/srv/{domain}.qcow2"),
        format: ImageFormat::Qcow2,
        backing: vec!["/srv/base.qcow2".to_owned()],
        size: create.spec.disk,
        cached: true,
    };
    let loader = Some(Loader { code: "/OVMF_CODE.fd".to_owned(), template: None, secure: true });
    let hardware = &mut create.spec.hardware;
    hardware.pool = PoolName::outside();
    hardware.bridges = vec!["virbr0".parse().unwrap()];
    hardware.inherited = Inherited { loader, bridges: hardware.bridges.clone(), ..Inherited::default() };
    let uuid = vm_id(domain).neutral_uuid();
    hardware.imported = Some(Box::new(Imported { domain: format!("Domain {domain}"), uuid, root, data: Vec::new() }));
    create.spec.image = ImageRef::none();
    create
}

fn import(n: u8, domain: u8) -> Command {
    Command::Storage(StorageCommand::Import(Box::new(imported(n, domain))))
}

fn one_of_each(n: u8, domain: u8) -> Vec<Command> {
    let (vm, expect) = (vm_id(n), None);
    let others = [
        StorageCommand::Release { vm, expect },
        StorageCommand::DeleteWithUserDisks { vm, expect },
        StorageCommand::Detach { vm, disk: "a".parse().unwrap(), expect },
    ];
    [vec![import(n, domain)], others.map(Command::Storage).into()].concat()
}

pub(crate) fn commands() -> impl Strategy<Value = Command> {
    (0..4_u8, 0..2_u8).prop_flat_map(|(n, domain)| select(one_of_each(n, domain)))
}

fn change(change: VmChange) -> Command {
    Command::ChangeVm { vm: vm_id(0), change: Box::new(change), expect: None }
}

#[test]
fn commands_keep_their_bytes() {
    let line = |command: &Command| {
        let bytes = rmp_serde::to_vec_named(command).unwrap();
        assert_eq!(rmp_serde::from_slice::<Command>(&bytes).unwrap(), *command);
        format!("{} {}\n", command.verb(), bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    };
    expect_file!["golden/imports.txt"].assert_eq(&one_of_each(0, 0).iter().map(line).collect::<String>());
}

#[test]
fn only_administrators_reach_the_files_of_a_host() {
    let mut bench = Bench::cluster(1);
    bench.done(Command::CreateApiToken(Box::new(api_token(2, Role::Operator))));
    for command in &one_of_each(0, 0)[..3] {
        let reject = bench.by(Actor::Token(token_id(2)), command.clone()).unwrap_err();
        assert_eq!(reject, waifud_model::reject::Reject::NotAllowed { needed: Role::Admin });
    }
    let mut disguised = imported(0, 0);
    disguised.spec.hardware.pool = PoolName::default();
    expect!["imported: only an import can name a domain"]
        .assert_eq(&bench.refused(Command::CreateVm(Box::new(disguised))));
}

#[test]
fn users_disk_needs_a_pool_to_grow_or_be_recreated() {
    let mut bench = Bench::cluster(1);
    bench.done(import(0, 0));
    assert_eq!(bench.view().reserved(node_id(0)).unwrap().disk, ByteSize::ZERO, "it takes no room in a pool");
    expect!["domain: VM vm0 has this domain or one of its disks"].assert_eq(&bench.refused(import(1, 0)));
    let needing = [
        change(VmChange { disk: Some(ByteSize::gib(11)), ..VmChange::default() }),
        Command::ReinitVm { vm: vm_id(0), image: spec().image, expect: None },
    ];
    for command in &needing {
        assert!(bench.refused(command.clone()).contains("waifuctl disk move"));
    }
    bench.done(change(VmChange { pool: Some(PoolName::default()), ..VmChange::default() }));
    needing.into_iter().chain([import(1, 0)]).for_each(|command| drop(bench.done(command)));
}

#[test]
fn detaching_and_releasing_are_no_deletions() {
    let mut bench = Bench::cluster(1);
    bench.done(import(0, 0));
    let name = || "a".parse().unwrap();
    bench.done(change(VmChange { disks: [(name(), Some(ByteSize::gib(1)))].into(), ..VmChange::default() }));
    assert_eq!(bench.view().reserved(node_id(0)).unwrap().disk, ByteSize::gib(1), "a new disk is in the default pool");
    bench.done(one_of_each(0, 0).remove(3));
    let vm = bench.view().vm(vm_id(0)).unwrap().unwrap();
    assert_eq!((vm.spec.hardware.disks.len(), vm.history.detached.len()), (0, 1));
    assert!(!bench.view().was_disk_removed(vm.id, &name(), Generation(2)).unwrap());
    bench.done(one_of_each(0, 0).remove(1));
    assert!(!bench.view().was_deleted(vm.id).unwrap(), "an unfinished release deletes nothing");
}
