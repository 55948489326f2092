//! Rules for the limits of a token with a scope: which bridges its holder may connect VMs to, and how much all VMs in
//! the scope may use together, whoever created them.

use super::{super::view::View, RuleError};
use waifud_model::{
    ids::VmId,
    limits::{TokenLimits, Usage},
    reject::Reject,
    scope::Scope,
    vm::VmSpec,
};

/// Whether the limits of a token with this scope allow the VM `id` to change from `before` to `after`. A new VM has no
/// `before`.
pub(in crate::state) fn allow(
    view: View<'_>,
    (scope, limits): (&Scope, &TokenLimits),
    id: VmId,
    before: Option<&VmSpec>,
    after: &VmSpec,
) -> Result<(), RuleError> {
    let cards = before.map_or(&[][..], |spec| spec.hardware.bridges.as_slice());
    if let Some(bridge) = limits.forbidden_bridge(cards, &after.hardware.bridges) {
        let allowed = limits.bridges.iter().cloned().collect();
        return Err(Reject::BridgeNotAllowed { bridge: bridge.clone(), allowed }.into());
    }
    // With a chosen address, a guest could receive the traffic of another machine on the bridge.
    if after
        .hardware
        .macs
        .chosen()
        .any(|mac| before.is_none_or(|spec| spec.hardware.macs.chosen().all(|old| old != mac)))
    {
        return Ok(super::bad("macs", "a token with a scope cannot choose MAC addresses")?);
    }
    // A VM that comes into the scope counts like a new one.
    let before = before.filter(|spec| scope.has(&spec.labels)).map(Usage::of).unwrap_or_default();
    let after = Usage::of(after);
    // Most commands need nothing more, and the other VMs are many rows.
    if !limits.quota.restricts(before, after) {
        return Ok(());
    }
    let others = view.vms_brief()?.into_iter().map(|brief| brief.vm);
    let others = others.filter(|vm| vm.id != id && scope.has(&vm.spec.labels)).map(|vm| Usage::of(&vm.spec)).sum();
    match limits.quota.excess(others, before, after) {
        Some(excess) => Err(Reject::OverQuota { scope: scope.clone(), excess }.into()),
        None => Ok(()),
    }
}
