//! The pools of the cluster.

use crate::fixture::*;
use expect_test::{expect, expect_file};
use waifud_model::{
    command::{Actor, Command},
    level,
    size::ByteSize,
    storage::{ClusterPool, PoolKind, PoolRecord, PoolSource, SourceKind, StorageCommand},
};

fn define(name: &str, kind: SourceKind, place: &str, nodes: Option<&[u8]>) -> Command {
    let (source, reserve) = (PoolSource { kind, place: place.to_owned() }, Some(ByteSize::gib(1)));
    let nodes = nodes.map(|nodes| nodes.iter().copied().map(node_id).collect());
    Command::Storage(StorageCommand::DefinePool(Box::new(ClusterPool {
        name: name.parse().unwrap(),
        source,
        reserve,
        nodes,
    })))
}

fn big(nodes: Option<&[u8]>) -> Command {
    define("big", SourceKind::Dir, "/srv/vms", nodes)
}

fn delete() -> Command {
    Command::Storage(StorageCommand::DeletePool("big".parse().unwrap()))
}

#[test]
fn commands_keep_their_bytes() {
    let others = [(SourceKind::Nfs, "nas:/a"), (SourceKind::Zfs, "tank"), (SourceKind::Ceph, "vms")];
    let others = others.map(|(kind, place)| define("a", kind, place, None));
    let mut lines = String::new();
    for command in [big(Some(&[1])), delete()].into_iter().chain(others) {
        assert_eq!(command.level(), level::FIFTH);
        lines += &format!("{} {}\n", command.verb(), rmp_serde::to_vec_named(&command).unwrap().escape_ascii());
    }
    expect_file!["golden/pools.txt"].assert_eq(&lines);
}

#[test]
fn pool_stays_where_it_is_and_while_a_vm_uses_it() {
    let mut bench = Bench::cluster(3);
    assert!(bench.by(Actor::Node(node_id(0)), big(None)).is_err());
    bench.done(big(None));
    let record = PoolRecord {
        kind: PoolKind::Dir,
        id: "1".to_owned(),
        capacity: ByteSize::gib(999),
        chains_snapshots: true,
        is_unproven: false,
    };
    for node in [0, 1].map(node_id) {
        let pools = [("big".parse().unwrap(), record.clone())].into();
        bench.by(Actor::Node(node), Command::Storage(StorageCommand::SetPools { node, pools })).unwrap();
    }
    let in_pool = |n, node| {
        let mut new = vm(n, node);
        new.spec.hardware.pool = "big".parse().unwrap();
        Command::CreateVm(Box::new(new))
    };
    bench.done(in_pool(0, 0));
    bench.done(big(Some(&[0, 2])));
    let refused = [
        in_pool(1, 1),
        delete(),
        big(Some(&[2])),
        define("big", SourceKind::Zfs, "tank", None),
        define("twin", SourceKind::Dir, "/srv/vms", Some(&[2])),
        define("default", SourceKind::Dir, "/srv", None),
        define("up", SourceKind::Dir, "/srv/../etc", None),
        define("nas", SourceKind::Nfs, "-o suid:/a", None),
    ];
    expect![[r#"
        pool: node1 has no pool big, only default
        pool: vm0 has a disk in big; delete it, or move each disk: waifuctl disk move vm0 [DISK] --pool default
        pool: vm0 has a disk in big; delete it, or move each disk: waifuctl disk move vm0 [DISK] --pool default
        zfs: big is on dir /srv/vms, and a pool cannot move. Add another pool, and move the disks
        dir: the pool big has this place already, and two pools cannot share one
        name: default has a meaning of its own; choose another name
        dir: "/srv/../etc" has .. or a control character
        nfs: the server must be a name, an IPv4 address, or an IPv6 address in brackets; write SERVER:/PATH, such as 192.168.1.5:/vms
    "#]].assert_eq(&refused.map(|command| bench.refused(command) + "\n").concat());
    bench.done(define("twin", SourceKind::Dir, "/srv/vms", Some(&[1])));
}
