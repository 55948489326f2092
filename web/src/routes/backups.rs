//! Backups: making, listing, checking, restoring and deleting them, and the files in them.

use super::agent::broken_off_by;
use crate::{
    app::{App, request_id},
    auth::roles::{Admin, BackupOperator, Operator, Viewer, WholeViewer},
    caller::Caller,
    console::{self, Place, Reader, pass_whole},
    ops::{
        answer::{changed, gone, uncached, with_warning},
        backup::{self, boot_test, put_back, restore},
        owner::OwnerRequest,
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::Keyed,
        planned::{PlannedHeader, with_planned},
        vm_ref::VmRef,
    },
    view,
};
use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use http::{StatusCode, header};
use waifud_api::{
    backup::{
        Backup, BackupCopyQuery, BackupEntry, BackupFileQuery, BackupQuery, BackupStatus, BackupsQuery, FilesRestored,
        RestoreFiles, RestoreQuery, Restored, UndoRestoreQuery, VerifyQuery,
    },
    headers::OCTET_STREAM,
};
use waifud_control::{ports::Upload, propose::Done};
use waifud_model::digest::Sha256;

/// List the backups, oldest first. No target is asked.
#[utoipa::path(get, path = "/api/v1/backups", tag = "backups", operation_id = "list_backups", params(BackupsQuery),
    responses((status = 200, body = Vec<Backup>)))]
pub(super) async fn list(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Query(query): Query<BackupsQuery>,
) -> Result<Response, Failure> {
    Ok(Json(app.consensus.read(move |view| view::backup::list(view, &caller.scope, query.vm.as_ref())).await?)
        .into_response())
}

/// Show how well backups cover the cluster's state and each VM.
#[utoipa::path(get, path = "/api/v1/backup-status", tag = "backups", operation_id = "show_backup_status",
    responses((status = 200, body = Vec<BackupStatus>)))]
pub(super) async fn status(Viewer(caller): Viewer, State(app): State<App>) -> Result<Response, Failure> {
    let mut all = view::backup_status::all(&app, &caller.scope).await?;
    view::backup_status::mark_unreached(&app, &mut all).await?;
    Ok(Json(all).into_response())
}

/// Show a backup.
#[utoipa::path(get, path = "/api/v1/backups/{id}", tag = "backups", operation_id = "show_backup", params(("id" = String, Path)),
    responses((status = 200, body = Backup)))]
pub(super) async fn show(_: WholeViewer, State(app): State<App>, Path(id): Path<Sha256>) -> Result<Response, Failure> {
    Ok(Json(backup::shown(&app, id).await?).into_response())
}

/// Back up a VM. The answer comes when the backup is complete. This needs no quorum, unless the token has a scope.
#[utoipa::path(post, path = "/api/v1/vms/{name}/backups", tag = "backups", operation_id = "create_backup",
    params(("name" = String, Path), BackupQuery),
    responses((status = 201, body = Backup)))]
pub(super) async fn create(
    BackupOperator(caller): BackupOperator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<BackupQuery>,
) -> Result<Response, Failure> {
    let who = caller.clone();
    let work = async move |app, vm| backup::create(&app, &who, Some(&vm), query.target).await.map(created);
    request.answer(&caller, name, work).await
}

/// Back up the cluster's state into a target, with the password of that target.
#[utoipa::path(post, path = "/api/v1/cluster/backups", tag = "backups", operation_id = "create_cluster_backup", params(BackupQuery),
    responses((status = 201, body = Backup)))]
pub(super) async fn create_for_cluster(
    Admin(caller): Admin,
    request: OwnerRequest,
    Query(query): Query<BackupQuery>,
) -> Result<Response, Failure> {
    let who = caller.clone();
    let work = async move |app| backup::create(&app, &who, None, query.target).await.map(created);
    request.answer_on(&caller, None, work).await
}

fn created((done, warning): (Done<Backup>, Option<String>)) -> Response {
    with_warning(warning, changed(StatusCode::CREATED, done))
}

/// Delete a backup. Its space is freed by the next prune.
#[utoipa::path(delete, path = "/api/v1/backups/{id}", tag = "backups", operation_id = "delete_backup", params(("id" = String, Path)),
    responses((status = 204)))]
pub(super) async fn delete(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    Path(id): Path<Sha256>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let found = backup::find_for(&app, &caller, id).await?;
    let (done, warning) = backup::delete(&app, &caller.author(key), found).await?;
    Ok(with_warning(warning, gone(done)))
}

