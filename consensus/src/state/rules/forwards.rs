//! Rules for forwards. A token with a scope may forward what it lists, and only to its own VMs.

use super::{super::view::View, RuleError, bad, permissions::Permissions, vms};
use std::net::{IpAddr, SocketAddr};
use waifud_model::{
    forward::{Forward, ForwardTarget, Grant, is_global},
    ids::ForwardId,
    ipv6::{self, Prefix},
    labels::Labels,
    reject::Reject,
    scope::Scope,
    token::Role,
    vm::Vm,
};

/// Each node has rules for every forward in its packet filter.
const FORWARDS_MAX: usize = 10_000;
const FROM_MAX: usize = 64;

/// Whether a forward may be added. Returns the one with the same opening, which is equal or to be replaced.
/// `new_vm` is its target, if that is not recorded yet.
pub(in crate::state) fn may_add(
    view: View<'_>,
    caller: &Permissions,
    forward: &Forward,
    replace: bool,
    new_vm: Option<&Vm>,
) -> Result<Option<Forward>, RuleError> {
    check_values(forward)?;
    if let Some(vm) = may_manage(view, caller, forward, new_vm)? {
        vms::is_changeable(&vm, None)?;
        if !vm.spec.hardware.cluster_card {
            let first = format!("first: waifuctl set {} --cluster-card yes", vm.name);
            let remedy = if new_vm.is_some() { "keep that card, or give no forward" } else { &first };
            bad("vm", format!("a forward needs the cluster's card; {remedy}"))?;
        }
    }
    forward.at.map_or(Ok(()), |at| can_float(view, forward, at))?;
    let overlapping = view.forwards_overlapping(forward)?;
    let old = overlapping.iter().find(|old| old.opening() == forward.opening());
    let may_replace = match old.map(|old| may_manage(view, caller, old, new_vm)) {
        Some(Err(RuleError::Read(error))) => return Err(error.into()),
        found => found.is_some_and(|allowed| allowed.is_ok()),
    };
    let gives_way = |other: &Forward| other == forward || (replace && may_replace && Some(other) == old);
    if let Some(other) = overlapping.iter().find(|other| !gives_way(other)) {
        let is_replaceable = may_replace && new_vm.is_none();
        return Err(Reject::ForwardTaken { opening: other.opening(), is_replaceable }.into());
    }
    if forward.target == ForwardTarget::Cluster
        && let Some(other) = view.forwards()?.iter().find(|other| other.target == ForwardTarget::Cluster)
        && Some(other) != old
    {
        let remove = "waifuctl net forward delete --cluster";
        bad("cluster", format!("the cluster has the address {} already; first: {remove}", other.opening()))?;
    }
    if old.is_none() && view.count_forwards()? >= FORWARDS_MAX {
        bad("ports", format!("the cluster has {FORWARDS_MAX} forwards, and no more are possible; use ranges"))?;
    }
    Ok(old.cloned())
}

pub(in crate::state) fn may_delete(view: View<'_>, caller: &Permissions, id: ForwardId) -> Result<Forward, RuleError> {
    caller.at_least(Role::Operator)?;
    let forward = view.forwards()?.into_iter().find(|forward| forward.id() == id).ok_or(Reject::NoSuchForward(id))?;
    match may_manage(view, caller, &forward, None) {
        Err(RuleError::Reject(Reject::NoSuchVm(_))) => Err(Reject::NoSuchForward(id).into()),
        allowed => allowed.map(|_| forward),
    }
}

/// Whether the caller may add and delete this forward. Returns its VM, if it names one.
fn may_manage(
    view: View<'_>,
    caller: &Permissions,
    forward: &Forward,
    new_vm: Option<&Vm>,
) -> Result<Option<Vm>, RuleError> {
    caller.at_least(if forward.target == ForwardTarget::Cluster { Role::Admin } else { Role::Operator })?;
    let vm = match forward.target {
        ForwardTarget::Vm(id) => {
            let vm = new_vm.filter(|vm| vm.id == id).cloned().map_or_else(|| vms::find(view, id), Ok)?;
            let is_visible = caller.scope().is_none_or(|scope| scope.has(&vm.spec.labels));
            Some(is_visible.then_some(vm).ok_or(Reject::NoSuchVm(id))?)
        }
        ForwardTarget::Labels(_) | ForwardTarget::Cluster => None,
    };
    if let (Some(scope), ForwardTarget::Labels(labels)) = (caller.scope(), &forward.target)
        && !scope.has(labels)
    {
        let why = format!("the token manages only forwards whose labels include {scope}");
        return Err(Reject::BeyondToken(why).into());
    }
    is_granted(caller, forward)?;
    Ok(vm)
}

