//! Snapshots, their schedules, and copies.

use crate::{
    app::App,
    auth::roles::{Operator, Viewer, VmOperator},
    ops::{
        answer::{changed, vm_changed, warned, with_warning},
        owner::OwnerRequest,
        retention::{self, Kinds},
        schedules, snapshots, vm_copy,
    },
    problem::Failure,
    request::{
        conditional::IfMatch,
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
        vm_ref::{VmPart, VmRef},
    },
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, StatusCode};
use waifud_api::{
    snapshot::{
        CopyQuery, Expiring, FromVmQuery, NoteQuery, Schedule, ScheduleQuery, SchedulesQuery, Snapshot, SnapshotQuery,
        VmDisks,
    },
    template::TemplateVersion,
    vm::Vm,
    vm_change::DryRunQuery,
};
use waifud_control::{error::failure_of, propose};
use waifud_model::name::{SnapshotName, TemplateName};

/// Ceph may have to read every object of an image to measure it. The list is useful without the sizes too.
const SIZES_WITHIN: std::time::Duration = std::time::Duration::from_secs(3);

/// Show in which pools a VM's disks are now.
#[utoipa::path(get, path = "/api/v1/vms/{name}/disks", tag = "disks", operation_id = "show_vm_disks",
    params(("name" = String, Path)),
    responses((status = 200, body = VmDisks)))]
pub(super) async fn disks(Viewer(caller): Viewer, request: OwnerRequest, name: VmRef) -> Result<Response, Failure> {
    let work =
        async |app: App, vm| Ok(Json(app.disk_status.disks(&vm).await.map_err(failure_of(&vm))?).into_response());
    request.answer(&caller, name, work).await
}

/// List the snapshots of a VM, oldest first.
#[utoipa::path(get, path = "/api/v1/vms/{name}/snapshots", tag = "disks", operation_id = "list_snapshots",
    params(("name" = String, Path)),
    responses((status = 200, body = Vec<Snapshot>)))]
pub(super) async fn list(Viewer(caller): Viewer, request: OwnerRequest, name: VmRef) -> Result<Response, Failure> {
    let answer = request.answer(&caller, name, async |app, vm| {
        let all = app.snapshots.list(vm.id).await.map_err(failure_of(&vm))?;
        let unlisted = app.snapshots.check_all_listed(vm.id).await.err();
        let warning = unlisted.map(|why| format!("some snapshots of {} are not listed: {why}", vm.name));
        let sizes = match tokio::time::timeout(SIZES_WITHIN, app.snapshots.sizes(vm.id)).await {
            Ok(Ok(sizes)) => sizes,
            failed => {
                tracing::warn!(vm = %vm.name, ?failed, "could not measure the snapshots");
                Default::default()
            }
        };
        let all = all.into_iter().map(|one| Snapshot { size: sizes.get(&one.id).copied(), ..one.shown });
        Ok(with_warning(warning, Json(all.collect::<Vec<_>>()).into_response()))
    });
    answer.await
}

/// Take a snapshot of all disks of a VM.
///
/// It waits for the other tasks of the VM, and needs no quorum.
#[utoipa::path(post, path = "/api/v1/vms/{name}/snapshots", tag = "disks", operation_id = "create_snapshot",
    params(("name" = String, Path), SnapshotQuery),
    responses((status = 201, body = Snapshot)))]
pub(super) async fn create(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<SnapshotQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app, vm| {
        let (done, is_recorded) = snapshots::create(&app, &author, &vm, query.snapshot).await?;
        let response = changed(StatusCode::CREATED, done);
        Ok(if is_recorded {
            response
        } else {
            warned("the cluster could not record an event of this snapshot", response)
        })
    };
    request.answer(&caller, name, work).await
}

/// Delete a snapshot. Its space is freed afterwards.
#[utoipa::path(delete, path = "/api/v1/vms/{name}/snapshots/{snapshot}", tag = "disks", operation_id = "delete_snapshot",
    params(("name" = String, Path), ("snapshot" = String, Path), DryRunQuery),
    responses((status = 200, body = Snapshot)))]
pub(super) async fn delete(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    VmPart((name, snapshot)): VmPart<SnapshotName>,
    Query(query): Query<DryRunQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app, vm| {
        Ok(changed(StatusCode::OK, snapshots::delete(&app, &author, &vm, snapshot, query.dry_run).await?))
    };
    request.answer(&caller, name, work).await
}

/// Keep a snapshot from expiring. It becomes a manual one.
#[utoipa::path(post, path = "/api/v1/vms/{name}/snapshots/{snapshot}/keep", tag = "disks", operation_id = "keep_snapshot",
    params(("name" = String, Path), ("snapshot" = String, Path)),
    responses((status = 200, body = Snapshot)))]
pub(super) async fn keep(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    VmPart((name, snapshot)): VmPart<SnapshotName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app, vm| Ok(changed(StatusCode::OK, snapshots::keep(&app, &author, &vm, snapshot).await?));
    request.answer(&caller, name, work).await
}

