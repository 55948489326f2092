//! Restores a deleted VM. Its node keeps the disks and the record for a while, and creates the VM again as it was.

use super::{
    answer::{vm_changed, with_warning},
    forward::lost_addresses,
    owner::WORK_WITHIN,
    vm_change::shown,
};
use crate::{
    app::App,
    problem::Failure,
    request::{
        forward::{HOPS, at_node},
        vm_ref::{self, VmRef},
    },
    view,
};
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode};
use waifud_api::{
    disk::{HostDisk, HostDisks},
    problem::ProblemCode,
};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, expect, vm_of},
};
use waifud_model::{
    command::Command,
    firewall::Service,
    forward::Forward,
    name::VmName,
    reject::Reject,
    vm::{Desired, Vm},
};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    caller: &crate::Caller,
    (wanted, to): (VmRef, Option<VmName>),
    (path, mut headers): (&str, HeaderMap),
) -> Result<Response, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return Ok(vm_changed(StatusCode::CREATED, shown(app, &author.scope, expect(committed, vm_of)?).await?));
    }
    let HostDisks { mut disks, silent } = view::disks_for(app, caller, headers.contains_key(HOPS)).await?;
    disks.retain(|disk| disk.standing == HostDisk::DELETED && disk.vm.is_some());
    disks.sort_by_key(|disk| disk.deleted_at);
    // If several deleted VMs had this name, the one deleted last is restored.
    let named = disks.iter().rfind(|disk| disk.vm.as_ref() == Some(&wanted.name) && wanted.allows(disk.vm_id));
    let by_id = || disks.iter().find(|disk| Some(disk.vm_id) == wanted.id() && wanted.allows(disk.vm_id));
    let Some(HostDisk { node, vm: Some(name), vm_id: id, .. }) = named.or_else(by_id).cloned() else {
        return Err(Failure::NotKept { name: wanted.name, silent });
    };
    let node = app.consensus.read(move |view| view::find_node(view, &node)).await?.map_err(ControlError::Missing)?;
    if node.id != app.node {
        vm_ref::pin(id, &mut headers);
        return at_node(app, caller, &node, Method::POST, path.to_owned(), &headers, WORK_WITHIN).await;
    }
    // The retention time restarts, so that the disks are not deleted during the restore.
    let Some(was) = app.disks.renew(id).await.map_err(Failure::Disks)? else {
        return Err(Failure::NotKept { name, silent });
    };
    // Under another name, it comes back beside the VM that has taken its place.
    let is_beside = to.as_ref().is_some_and(|to| *to != name);
    let mut was = Vm { name: to.unwrap_or(name), node: node.id, ..was };
    was.spec.passive |= is_beside && super::vm_copy::is_passive(app, &was.spec);
    was.spec.origins = super::replica::origins_for_return(app, &was);
    let old_address = was.ip;
    let had = was.spec.hardware.devices.clone();
    let is_stopped = Vm { desired: Desired::Stopped, ..was.clone() };
    let (mut create, room) =
        app.consensus.read(move |view| Ok((view.comeback(was)?, view.try_start(&is_stopped)?))).await?;
    let off = (room.is_err() && create.desired != Desired::Stopped)
        .then(|| format!("it stays stopped, because the running VMs leave too little memory on {}", node.name));
    if off.is_some() {
        create.desired = Desired::Stopped;
    }
    let lost: Vec<_> = had.difference(&create.spec.hardware.devices).map(ToString::to_string).collect();
    let warning = (!lost.is_empty())
        .then(|| format!("it comes back without the devices that are gone, replaced or in use: {}", lost.join(", ")));
    let forwards = create.past.iter().flat_map(|past| &past.history.deletion).flat_map(|deletion| &deletion.forwards);
    let mut forwards: Vec<_> = forwards.cloned().collect();
    let addresses = lost_addresses(app, caller, forwards.clone()).await?;
    let why_lost = |forward: &Forward| addresses.get(&forward.at?);
    if let Some(deletion) = create.past.as_mut().and_then(|past| past.history.deletion.as_mut()) {
        deletion.forwards.retain(|forward| why_lost(forward).is_none());
    }
    let macs: Vec<_> = create.spec.hardware.macs.chosen().collect();
    match author.try_propose(&app.consensus, Command::CreateVm(Box::new(create))).await? {
        Ok(committed) => {
            let done = expect(committed, vm_of)?;
            let moved = (done.value.ip != old_address)
                .then(|| format!("it has a new address, because {old_address} is no longer free"));
            let present = app.consensus.read(|view| view.forwards()).await?;
            let back = Vec::from_iter(forwards.extract_if(.., |forward| present.contains(forward)));
            let rules = app.consensus.read(|view| view.net_rules()).await?;
            let is_open = |one: &&Forward| {
                one.from.is_empty() && !Service::behind(one.ports).is_closed(&done.value.spec.labels, &rules)
            };
            let open = Vec::from_iter(back.iter().filter(is_open).map(Forward::opening)).join(", ");
            let open = (!open.is_empty()).then(|| format!("these forwards admit everyone to it again: {open}"));
            let taken = forwards.iter().map(|lost| match why_lost(lost) {
                Some(why) => format!("it is without the forward {lost}, because {why}"),
                None => format!("it is without the forward {lost}, which is no longer free"),
            });
            let warning = warning
                .into_iter()
                .chain(off)
                .chain(super::vm_copy::passive_note(&done.value))
                .chain(moved)
                .chain(taken)
                .chain(open)
                .reduce(|first, second| format!("{first}; {second}"));
            Ok(with_warning(warning, vm_changed(StatusCode::CREATED, shown(app, &author.scope, done).await?)))
        }
        Err(Reject::VmNameTaken { name, .. }) => Err(ControlError::Conflict {
            code: ProblemCode::NameTaken,
            detail: format!("there is a VM \"{name}\" already"),
            remedy: format!("restore the deleted one under another name: waifuctl undelete {id} --as NAME"),
        }
        .into()),
        Err(Reject::BadSpec { field, why }) if field == "macs" => {
            let vms = app.consensus.read(|view| view.vms_brief()).await?;
            let holder = vms.iter().find(|other| other.vm.spec.hardware.macs.chosen().any(|mac| macs.contains(&mac)));
            let holder = holder.map_or("VM", |other| other.vm.name.as_str());
            Err(ControlError::Conflict {
                code: ProblemCode::Invalid,
                detail: format!("{field}: {why}"),
                remedy: format!("first give that card another MAC: waifuctl set {holder} --macs auto"),
            }
            .into())
        }
        Err(reject) => Err(propose::rejected(&app.consensus, &author.scope, reject).await.into()),
    }
}
