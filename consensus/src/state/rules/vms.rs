//! Rules for creating, changing and deleting VMs.

use super::{
    super::view::View,
    RuleError,
    ahead::{unless_ahead, unless_elsewhere},
    bad, expiry, forwards, imports, next, specification, start_order,
};
use std::net::Ipv4Addr;
use waifud_model::{
    change::{self, Patch, VmChange},
    command::CreateVm,
    digest::Blake3,
    failover::FailoverPolicy,
    ids::{Generation, NodeId, VmId},
    level::FIFTH,
    name::VmName,
    network,
    node::Node,
    reject::Reject,
    safety::Origin,
    storage::{DiskSet, Identity},
    time::Timestamp,
    vm::{ImageRef, Mac, Phase, Vm},
};

/// A VM before and after a command. Apply sets the new generation.
#[derive(Debug)]
pub(in crate::state) struct Edit {
    pub(in crate::state) before: Vm,
    pub(in crate::state) after: Vm,
}

pub(in crate::state) fn find(view: View<'_>, id: VmId) -> Result<Vm, RuleError> {
    view.vm(id)?.ok_or_else(|| Reject::NoSuchVm(id).into())
}

/// Whether a VM may be created, or restored after its deletion. Returns its record.
///
/// This function reaches every check for new VMs.
pub(in crate::state) fn may_create(view: View<'_>, create: &CreateVm, now: Timestamp) -> Result<Vm, RuleError> {
    imports::may_create(view, create)?;
    let mut vm = may_add(view, create, now)?;
    if let Some(most) = create.beside_at_most
        && view.reserved(create.node)?.vms > most
    {
        return Err(Reject::Crowded(create.node).into());
    }
    if create.past.is_some() {
        unshare_guest(view, &mut vm, None)?;
        // With its deletion, they have become orphans.
        if view.was_deleted(vm.id)? {
            vm.history.detached.clear();
        }
    }
    Ok(vm)
}

/// Gives a VM that comes back an identity of its own, if a VM other than the one that it replaces has become its guest.
pub(super) fn unshare_guest(view: View<'_>, vm: &mut Vm, replaces: Option<VmId>) -> Result<(), RuleError> {
    let has_it = |other: &Vm| other.guest_id() == vm.guest_id() && Some(other.id) != replaces;
    if view.vms_brief()?.iter().any(|other| has_it(&other.vm)) {
        let Blake3(digest) = Blake3::of(format!("{} {}", vm.id, vm.generation).as_bytes());
        let id = VmId::from_random(std::array::from_fn(|at| digest[at]));
        vm.history.identity = Some(Identity { id, mac: vm.mac });
    }
    Ok(())
}

/// The checks that imports share with other new VMs.
pub(super) fn may_add(view: View<'_>, create: &CreateVm, now: Timestamp) -> Result<Vm, RuleError> {
    if view.vm(create.id)?.is_some() {
        return Err(Reject::IdTaken(create.id.to_string()).into());
    }
    name_is_free(view, &create.name, None)?;
    let node = view.node(create.node)?.ok_or(Reject::NoSuchNode(create.node))?;
    // A restored VM's disks are already on this node and cannot be placed elsewhere.
    if node.cordoned && create.past.is_none() {
        return Err(Reject::Cordoned(node.id).into());
    }
    // For changes, this check is part of applying the change.
    change::check(&create.spec)?;
    start_order::has_no_cycle(view, &create.name, &create.spec)?;
    specification::fits(view, &node, create.id, &create.spec, create.desired, None)?;
    let mut vm = create.record(free_address(view, &node, create)?, now);
    super::further_addresses::of_new(view, &mut vm, create.past.is_some())?;
    vm.history.deletion = None;
    expiry::changed(&vm, &Patch::from(vm.expiry.map(Some)))?;
    // If another VM has its former MAC, the guest needs another instance-id to configure its network again.
    if vm.history.identity.is_some() && view.vm_by_mac(vm.mac)?.is_some() {
        vm.history.identity = None;
        vm.mac = Mac::of(vm.ip);
    }
    Ok(vm)
}

/// The chosen address; or else the former one if it is free, or the next free one of the node's subnet.
pub(super) fn free_address(view: View<'_>, node: &Node, create: &CreateVm) -> Result<Ipv4Addr, RuleError> {
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let unusable = |ip| network::unusable(cluster.cidr, cluster.subnet_prefix, ip);
    let withheld = view.withheld_addresses(Some(create.id))?;
    let users = view.vms_with_further_addresses()?;
    let user_of = |ip: Ipv4Addr| users.iter().find(|vm| vm.spec.further_addresses.contains(&ip));
    if let Some(ip) = create.address {
        let why = if let Some(holder) = view.vm_by_ip(ip)?.as_ref().or(user_of(ip)) {
            Some(format!("belongs to VM {}", holder.name))
        } else if let Some(holder) = view.vm_by_mac(Mac::of(ip))? {
            Some(format!("is not free: VM {} has the MAC address that belongs to it", holder.name))
        } else if withheld.contains(&ip) {
            Some("belongs to a VM that an older state lacks; waifuctl doctor names it".to_owned())
        } else {
            unusable(ip)
        };
        return Ok(why.map_or(Ok(ip), |why| bad("address", format!("{ip} {why}")))?);
    }
    let is_usable = |ip: &Ipv4Addr| network::is_guest(node.subnet, *ip) || unusable(*ip).is_none();
    let former = create.past.as_ref().map(|past| past.ip).filter(is_usable);
    for ip in former.into_iter().chain(network::guest_addresses(node.subnet, view.last_guest_ip(node.id)?)) {
        if !withheld.contains(&ip) && user_of(ip).is_none() && !view.has_guest_ip(ip)? {
            return Ok(ip);
        }
    }
    Err(Reject::NoAddress(node.id).into())
}