/// Refuses ports and addresses that a token with a scope does not list.
pub(in crate::state) fn is_granted(caller: &Permissions, forward: &Forward) -> Result<(), Reject> {
    let grants = caller.limits().map(|limits| limits.forwards.clone()).unwrap_or_default();
    if caller.scope().is_none() || Grant::allow(&grants, forward) {
        return Ok(());
    }
    let listed: Vec<_> = grants.iter().map(Grant::to_string).collect();
    let listed = if listed.is_empty() { "no ports and no addresses".to_owned() } else { listed.join(", ") };
    Err(Reject::BeyondToken(format!("the token cannot forward {}; it lists {listed}", forward.opening())))
}

/// Refuses labels by which a VM of a token with this scope would join a forward that is not the scope's own.
pub(super) fn may_join(
    view: View<'_>,
    scope: &Scope,
    before: Option<&Labels>,
    after: &Labels,
) -> Result<(), RuleError> {
    if before == Some(after) {
        return Ok(());
    }
    for forward in view.forwards()? {
        if let ForwardTarget::Labels(labels) = &forward.target
            && after.contains_all(labels)
            && before.is_none_or(|before| !before.contains_all(labels))
            && !scope.has(labels)
        {
            let why = format!("with {}, the VM would get the traffic of a forward outside the scope", forward.target);
            return Err(Reject::BeyondToken(why).into());
        }
    }
    Ok(())
}

fn check_values(forward: &Forward) -> Result<(), Reject> {
    match (&forward.target, forward.at, forward.ports) {
        (ForwardTarget::Cluster, None, _) => bad("at", "the cluster needs a floating address"),
        (ForwardTarget::Cluster, Some(at), _) if ipv6::is_suffix(at) => {
            bad("at", "the cluster's address is in its certificate, so it cannot follow a prefix; give all of it")
        }
        (_, Some(at), _) if !forward.from.is_empty() && !forward.names_clients_of(at) => {
            bad("from", format!("none of these networks can reach {at}, because IPv4 and IPv6 do not mix"))
        }
        (_, None, None) => bad("ports", "give ports such as 8080:80, or a floating address to give all of it to a VM"),
        (ForwardTarget::Labels(_) | ForwardTarget::Cluster, _, None) => {
            bad("ports", "only a single VM can have a whole address; give ports")
        }
        (ForwardTarget::Labels(labels), ..) if labels.is_empty() => bad("labels", "at least one label"),
        _ if forward.from.len() > FROM_MAX => bad("from", format!("{} given; at most {FROM_MAX}", forward.from.len())),
        _ => Ok(()),
    }
}

fn can_float(view: View<'_>, forward: &Forward, at: IpAddr) -> Result<(), RuleError> {
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let (is_of_lan, is_of_vms) = match at {
        IpAddr::V4(at) => (!at.is_link_local() && (1..224).contains(&at.octets()[0]), cluster.cidr.contains(&at)),
        IpAddr::V6(ip) => (
            (is_global(at) || ip.is_unique_local()) && !ip.is_unspecified() && ip.to_ipv4_mapped().is_none(),
            Prefix::of(cluster.id).whole().contains(&ip),
        ),
    };
    let others = if at.is_ipv6() { view.forwards()? } else { Vec::new() };
    let twin = |other: &Forward| other.at.filter(|its| *its != at && (other.may_be_at(at) || forward.may_be_at(*its)));
    let why = if at.is_loopback() || !is_of_lan {
        "is no address of a LAN".to_owned()
    } else if is_of_vms {
        "is of the VMs' own range; take a free address of the hosts' LAN".to_owned()
    } else if let Some(node) =
        view.nodes_brief()?.iter().find(|node| forward.may_be_at(node.advertise.ip().to_canonical()))
    {
        format!("is the address of {}; take a free one, or none for the addresses of all hosts", node.name)
    } else if let Some(twin) = others.iter().find_map(twin) {
        format!("may be the same address as {twin}, which has a forward; write it like that, or take another one")
    } else {
        return Ok(());
    };
    Ok(bad("at", format!("{at} {why}"))?)
}

/// Refuses to take the cluster's card from a VM with forwards of its own.
pub(super) fn has_none(view: View<'_>, vm: &Vm) -> Result<(), RuleError> {
    if view.forwards()?.iter().any(|forward| forward.target == ForwardTarget::Vm(vm.id)) {
        bad("cluster_card", format!("its forwards need that card; first: waifuctl net forward delete {}", vm.name))?;
    }
    Ok(())
}

/// Refuses a floating address as that of a node.
pub(super) fn is_not_floating(view: View<'_>, advertise: SocketAddr) -> Result<(), RuleError> {
    let ip = advertise.ip().to_canonical();
    if view.forwards()?.iter().any(|forward| forward.may_be_at(ip)) {
        bad("advertise", format!("{ip} is a floating address of the cluster; a node needs an address of its own"))?;
    }
    Ok(())
}