/// Keep a backup from expiring. It becomes a manual one, and its target gets a mark that says so.
#[utoipa::path(post, path = "/api/v1/backups/{id}/keep", tag = "backups", operation_id = "keep_backup", params(("id" = String, Path)),
    responses((status = 200, body = Backup)))]
pub(super) async fn keep(
    Operator(caller): Operator,
    State(app): State<App>,
    Path(id): Path<Sha256>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let found = backup::find_for(&app, &caller, id).await?;
    Ok(changed(StatusCode::OK, backup::keep(&app, &caller.author(key), &found).await?))
}

/// Read and check all data of a backup, or boot it for a test. The answer comes when that is done.
#[utoipa::path(post, path = "/api/v1/backups/{id}/verify", tag = "backups", operation_id = "verify_backup",
    params(("id" = String, Path), VerifyQuery),
    responses((status = 200, body = Backup)))]
pub(super) async fn verify(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(id): Path<Sha256>,
    Query(query): Query<VerifyQuery>,
) -> Result<Response, Failure> {
    let awaited = boot_test::awaited(&query)?;
    let VerifyQuery { boot, node, .. } = query;
    let found = backup::find_for(&request.app, &caller, id).await?;
    let node = request.here_if_forwarded().or(node);
    let is_planned_here = boot && node.as_ref().is_none_or(|node| *node == request.app.name);
    let plan = if is_planned_here {
        Some(restore::plan_trial(&request.app, found.clone(), node.clone()).await?)
    } else {
        None
    };
    let node = plan.as_ref().map(|plan| plan.node.clone()).or(node);
    let by = caller.actor.clone();
    let work = async move |app: App| {
        match plan {
            Some(plan) => app.backups.boot(&found, &plan.vm, &awaited, by).await?,
            None => app.backups.verify(&found, by).await?,
        }
        Ok(changed(StatusCode::OK, Done::unchanged(&app.consensus, backup::shown(&app, id).await?)))
    };
    request.answer_on(&caller, node, work).await
}

/// Show the screen at the end of a backup's last boot test. The node that ran the test must answer.
#[utoipa::path(get, path = "/api/v1/backups/{id}/screen", tag = "backups", operation_id = "show_backup_screen",
    params(("id" = String, Path)), responses((status = 200, body = Vec<u8>, content_type = "image/png")))]
pub(super) async fn screen(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(id): Path<Sha256>,
) -> Result<Response, Failure> {
    let node = match request.here_if_forwarded() {
        Some(here) => here,
        None => boot_test::screen_node(&request.app, id).await?,
    };
    let work = async move |app: App| {
        let picture = app.backups.screen(id).await?.ok_or_else(|| boot_test::no_screen(id))?;
        let headers =
            [(header::CONTENT_TYPE, "image/png".to_owned()), (header::CONTENT_LENGTH, picture.len().to_string())];
        Ok(uncached((headers, picture).into_response()))
    };
    request.answer_on(&caller, Some(node), work).await
}

/// Copy a backup into another target, unless that has it already. Only the data that it lacks is sent.
///
/// The answer is the copy, and comes when that is complete. A copy that this request makes never expires.
#[utoipa::path(post, path = "/api/v1/backups/{id}/copy", tag = "backups", operation_id = "copy_backup",
    params(("id" = String, Path), BackupCopyQuery), responses((status = 201, body = Backup)))]
pub(super) async fn copy(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(id): Path<Sha256>,
    Query(BackupCopyQuery { to, node }): Query<BackupCopyQuery>,
) -> Result<Response, Failure> {
    let found = backup::find_for(&request.app, &caller, id).await?;
    let who = caller.clone();
    let work = async move |app| backup::copy::run(&app, &who, found, to).await.map(created);
    request.answer_on(&caller, node, work).await
}

/// Restore a backup as a new VM. The answer comes when its disks are complete.
///
/// With `over`, the VM that has the name is then switched off and renamed, and keeps its disks. Its node is not needed.
#[utoipa::path(post, path = "/api/v1/backups/{id}/restore", tag = "backups", operation_id = "restore_backup",
    params(("id" = String, Path), RestoreQuery),
    responses((status = 201, body = Restored), (status = 200, body = Restored, description = "With `dry_run`: it could be restored")))]
