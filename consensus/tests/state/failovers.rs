//! Which node may take over a VM on Ceph, and how often.

use crate::{
    fixture::*,
    migrations::{begin, by, record},
};
use waifud_model::{
    change::VmChange,
    command::Command,
    failover::{FailoverPolicy, FailoverPolicy::*, TRIES},
    migration::{CephFailover, MigrationCommand, Mode},
    size::ByteSize,
    storage::{PoolKind, PoolRecord, StorageCommand},
    vm::Vm,
};

pub(crate) fn set_pools(node: u8, id: &str) -> Command {
    let pool = PoolRecord {
        kind: PoolKind::Rbd,
        id: id.to_owned(),
        capacity: ByteSize::gib(500),
        chains_snapshots: false,
        is_unproven: false,
    };
    Command::Storage(StorageCommand::SetPools { node: node_id(node), pools: [("ceph".parse().unwrap(), pool)].into() })
}

fn set(failover: FailoverPolicy) -> Command {
    let change = Box::new(VmChange { failover: Some(failover), ..VmChange::default() });
    Command::ChangeVm { vm: vm_id(0), change, expect: None }
}

fn fail_over(vm: &Vm, to: u8, by: FailoverPolicy) -> Command {
    let to = node_id(to);
    Command::Migration(MigrationCommand::CephFailover(CephFailover {
        vm: vm.id,
        to,
        epoch: 4,
        by,
        expect: vm.generation,
    }))
}

fn on_ceph(nodes: u8) -> Bench {
    let mut bench = Bench::cluster(nodes);
    for node in 0..nodes {
        assert!(by(&mut bench, node, set_pools(node, "1")));
    }
    let mut new = vm(0, 0);
    new.spec.hardware.pool = "ceph".parse().unwrap();
    bench.done(Command::CreateVm(Box::new(new)));
    bench
}

pub(crate) fn one_of_each() -> Vec<Command> {
    vec![set_pools(0, "1"), set(Automatic), fail_over(&record(&on_ceph(3)), 1, Automatic)]
}

#[test]
fn only_the_first_of_two_nodes_takes_over() {
    let mut bench = on_ceph(3);
    assert!(bench.refused(Command::RemoveNode { node: node_id(0), force: true }).contains("failover --from-node"));
    bench.done(begin(2, Mode::Restart));
    let before = record(&bench);
    bench.done(fail_over(&before, 1, Manual));
    bench.refused(fail_over(&before, 2, Manual));
    let after = record(&bench);
    assert_eq!((after.node, after.moves.epoch, after.moves.current), (node_id(1), 5, None));
    assert!(by(&mut bench, 2, set_pools(2, "another Ceph")));
    assert!(bench.refused(fail_over(&record(&bench), 2, Manual)).contains("does not share"));
}

#[test]
fn automatic_failover_needs_the_setting_and_has_a_limit() {
    assert!(on_ceph(2).refused(set(Automatic)).contains("--witness"));
    let mut bench = on_ceph(3);
    let try_as = |bench: &mut Bench, node, to| {
        let command = fail_over(&record(bench), to, Automatic);
        by(bench, node, command)
    };
    assert!(!try_as(&mut bench, 1, 1));
    bench.done(set(Automatic));
    assert!(!try_as(&mut bench, 2, 1));
    for to in [1, 2].into_iter().cycle().take(TRIES) {
        assert!(try_as(&mut bench, to, to));
    }
    assert!(!try_as(&mut bench, 0, 0));
    bench.done(fail_over(&record(&bench), 0, Manual));
}
