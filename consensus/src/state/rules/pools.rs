//! Rules for the pools of the cluster.

use super::{super::view::View, RuleError, bad, nodes};
use waifud_model::{
    ids::NodeId,
    name::PoolName,
    storage::{ClusterPool, POOLS_MAX, PoolSource},
    vm::Vm,
};

/// Whether a pool may be added or changed. Returns the hosts that lose it.
pub(in crate::state) fn may_define(view: View<'_>, new: &ClusterPool) -> Result<Vec<NodeId>, RuleError> {
    let ClusterPool { name, source, nodes, .. } = new;
    let field = source.kind.word();
    if name.is_default() || name.is_outside() {
        bad("name", format!("{name} has a meaning of its own; choose another name"))?;
    }
    PoolSource::new(source.kind, &source.place).or_else(|why| bad(field, why))?;
    for id in nodes.iter().flatten() {
        nodes::find(view, *id)?;
    }
    let (same, others): (Vec<_>, Vec<_>) = view.settings()?.pools.into_iter().partition(|pool| pool.name == *name);
    if others.len() >= POOLS_MAX {
        bad("name", format!("a cluster has at most {POOLS_MAX} pools"))?;
    }
    let meets = |other: &ClusterPool| nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|id| other.is_on(*id)));
    if let Some(other) = others.iter().find(|other| other.source == *source && meets(other)) {
        bad(field, format!("the pool {} has this place already, and two pools cannot share one", other.name))?;
    }
    let Some(old) = same.first() else { return Ok(Vec::new()) };
    if old.source != *source {
        bad(
            field,
            format!("{name} is on {}, and a pool cannot move. Add another pool, and move the disks", old.source),
        )?;
    }
    may_take(view, name, |id| old.is_on(id) && !new.is_on(id))
}

/// Whether a pool may be deleted. Returns the hosts that lose it.
pub(in crate::state) fn may_delete(view: View<'_>, name: &PoolName) -> Result<Vec<NodeId>, RuleError> {
    match view.settings()?.pools.into_iter().find(|pool| pool.name == *name) {
        Some(old) => may_take(view, name, |id| old.is_on(id)),
        None => Ok(bad("name", format!("the cluster has no pool {name}"))?),
    }
}

/// Only the hosts know of snapshots and of disks without a VM. They keep a pool until those are gone too.
fn may_take(view: View<'_>, name: &PoolName, loses: impl Fn(NodeId) -> bool) -> Result<Vec<NodeId>, RuleError> {
    let needs = |vm: &Vm| {
        let arrives = vm.moves.current.iter().any(|one| one.pool.as_ref() == Some(name) && loses(one.to));
        arrives || (vm.spec.disks().any(|(pool, _)| pool == name) && vm.holders().any(&loses))
    };
    if let Some(vm) = view.vms_brief()?.into_iter().map(|brief| brief.vm).find(needs) {
        let whose = if loses(vm.node) || vm.moves.replica.is_none() { "" } else { "the replica of " };
        let vm = vm.name;
        let remedy = format!("delete it, or move each disk: waifuctl disk move {vm} [DISK] --pool default");
        bad("pool", format!("{whose}{vm} has a disk in {name}; {remedy}"))?;
    }
    Ok(view.hosts()?.into_iter().map(|node| node.id).filter(|id| loses(*id)).collect())
}
