//! Attaches a disk that no VM uses to a VM on the same node.
//!
//! A VM's disks are identified by their file names, so the file is renamed before the record changes. If the cluster
//! rejects the change, the file gets its old name back. If the outcome is unknown, the disk can be found under either
//! name.

use super::{
    answer::vm_changed,
    vm_change::{about, find, shown},
};
use crate::{
    app::App,
    problem::Failure,
    request::{
        forward::{WHILE_ALIVE, at_node},
        vm_ref::VmRef,
    },
    view,
};
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode};
use std::collections::BTreeMap;
use waifud_api::disk::AttachQuery;
use waifud_consensus::Committed;
use waifud_control::{
    error::ControlError,
    propose::{self, Author, expect, vm_of},
};
use waifud_model::{change::VmChange, command::Command, name::NodeName};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    caller: &crate::Caller,
    (node, file): (NodeName, String),
    AttachQuery { vm, disk }: AttachQuery,
    (path, headers): (&str, &HeaderMap),
) -> Result<Response, Failure> {
    let found = node.clone();
    let record = crate::request::lookup::look_up(app, move |view| view::find_node(view, &found))
        .await?
        .map_err(ControlError::Missing)?;
    if record.id != app.node {
        return at_node(app, caller, &record, Method::POST, path.to_owned(), headers, WHILE_ALIVE).await;
    }
    if let Some(committed) = author.replay(&app.consensus).await? {
        return attached(app, author, committed, &file).await;
    }
    let (vm, owner) = find(app, &author.scope, VmRef::new(vm, headers)?).await?.map_err(ControlError::Missing)?;
    let refuse = |why: String| Err(ControlError::Field { field: "file", why }.into());
    let found = super::disk_export::unclaimed(app, &file).await?;
    let size = app.disks.room(&file).await.map_err(Failure::Disks)?;
    if vm.node != app.node {
        let name = &vm.name;
        // A VM cannot move to a node that has a stray disk with its id.
        let remedy = if found.vm_id == vm.id {
            format!("Attach it to a VM on {node}")
        } else {
            format!("First: waifuctl migrate {name} --to {node}")
        };
        return refuse(format!("it is on {node}, and {name} on {owner}: a VM's disks are on its node. {remedy}"));
    }
    let disk_pools =
        (found.pool != vm.spec.hardware.pool_for_new_disks()).then(|| (disk.clone(), found.pool)).into_iter().collect();
    let change = VmChange { disk_pools, disks: BTreeMap::from([(disk.clone(), Some(size))]), ..VmChange::default() };
    let spec = change.applied(&vm).map_err(|reject| about(&vm, reject))?;
    let Some(added) = spec.hardware.disks.iter().find(|known| known.name == disk && known.born == vm.generation.next())
    else {
        return refuse(format!("{} has a disk {disk} already", vm.name));
    };
    // A file that gets its old name back stays marked as detached.
    let (id, tried) = (vm.id, change.clone());
    propose::dry_run(&app.consensus, &author.scope, move |view| view.try_change(id, &tried, None)).await?;
    let renamed = app.disks.rename(&file, vm.id, added).await.map_err(Failure::Disks)?;
    let command = Command::ChangeVm { vm: vm.id, change: Box::new(change), expect: Some(vm.generation) };
    match author.propose(&app.consensus, command).await {
        Ok(committed) => attached(app, author, committed, &file).await,
        Err(failure) => {
            if matches!(failure, ControlError::Rejected { .. }) {
                app.disks.rename_back(&renamed, &file).await.map_err(Failure::Disks)?;
            }
            Err(failure.into())
        }
    }
}

async fn attached(app: &App, author: &Author, committed: Committed, file: &str) -> Result<Response, Failure> {
    app.disks.forget_detached(file).await;
    Ok(vm_changed(StatusCode::OK, shown(app, &author.scope, expect(committed, vm_of)?).await?))
}