/// Whether a VM gives its name to another one that wants it, and is then called by its id. Its owner may be off for long.
pub(in crate::state) fn yields_name(vm: &Vm) -> bool {
    vm.phase == Phase::Deleting && !vm.is_released() && vm.name != VmName::from(vm.id)
}

/// Refuses a name that a VM other than `own` has.
fn name_is_free(view: View<'_>, name: &VmName, own: Option<VmId>) -> Result<(), RuleError> {
    match view.vm_by_name(name)? {
        Some(holder) if Some(holder.id) != own && !yields_name(&holder) => {
            Err(Reject::VmNameTaken { name: name.clone(), holder: holder.id, node: holder.node }.into())
        }
        _ => Ok(()),
    }
}

pub(in crate::state) fn may_change(
    view: View<'_>,
    id: VmId,
    change: &VmChange,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = find_changeable(view, id, expect)?;
    let mut spec = change.applied(&before)?;
    if change.failover == Some(FailoverPolicy::Manual) && view.cluster()?.is_some_and(|it| it.feature_level >= FIFTH) {
        spec.origins.failover = Origin::Off;
    }
    if before.spec.hardware.cluster_card && !spec.hardware.cluster_card {
        forwards::has_none(view, &before)?;
    }
    if spec.start_after != before.spec.start_after {
        start_order::has_no_cycle(view, &before.name, &spec)?;
    }
    let node = view.node(before.node)?.ok_or(Reject::NoSuchNode(before.node))?;
    specification::fits(view, &node, id, &spec, before.desired, Some(&before.spec))?;
    let mut after = Vm { spec, ..before.clone() };
    after.expiry = expiry::changed(&after, &change.expiry)?;
    unless_ahead(view, Edit { before, after })
}

pub(in crate::state) fn may_rename(
    view: View<'_>,
    id: VmId,
    name: &VmName,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = find_changeable(view, id, expect)?;
    name_is_free(view, name, Some(id))?;
    start_order::has_no_cycle(view, name, &before.spec)?;
    Ok(Edit { after: Vm { name: name.clone(), ..before.clone() }, before })
}

pub(in crate::state) fn may_recreate(
    view: View<'_>,
    id: VmId,
    image: &ImageRef,
    expect: Option<Generation>,
) -> Result<Edit, RuleError> {
    let before = find_changeable(view, id, expect)?;
    if before.spec.protected {
        return Err(Reject::Protected(id).into());
    }
    imports::all_in_pools(&before.spec)?;
    let mut after = before.clone();
    after.spec.image = image.clone();
    specification::images_exist(view, &after.spec)?;
    let too_many = "this VM has been made anew too often";
    after.instance = next(before.highest_instance(), "image", too_many)?;
    after.disk_life = next(before.disk_life, "image", too_many)?;
    after.history.remember(DiskSet::of(&before));
    unless_ahead(view, Edit { before, after })
}

/// Whether a VM may be deleted. This includes a VM that is already being deleted, so that a repeated request succeeds.
pub(in crate::state) fn may_delete(view: View<'_>, id: VmId, expect: Option<Generation>) -> Result<Vm, RuleError> {
    let vm = find(view, id)?;
    has_generation(&vm, expect)?;
    if vm.spec.protected {
        return Err(Reject::Protected(id).into());
    }
    unless_elsewhere(view, vm)
}

pub(in crate::state) fn may_confirm_deletion(view: View<'_>, id: VmId, node: NodeId) -> Result<Vm, RuleError> {
    let vm = find(view, id)?;
    if vm.node != node {
        return Err(Reject::NotYours(node).into());
    }
    if vm.phase != Phase::Deleting {
        return Err(Reject::NotDeleting(id).into());
    }
    Ok(vm)
}

/// The VM with this id, if it may be changed now.
pub(in crate::state) fn find_changeable(view: View<'_>, id: VmId, expect: Option<Generation>) -> Result<Vm, RuleError> {
    let vm = find(view, id)?;
    is_changeable(&vm, expect)?;
    unless_elsewhere(view, vm)
}

/// Refuses to change a VM that is being deleted, or that is not at the expected generation.
pub(super) fn is_changeable(vm: &Vm, expect: Option<Generation>) -> Result<(), Reject> {
    if vm.phase == Phase::Deleting {
        return Err(Reject::VmDeleting(vm.id));
    }
    has_generation(vm, expect)
}

fn has_generation(vm: &Vm, expect: Option<Generation>) -> Result<(), Reject> {
    match expect {
        Some(expected) if expected != vm.generation => {
            Err(Reject::Stale { vm: vm.id, expected, actual: vm.generation })
        }
        _ => Ok(()),
    }
}
