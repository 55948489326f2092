//! Decides whether a VM needs another replica. Pure.

use crate::ports::{Observed, PoolReadings};
use waifud_model::{replica::Replica, safety::Wanted, storage::PoolHealth, vm::Vm};

/// How the node of a replica is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Usable,
    /// It takes no rounds, and may still return.
    Away,
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need<'a> {
    Nothing,
    NewReplica,
    /// The node of this replica has returned before the new one was complete. It needs only the changes.
    Return(&'a Replica),
}

pub(super) fn need(vm: &Vm, wanted: Wanted, condition: impl Fn(&Replica) -> Condition) -> Need<'_> {
    use Condition::{Lost, Usable};
    let Some(present) = &vm.moves.replica else {
        return if wanted.replica.is_some() { Need::NewReplica } else { Need::Nothing };
    };
    match (condition(present), vm.moves.next_replica.as_ref().map(condition)) {
        _ if wanted.replica.is_none() => Need::Nothing,
        (Usable, Some(_)) if vm.moves.is_healing => Need::Return(present),
        (Lost, None | Some(Lost)) => Need::NewReplica,
        _ => Need::Nothing,
    }
}

/// Why a replica takes no rounds. `pools` are those of its node.
pub(super) fn why_away(vm: &Vm, replica: &Replica, observed: &Observed, pools: &PoolReadings) -> Option<String> {
    if observed.alive(replica.node).is_none() {
        return Some(replica.does_not_answer());
    }
    let readings = vm.spec.disks().filter_map(|(pool, _)| Some((pool, pools.get(pool)?.health)));
    let (pool, health) =
        readings.max_by_key(|(_, health)| *health).filter(|(_, health)| *health >= PoolHealth::Full)?;
    Some(format!("pool {pool} of {}, which has its replica, is {health}", replica.name))
}
