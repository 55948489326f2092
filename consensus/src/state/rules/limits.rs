//! Rules for the limits of a token with a scope: which bridges, VLANs and devices its holder may use, and how much all VMs in
//! the scope may use together, whoever created them.

use super::{super::view::View, RuleError};
use waifud_model::{
    ids::VmId,
    limits::{TokenLimits, Usage},
    reject::Reject,
    scope::Scope,
    settings,
    size::ByteSize,
    vm::{Vm, VmSpec},
};

/// What a VM takes beside its specification.
#[derive(Debug, Clone, Copy)]
pub(in crate::state) struct Extras {
    /// The size of the disks that the command has just detached from it.
    pub(in crate::state) detached: ByteSize,
    pub(in crate::state) had_replica: bool,
    pub(in crate::state) has_replica: bool,
}

/// Whether the limits of a token with this scope allow the VM `id` to change from `before` to `after`. A new VM has no
/// `before`. A token that waifud 0.1 created has no limits.
pub(in crate::state) fn allow(
    view: View<'_>,
    (scope, limits): (&Scope, Option<&TokenLimits>),
    id: VmId,
    before: Option<&VmSpec>,
    after: &VmSpec,
    Extras { detached, had_replica, has_replica }: Extras,
) -> Result<(), RuleError> {
    if let Some(setting) = before.and_then(|before| settings::loosened(before, after)) {
        let why = match setting.name {
            "outside" => "a token with a scope can only let a VM reach less; an administrator can let it reach more",
            _ => "a token with a scope can only lower this limit; an administrator can raise or remove it",
        };
        super::bad(setting.name, why)?;
    }
    super::forwards::may_join(view, scope, before.map(|spec| &spec.labels), &after.labels)?;
    super::firewall::may_label(view, scope, before.map(|spec| &spec.labels), &after.labels)?;
    super::firewall::may_reach((scope, limits), before, after)?;
    // Its labels begin to count, like those of a new VM.
    if before.is_some_and(|before| before.passive && !after.passive) {
        super::forwards::may_join(view, scope, None, &after.labels)?;
        super::firewall::may_label(view, scope, None, &after.labels)?;
    }
    // With these, a guest could pass as another machine.
    let had_addresses = before.filter(|spec| !spec.passive || after.passive).map(|spec| &spec.further_addresses);
    if !after.further_addresses.is_subset(had_addresses.unwrap_or(&Default::default())) {
        super::bad("further_addresses", "a token with a scope cannot give a VM these; an administrator can")?;
    }
    if after.hardware.any_mac && before.is_none_or(|spec| !spec.hardware.any_mac) {
        super::bad("any_mac", "a token with a scope cannot allow that; an administrator can")?;
    }
    let Some(limits) = limits else { return Ok(()) };
    // Such a token has no bridges, and that refusal says more.
    let wants_card = limits.reaches_scope && !after.hardware.bridges.is_empty();
    if before.is_none() && after.outside < limits.outside && !wants_card {
        super::bad("outside", format!("the token allows its VMs at most: {}", limits.outside))?;
    }
    let had = before.map(|spec| spec.hardware.clone()).unwrap_or_default();
    match limits.forbidden_card(&had, &after.hardware) {
        None => {}
        Some((bridge, None)) => {
            if let Some(vlans) = limits.vlans.get(bridge) {
                super::bad("vlans", format!("the token cannot use {bridge} without a VLAN; its VLANs there: {vlans}"))?;
            }
            let allowed = limits.bridges.iter().cloned().collect();
            return Err(Reject::BridgeNotAllowed { bridge: bridge.clone(), allowed }.into());
        }
        Some((bridge, Some(vlans))) => {
            let allowed = limits.vlans.get(bridge).map_or_else(|| "none".to_owned(), ToString::to_string);
            super::bad("vlans", format!("the token cannot use {bridge}:{vlans}; its VLANs there: {allowed}"))?;
        }
    }
    if let Some(name) = after.hardware.devices.difference(&had.devices).find(|name| !limits.devices.contains(*name)) {
        super::bad("devices", format!("the token cannot give {name} to a VM; an administrator can"))?;
    }
    // Otherwise the VM would follow the renames of a hidden one, and delay its shutdown.
    for name in after.start_after.iter().filter(|name| before.is_none_or(|spec| !spec.start_after.contains(*name))) {
        if view.vm_by_name(name)?.is_some_and(|first| !scope.has(&first.spec.labels)) {
            super::bad("start_after", format!("the token cannot make a VM wait for {name}; an administrator can"))?;
        }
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
    let before = before.filter(|spec| scope.has(&spec.labels)).map(|spec| usage(spec, had_replica)).unwrap_or_default();
    let after = usage(after, has_replica).and_disks(detached);
    fits_quota(view, (scope, limits), id, before, after, detached)
}

/// A quota leaves out the replicas that safety rules give, because the team has not asked for them.
pub(super) fn has_own_replica(vm: &Vm) -> bool {
    vm.own_safety().replica.flatten().is_some()
}

pub(super) fn usage(spec: &VmSpec, has_replica: bool) -> Usage {
    Usage::of(spec).and_replica(has_replica)
}

/// Whether the quota allows the VM `id` to use `after` in place of `before`. That includes the disks which it has just `detached`.
pub(super) fn fits_quota(
    view: View<'_>,
    (scope, limits): (&Scope, &TokenLimits),
    id: VmId,
    before: Usage,
    after: Usage,
    detached: ByteSize,
) -> Result<(), RuleError> {
    // Most commands need nothing more, and the other VMs are many rows.
    if !limits.quota.restricts(before, after) {
        return Ok(());
    }
    let mut all = view.vms_brief()?;
    all.retain(|brief| scope.has(&brief.vm.spec.labels));
    let kept: ByteSize = all.iter().map(|brief| brief.vm.history.detached_size()).sum();
    let others: Usage = all
        .iter()
        .filter(|brief| brief.vm.id != id)
        .map(|brief| usage(&brief.vm.spec, has_own_replica(&brief.vm)))
        .sum();
    let orphans = view.orphans()?.into_iter().filter(|orphans| scope.has(&orphans.labels));
    let orphaned: ByteSize = orphans.flat_map(|orphans| orphans.disks).map(|disk| disk.size).sum();
    let others = others.and_disks(kept.saturating_sub(detached) + orphaned);
    match limits.quota.excess(others, before, after) {
        Some(excess) => Err(Reject::OverQuota { scope: scope.clone(), excess }.into()),
        None => Ok(()),
    }
}
