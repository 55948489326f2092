//! `/disks`: the disk files of all nodes. Any node answers, and asks the others for their disks.

use super::backups::attachment;
use crate::{
    app::App,
    auth::roles::{Admin, BackupOperator, Operator, Viewer, WholeViewer, may_use_backups},
    ops::{answer::vm_changed, disk_attach, disk_delete, disk_export, owner::OwnerRequest, vm_adopt, vm_undelete},
    problem::Failure,
    request::{
        extract::{Pair, Query},
        forward::HOPS,
        idempotency::Keyed,
        vm_ref::VmRef,
    },
    view,
};
use axum::{Json, extract::State, response::Response};
use http::{HeaderMap, StatusCode, Uri};
use waifud_api::{
    disk::{AttachQuery, DiskCopyQuery, ExportQuery, HostDisks, UndeleteQuery, Unrecorded},
    vm::Vm,
};
use waifud_model::name::NodeName;

/// List all disks, including those of deleted VMs and those that no VM uses.
///
/// A token with a scope needs the right `backups`, and gets only the disks of its deleted VMs.
#[utoipa::path(get, path = "/api/v1/disks", tag = "disks", operation_id = "list_disks",
    responses((status = 200, body = HostDisks)))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    headers: HeaderMap,
) -> Result<Json<HostDisks>, Failure> {
    may_use_backups(&app, &caller).await?;
    Ok(Json(view::disks_for(&app, &caller, headers.contains_key(HOPS)).await?))
}

/// Delete a disk that no VM uses.
#[utoipa::path(delete, path = "/api/v1/disks/{node}/{file}", tag = "disks", operation_id = "delete_disk",
    params(("node" = String, Path), ("file" = String, Path)),
    responses((status = 204)))]
pub(super) async fn delete(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair(disk): Pair<NodeName, String>,
    uri: Uri,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    disk_delete::run(&app, &caller.author(key), &caller, disk, (uri.path(), &headers)).await
}

/// Attach a disk that no VM uses to a VM on the same node.
#[utoipa::path(post, path = "/api/v1/disks/{node}/{file}/attach", tag = "disks",
    params(("node" = String, Path), ("file" = String, Path), AttachQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn attach(
    Admin(caller): Admin,
    State(app): State<App>,
    Pair(disk): Pair<NodeName, String>,
    Query(query): Query<AttachQuery>,
    uri: Uri,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let path = uri.path_and_query().map_or_else(|| uri.path(), |path| path.as_str());
    disk_attach::run(&app, &caller.author(key), &caller, disk, query, (path, &headers)).await
}

/// Download a disk of a VM or of its snapshot as one file. The audit trail records that.
#[utoipa::path(get, path = "/api/v1/vms/{name}/export", tag = "disks", operation_id = "export_vm_disk",
    params(("name" = String, Path), ExportQuery),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream")))]
pub(super) async fn export_of_vm(
    Operator(caller): Operator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<ExportQuery>,
) -> Result<Response, Failure> {
    let who = caller.clone();
    let work =
        async move |app, vm| disk_export::of_vm(&app, &who, &vm, &query).await.map(|file| attachment(&app, who, file));
    request.answer(&caller, name, work).await
}

/// Download a disk that no VM uses as one file.
#[utoipa::path(get, path = "/api/v1/disks/{node}/{file}/export", tag = "disks", operation_id = "export_disk",
    params(("node" = String, Path), ("file" = String, Path), ExportQuery),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream")))]
pub(super) async fn export(
    Admin(caller): Admin,
    request: OwnerRequest,
    Pair((node, file)): Pair<NodeName, String>,
    Query(query): Query<ExportQuery>,
) -> Result<Response, Failure> {
    let who = caller.clone();
    let work = async move |app| {
        disk_export::of_unclaimed(&app, &who, &file, &query).await.map(|file| attachment(&app, who, file))
    };
    request.answer_on(&caller, Some(node), work).await
}

/// Create a stopped VM whose root disk is a copy of a disk that no VM uses.
#[utoipa::path(post, path = "/api/v1/disks/{node}/{file}/copy", tag = "disks", operation_id = "copy_disk",
    params(("node" = String, Path), ("file" = String, Path), DiskCopyQuery),
    responses((status = 201, body = Vm)))]
pub(super) async fn copy(
    Admin(caller): Admin,
    request: OwnerRequest,
    Pair((node, file)): Pair<NodeName, String>,
    Query(query): Query<DiskCopyQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let who = caller.clone();
    let work = async move |app| {
        Ok(vm_changed(StatusCode::CREATED, disk_export::to_vm(&app, &who, &author, &file, query).await?))
    };
    request.answer_on(&caller, Some(node), work).await
}

/// Restore a deleted VM while its disks are still kept.
///
/// A name stands for the VM that was deleted last under it. `GET /disks` has the ids.
#[utoipa::path(post, path = "/api/v1/vms/{name}/undelete", tag = "vms", params(("name" = String, Path), UndeleteQuery),
    responses((status = 201, body = Vm)))]
pub(super) async fn undelete(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<UndeleteQuery>,
    uri: Uri,
    headers: HeaderMap,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let path = uri.path_and_query().map_or_else(|| uri.path(), |path| path.as_str());
    vm_undelete::run(&app, &caller.author(key), &caller, (name, query.to), (path, headers)).await
}

/// List what nodes have of VMs that the cluster's state lacks, because an older state was put back.
#[utoipa::path(get, path = "/api/v1/unrecorded", tag = "vms", operation_id = "list_unrecorded",
    responses((status = 200, body = Vec<Unrecorded>)))]
pub(super) async fn unrecorded(_: WholeViewer, State(app): State<App>) -> Result<Json<Vec<Unrecorded>>, Failure> {
    Ok(Json(app.consensus.read(vm_adopt::list).await?))
}

/// Record what a VM's node has that the cluster's state lacks: newer disks, or the whole VM.
#[utoipa::path(post, path = "/api/v1/vms/{name}/adopt", tag = "vms", params(("name" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn adopt(
    Operator(caller): Operator,
    State(app): State<App>,
    name: VmRef,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(vm_changed(StatusCode::OK, vm_adopt::run(&app, &caller.author(key), name).await?))
}
