//! Rules for the limits of a token with a scope: which bridges its holder may connect VMs to, and how much all VMs in
//! the scope may use together, whoever created them.

use super::{super::view::View, RuleError};
use waifud_model::{
    ids::VmId,
    level,
    limits::{TokenLimits, Usage},
    reject::Reject,
    scope::Scope,
    size::ByteSize,
    vm::VmSpec,
};

/// Whether the limits of a token with this scope allow the VM `id` to change from `before` to `after`. A new VM has no
/// `before`. `detached` is the size of the disks that the command has just detached from it.
pub(in crate::state) fn allow(
    view: View<'_>,
    (scope, limits): (&Scope, &TokenLimits),
    id: VmId,
    before: Option<&VmSpec>,
    after: &VmSpec,
    detached: ByteSize,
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
    let counts_detached = view.level()? >= level::THIRD;
    let after = Usage::of(after).and_disks(if counts_detached { detached } else { ByteSize::ZERO });
    // Most commands need nothing more, and the other VMs are many rows.
    if !limits.quota.restricts(before, after) {
        return Ok(());
    }
    let mut all = view.vms_brief()?;
    all.retain(|brief| scope.has(&brief.vm.spec.labels));
    let kept: ByteSize = all.iter().filter(|_| counts_detached).map(|brief| brief.vm.history.detached_size()).sum();
    let others: Usage = all.iter().filter(|brief| brief.vm.id != id).map(|brief| Usage::of(&brief.vm.spec)).sum();
    let orphans = view.orphans()?.into_iter().filter(|orphans| scope.has(&orphans.labels));
    let orphaned: ByteSize = orphans.flat_map(|orphans| orphans.disks).map(|disk| disk.size).sum();
    let others = others.and_disks(kept.saturating_sub(detached) + orphaned);
    match limits.quota.excess(others, before, after) {
        Some(excess) => Err(Reject::OverQuota { scope: scope.clone(), excess }.into()),
        None => Ok(()),
    }
}