/// Replace the note of a snapshot. This needs no quorum.
#[utoipa::path(put, path = "/api/v1/vms/{name}/snapshots/{snapshot}/note", tag = "disks", operation_id = "note_snapshot",
    params(("name" = String, Path), ("snapshot" = String, Path), NoteQuery),
    responses((status = 200, body = Snapshot)))]
pub(super) async fn note(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    VmPart((name, snapshot)): VmPart<SnapshotName>,
    Query(query): Query<NoteQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app, vm| {
        Ok(changed(StatusCode::OK, snapshots::note(&app, &author, &vm, snapshot, query.note).await?))
    };
    request.answer(&caller, name, work).await
}

/// Restore a snapshot.
///
/// The guest is stopped, and starts from new disks. All snapshots stay, and the previous state becomes one for seven days.
#[utoipa::path(post, path = "/api/v1/vms/{name}/snapshots/{snapshot}/restore", tag = "disks",
    operation_id = "restore_snapshot", params(("name" = String, Path), ("snapshot" = String, Path), DryRunQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn restore(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    VmPart((name, snapshot)): VmPart<SnapshotName>,
    Query(query): Query<DryRunQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = (!query.dry_run).then(|| caller.author(key));
    let who = caller.clone();
    let work = async move |app, vm| {
        Ok(vm_changed(StatusCode::OK, snapshots::restore(&app, (&who, author), &vm, snapshot, expect).await?))
    };
    request.answer(&caller, name, work).await
}

/// Create a VM with copies of another one's disks and settings, on the same node.
#[utoipa::path(post, path = "/api/v1/vms/{name}/copy", tag = "vms", operation_id = "copy_vm",
    params(("name" = String, Path), CopyQuery),
    responses((status = 201, body = Vm), (status = 200, body = Vm, description = "With `dry_run`: it could be created")))]
pub(super) async fn copy(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<CopyQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let who = caller.clone();
    let status = if query.dry_run { StatusCode::OK } else { StatusCode::CREATED };
    let work = async move |app, vm| Ok(vm_changed(status, vm_copy::to_vm(&app, &who, &author, &vm, query).await?));
    request.answer(&caller, name, work).await
}

/// Add the root disk of a VM as a version of a template.
#[utoipa::path(post, path = "/api/v1/templates/{name}/from-vm", tag = "templates", operation_id = "add_from_vm",
    params(("name" = String, Path), FromVmQuery),
    responses((status = 201, body = TemplateVersion)))]
pub(super) async fn to_template(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(name): Path<TemplateName>,
    Query(FromVmQuery { vm, snapshot, shared }): Query<FromVmQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app, vm| {
        Ok(changed(StatusCode::CREATED, vm_copy::to_template(&app, &author, &vm, snapshot, name, shared).await?))
    };
    request.answer(&caller, vm.into(), work).await
}

/// List the schedules of snapshots.
#[utoipa::path(get, path = "/api/v1/snapshot-schedules", tag = "disks", params(SchedulesQuery),
    responses((status = 200, body = Vec<Schedule>)))]
pub(super) async fn list_schedules(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<SchedulesQuery>,
) -> Result<Response, Failure> {
    let now = query.times.then(|| app.clock.now());
    Ok(Json(app.consensus.read(move |view| schedules::list(view, &caller.scope, now)).await?).into_response())
}

/// Set, change or end the schedule of a VM, or of all VMs with some labels.
#[utoipa::path(put, path = "/api/v1/snapshot-schedules", tag = "disks", params(ScheduleQuery), request_body = Schedule,
    responses((status = 200, body = Schedule)))]
pub(super) async fn set_schedule(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    headers: HeaderMap,
    Query(query): Query<ScheduleQuery>,
    KeyedJson { key, body }: KeyedJson<Schedule>,
) -> Result<Response, Failure> {
    let vms = schedules::vms_of(&app, &caller.scope, &body, &headers).await?;
    let (command, shown) = schedules::command(&app, vms.clone(), body, query).await?;
    let done = propose::expect(caller.author(key).propose(&app.consensus, command).await?, |_| Some(shown))?;
    Ok(with_warning(
        retention::warning(&app, &caller, Some(vms), Kinds::Snapshots).await,
        changed(StatusCode::OK, done),
    ))
}

/// Let the smaller retention rules of a schedule's VMs take effect now, instead of after seven days.
#[utoipa::path(post, path = "/api/v1/snapshot-schedules/now", tag = "disks", operation_id = "expire_snapshots_now",
    request_body = Schedule,
    responses((status = 200, body = Expiring)))]
pub(super) async fn expire_now(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    headers: HeaderMap,
    KeyedJson { body, .. }: KeyedJson<Schedule>,
) -> Result<Response, Failure> {
    let vms = schedules::vms_of(&app, &caller.scope, &body, &headers).await?;
    Ok(changed(StatusCode::OK, retention::expire_now(&app, &caller, Some(vms), Kinds::Snapshots).await?))
}
