//! Settings of a VM that name something which need not exist: other VMs, and labels of nodes.

use crate::{app::App, problem::Failure, request::vm_ref::VmRef};
use waifud_api::vm_change::VmUpdate;
use waifud_control::error::ControlError;
use waifud_model::{
    name::{Names, VmName},
    reject::Reject,
    scope::Scope,
};

/// Those of the names that no VM in the scope has.
async fn unknown(app: &App, scope: &Scope, names: Vec<VmName>) -> Result<Vec<VmName>, Failure> {
    let mut unknown = Vec::new();
    for name in names {
        let found = super::vm_change::find(app, scope, VmRef { name: name.clone(), expected: Vec::new() }).await?;
        unknown.extend((!found.is_ok_and(|(vm, _)| vm.name == name)).then_some(name));
    }
    Ok(unknown)
}

/// A token with a scope must not learn whether a name is that of a hidden VM, so it can add only those that it sees.
pub(super) async fn check_start_order(
    app: &App,
    scope: &Scope,
    had: &Names<VmName>,
    wanted: &Names<VmName>,
) -> Result<(), Failure> {
    if scope.is_whole() {
        return Ok(());
    }
    let Some(name) = unknown(app, scope, wanted.difference(had).cloned().collect()).await?.pop() else { return Ok(()) };
    let why = format!("there is no VM {name} in the token's scope; create it first");
    Err(ControlError::rejected(Reject::BadSpec { field: "start_after".to_owned(), why }).into())
}

/// What an update names in vain.
pub(crate) async fn warnings(app: &App, scope: &Scope, update: &VmUpdate) -> Result<Vec<String>, Failure> {
    let names =
        update.start_after.iter().filter(|_| scope.is_whole()).flat_map(|names| names.iter().cloned()).collect();
    let unknown = unknown(app, scope, names).await?;
    let mut found: Vec<_> =
        unknown.iter().map(|name| format!("start_after: there is no VM {name}, so it is not awaited")).collect();
    if let Some(labels) = &update.node_labels {
        let nodes = app.consensus.read(|view| view.nodes()).await?;
        if !nodes.iter().any(|node| labels.missing_in(&node.labels).is_none()) {
            found.push(format!("node_labels: no node has {labels}, so the VM cannot move or fail over"));
        }
    }
    Ok(found)
}
