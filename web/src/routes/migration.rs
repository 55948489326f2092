//! The routes that move VMs to other nodes.

use super::nodes::node_changed;
use crate::{
    app::App,
    auth::roles::{Admin, VmOperator},
    ops::{
        answer::{changed, vm_changed},
        migration, node_change,
        owner::OwnerRequest,
    },
    problem::Failure,
    request::{
        conditional::{IfMatch, IfRevision},
        extract::{Path, Query},
        idempotency::Keyed,
        planned::{PlannedHeader, with_planned},
        vm_ref::VmRef,
    },
};
use axum::{extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    migration::{EvacuateQuery, MigrateQuery, MigrationPlan},
    node::Node,
    vm::Vm,
};
use waifud_model::name::NodeName;

/// Move a VM to another node, with its disks, snapshots and address.
///
/// The answer comes when the move has begun. It has ended when the VM's status has no `migration`; the VM's `node` then
/// shows whether it succeeded, and its task why not.
#[utoipa::path(post, path = "/api/v1/vms/{name}/migrate", tag = "vms", operation_id = "migrate_vm",
    params(("name" = String, Path), MigrateQuery),
    responses((status = 202, body = MigrationPlan), (status = 200, body = MigrationPlan, description = "With `dry_run`")))]
pub(super) async fn migrate(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<MigrateQuery>,
    planned: PlannedHeader,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let status = if query.dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
    let work = async move |app, vm| {
        let mut planned = planned.only_if(query.dry_run);
        let done = migration::run(&app, &author, &vm, &query, expect, &mut planned).await?;
        let answer = changed(status, done);
        Ok(if query.dry_run { with_planned(&planned, answer) } else { answer })
    };
    request.answer_while_moving(&caller, name, work).await
}

/// Cancel the move of a VM.
///
/// Its node undoes the move. A guest that has left that node moves on, unless the target has lost it or is silent.
#[utoipa::path(delete, path = "/api/v1/vms/{name}/migration", tag = "vms", operation_id = "cancel_migration",
    params(("name" = String, Path)),
    responses((status = 202, body = Vm)))]
pub(super) async fn cancel(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(vm_changed(StatusCode::ACCEPTED, migration::cancel(&app, &caller.author(key), name, expect).await?))
}

/// Empty a node: it is cordoned, and moves its VMs away.
///
/// The status of a VM that cannot move says why in `stays`.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/evacuate", tag = "nodes", operation_id = "evacuate_node",
    params(("name" = String, Path), EvacuateQuery),
    responses((status = 200, body = Node)))]
pub(super) async fn evacuate(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    Query(options): Query<EvacuateQuery>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let evacuation = Some(node_change::evacuation(&app, &name, options).await?);
    node_change::evacuate(&app, &caller.author(key), name, evacuation, expect).await.map(node_changed)
}

/// Restore an emptied node: it is uncordoned, and the VMs that left it return.
#[utoipa::path(post, path = "/api/v1/nodes/{name}/restore", tag = "nodes", operation_id = "restore_node",
    params(("name" = String, Path)),
    responses((status = 200, body = Node)))]
pub(super) async fn restore(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<NodeName>,
    expect: IfRevision,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    node_change::evacuate(&app, &caller.author(key), name, None, expect).await.map(node_changed)
}