pub(super) async fn restore(
    BackupOperator(caller): BackupOperator,
    request: OwnerRequest,
    Path(id): Path<Sha256>,
    Query(mut query): Query<RestoreQuery>,
    planned: PlannedHeader,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let app = request.app.clone();
    let author = caller.author(key);
    if let Some(done) = restore::replay(&app, &author).await? {
        return Ok(changed(StatusCode::CREATED, done));
    }
    // The plan reads the target, which may take long, so a client may leave before the task has begun.
    let restore = async move {
        query.node = request.here_if_forwarded().or(query.node);
        // The node that is named may be the only one that reaches the target.
        if let Some(node) = query.node.clone().filter(|node| *node != app.name) {
            return request.pass_to(&caller, node).await;
        }
        let mut planned = planned.only_if(query.dry_run);
        let plan =
            restore::plan(&app, &caller, backup::find_for(&app, &caller, id).await?, &query, &mut planned).await?;
        if query.dry_run {
            let shown = restore::run(&app, &caller.scope, None, plan).await?;
            return Ok(with_planned(&planned, changed(StatusCode::OK, shown)));
        }
        if plan.node != app.name {
            return request.pass_to(&caller, plan.node).await;
        }
        Ok(changed(StatusCode::CREATED, restore::run(&app, &caller.scope, Some(&author), plan).await?))
    };
    request_id::detached(restore).await
}

/// Undo the restore of a backup over a VM.
///
/// The replaced VM gets its name, address, forwards and schedules back. The restored one is switched off and renamed, and keeps its disks.
#[utoipa::path(post, path = "/api/v1/vms/{name}/undo-restore", tag = "backups", operation_id = "undo_restore",
    params(("name" = String, Path), UndoRestoreQuery),
    responses((status = 200, body = Restored)))]
pub(super) async fn undo_restore(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<UndoRestoreQuery>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, backup::undo::run(&app, &caller.author(key), name, query).await?))
}

/// List a directory in a backup.
///
/// Every node reads ext2, ext3 and ext4. For XFS, btrfs, NTFS, FAT and LVM, the answering node needs the package `guestfish`.
#[utoipa::path(get, path = "/api/v1/backups/{id}/directory", tag = "backups", operation_id = "list_backup_directory",
    params(("id" = String, Path), BackupFileQuery),
    responses((status = 200, body = Vec<BackupEntry>)))]
pub(super) async fn directory(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    Path(id): Path<Sha256>,
    Query(query): Query<BackupFileQuery>,
) -> Result<Response, Failure> {
    let found = backup::find_files(&app, &caller, id).await?;
    Ok(uncached(Json(app.backups.directory(&found, query).await?).into_response()))
}

/// Read a file in a backup, or a directory as a tar archive. The audit trail records that.
#[utoipa::path(get, path = "/api/v1/backups/{id}/file", tag = "backups", operation_id = "read_backup_file",
    params(("id" = String, Path), BackupFileQuery),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream")))]
pub(super) async fn file(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    Path(id): Path<Sha256>,
    Query(query): Query<BackupFileQuery>,
) -> Result<Response, Failure> {
    let found = backup::find_files(&app, &caller, id).await?;
    let (size, bytes) = app.backups.file(&found, query).await?;
    backup::note_reading(&app, &caller, &found).await;
    Ok(attachment(&app, caller, (size, bytes)))
}

/// Put a file or directory of a backup into the guest of a VM, beside what is there.
///
/// If its name is taken, it gets the ending `.backup-ID`. The guest needs its agent, `sh` and `tar`, and twice the room for a moment.
/// The VM's node reads the backup.
#[utoipa::path(post, path = "/api/v1/vms/{name}/restore-files", tag = "backups", operation_id = "restore_files",
    params(("name" = String, Path), RestoreFiles),
    responses((status = 200, body = FilesRestored)))]
pub(super) async fn restore_files(
    BackupOperator(caller): BackupOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<RestoreFiles>,
    request: Request,
) -> Result<Response, Failure> {
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_whole(&app, &caller, vm, owner, request, None).await;
    }
    let found = backup::find_files(&app, &caller, query.backup).await?;
    // If the client leaves, the guest is still tidied up.
    let restore = async move { Ok(Json(put_back::run(&app, &caller, (&vm, &found), query).await?).into_response()) };
    request_id::detached(restore).await
}

/// A file to download. It breaks off when the caller's token is revoked.
pub(super) fn attachment(app: &App, caller: Caller, (size, bytes): (impl Into<Option<u64>>, Upload)) -> Response {
    let reader = Reader::new(app, caller, None);
    let bytes = broken_off_by(bytes, async move { reader.forbidden().await });
    let headers = [(header::CONTENT_TYPE, OCTET_STREAM), (header::CONTENT_DISPOSITION, "attachment")];
    let length = size.into().map(|size| [(header::CONTENT_LENGTH, size.to_string())]);
    uncached((headers, length, Body::from_stream(bytes)).into_response())
}
