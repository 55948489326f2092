//! The targets and schedules of backups, and who is notified of failures.

use crate::{
    app::App,
    auth::roles::{Admin, Operator, WholeViewer},
    ops::{
        answer::{changed, gone, uncached, with_warning},
        backup::{self, settings},
        owner::OwnerRequest,
        retention::{self, Kinds},
    },
    problem::Failure,
    request::{
        extract::{Path, Query},
        idempotency::{Keyed, KeyedJson},
    },
    view,
};
use axum::{
    Json,
    extract::State,
    response::{IntoResponse as _, Response},
};
use http::{HeaderMap, StatusCode, header};
use waifud_api::{
    backup::{
        BackupSchedule, BackupTarget, BackupTargetQuery, BackupTargetSet, NotifyQuery, NotifySettings, PruneQuery,
        RecoverySheet,
    },
    snapshot::{Expiring, ScheduleQuery, SchedulesQuery},
};
use waifud_control::propose::{self, Done};
use waifud_model::name::TargetName;

/// List the targets of backups.
#[utoipa::path(get, path = "/api/v1/backup-targets", tag = "backups", operation_id = "list_backup_targets",
    responses((status = 200, body = Vec<BackupTarget>)))]
pub(super) async fn targets(_: WholeViewer, State(app): State<App>) -> Result<Response, Failure> {
    let mut all = app.consensus.read(view::backup::targets).await?;
    let mut unreached = view::backup_status::unreached(&app).await?;
    for target in &mut all {
        target.unreachable = unreached.remove(&target.name).map(|why| format!("{} cannot use it: {why}", app.name));
    }
    Ok(Json(all).into_response())
}

/// Add a target, or change how it is reached. An empty location gets a new repository; the backups in an existing one are
/// listed.
#[utoipa::path(put, path = "/api/v1/backup-targets/{name}", tag = "backups", operation_id = "set_backup_target",
    params(("name" = String, Path), BackupTargetQuery), request_body = BackupTargetSet,
    responses((status = 200, body = BackupTarget)))]
pub(super) async fn set_target(
    Admin(caller): Admin,
    request: OwnerRequest,
    Path(name): Path<TargetName>,
    Query(query): Query<BackupTargetQuery>,
    KeyedJson { key, body }: KeyedJson<BackupTargetSet>,
) -> Result<Response, Failure> {
    let author = caller.author(key);
    let work = async move |app| {
        let (done, warning) = settings::set_target(&app, &author, name, body, query).await?;
        Ok(with_warning(warning, changed(StatusCode::OK, done)))
    };
    request.answer_on(&caller, None, work).await
}

/// Remove a target and its schedules. Its repository stays as it is.
#[utoipa::path(delete, path = "/api/v1/backup-targets/{name}", tag = "backups", operation_id = "remove_backup_target",
    params(("name" = String, Path)), responses((status = 204)))]
pub(super) async fn remove_target(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<TargetName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let (done, warning) = settings::remove_target(&app, &caller.author(key), name).await?;
    Ok(with_warning(warning, gone(done)))
}

/// Show the recovery sheet of a target, with all its secrets.
#[utoipa::path(get, path = "/api/v1/backup-targets/{name}/sheet", tag = "backups", operation_id = "show_recovery_sheet",
    params(("name" = String, Path)),
    responses((status = 200, content((RecoverySheet = "application/json"), (String = "text/plain")))))]
pub(super) async fn sheet(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<TargetName>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let sheet = RecoverySheet::from(backup::target(&app, Some(name.clone())).await?.access);
    tracing::info!(actor = %caller.actor, target = %name, "a recovery sheet is sent");
    let wants_text = headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/plain"));
    Ok(uncached(if wants_text { sheet.text().into_response() } else { Json(sheet).into_response() }))
}

/// Confirm that the recovery sheet of a target is kept outside the cluster.
#[utoipa::path(post, path = "/api/v1/backup-targets/{name}/confirm", tag = "backups", operation_id = "confirm_recovery_sheet",
    params(("name" = String, Path)), responses((status = 200, body = BackupTarget)))]
pub(super) async fn confirm(
    Admin(caller): Admin,
    State(app): State<App>,
    Path(name): Path<TargetName>,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(changed(StatusCode::OK, settings::confirm(&app, &caller.author(key), name).await?))
}

/// List the backups of a target again, and free the space of deleted ones. This also happens once a day.
#[utoipa::path(post, path = "/api/v1/backup-targets/{name}/prune", tag = "backups", operation_id = "prune_backup_target",
    params(("name" = String, Path), PruneQuery), responses((status = 200, body = BackupTarget)))]
pub(super) async fn prune(
    Operator(caller): Operator,
    request: OwnerRequest,
    Path(name): Path<TargetName>,
    Query(PruneQuery { list_only }): Query<PruneQuery>,
) -> Result<Response, Failure> {
    let by = caller.actor.clone();
    let work = async move |app: App| {
        let target = backup::target(&app, Some(name.clone())).await?;
        let (freed, is_cramped) = match list_only {
            true => app.backup_targets.sync(&target).await.map(|()| Default::default())?,
            false => app.backup_targets.prune(&target, by).await?,
        };
        let done = settings::shown(&app, Done::unchanged(&app.consensus, ()), name).await?;
        let warning = "the target has no room to rewrite partly used files; free some space there, and prune again";
        let done = done.map(|target| BackupTarget { freed: Some(freed), ..target });
        Ok(with_warning(is_cramped.then(|| warning.to_owned()), changed(StatusCode::OK, done)))
    };
    request.answer_on(&caller, None, work).await
}

/// List the schedules of backups.
#[utoipa::path(get, path = "/api/v1/backup-schedules", tag = "backups", operation_id = "list_backup_schedules", params(SchedulesQuery),
    responses((status = 200, body = Vec<BackupSchedule>)))]
pub(super) async fn schedules(
    _: WholeViewer,
    State(app): State<App>,
    Query(query): Query<SchedulesQuery>,
) -> Result<Response, Failure> {
    let now = query.times.then(|| app.clock.now());
    Ok(Json(app.consensus.read(move |view| view::backup::schedules(view, now)).await?).into_response())
}

/// Set, change or end a schedule of backups. There is one for the same VMs and target.
#[utoipa::path(put, path = "/api/v1/backup-schedules", tag = "backups", operation_id = "set_backup_schedule",
    params(ScheduleQuery), request_body = BackupSchedule, responses((status = 200, body = BackupSchedule)))]
pub(super) async fn set_schedule(
    Operator(caller): Operator,
    State(app): State<App>,
    headers: HeaderMap,
    Query(query): Query<ScheduleQuery>,
    KeyedJson { key, body }: KeyedJson<BackupSchedule>,
) -> Result<Response, Failure> {
    let (vms, target) = settings::subject_of(&app, &body, &headers).await?;
    let (command, shown) = settings::schedule_command(&app, (vms.clone(), target.clone()), body, query).await?;
    let done = propose::expect(caller.author(key).propose(&app.consensus, command).await?, |_| Some(shown))?;
    Ok(with_warning(
        retention::warning(&app, &caller, vms, Kinds::Backups(target)).await,
        changed(StatusCode::OK, done),
    ))
}

/// Let the smaller retention rules of a schedule's VMs take effect now, instead of after seven days.
#[utoipa::path(post, path = "/api/v1/backup-schedules/now", tag = "backups", operation_id = "expire_backups_now",
    request_body = BackupSchedule, responses((status = 200, body = Expiring)))]
pub(super) async fn expire_now(
    Operator(caller): Operator,
    State(app): State<App>,
    headers: HeaderMap,
    KeyedJson { body, .. }: KeyedJson<BackupSchedule>,
) -> Result<Response, Failure> {
    let (vms, target) = settings::subject_of(&app, &body, &headers).await?;
    Ok(changed(StatusCode::OK, retention::expire_now(&app, &caller, vms, Kinds::Backups(target)).await?))
}

/// Show who is notified of alerts and failed backups.
#[utoipa::path(get, path = "/api/v1/notify", tag = "backups", operation_id = "show_notify", params(NotifyQuery),
    responses((status = 200, body = NotifySettings)))]
pub(super) async fn notify(_: Admin, State(app): State<App>, _: Query<NotifyQuery>) -> Result<Response, Failure> {
    Ok(Json(view::backup::notify(app.consensus.read(|view| view.notify()).await?)).into_response())
}

/// Change who is notified.
#[utoipa::path(put, path = "/api/v1/notify", tag = "backups", operation_id = "set_notify", params(NotifyQuery),
    request_body = NotifySettings,
    responses((status = 200, body = NotifySettings)))]
pub(super) async fn set_notify(
    Admin(caller): Admin,
    State(app): State<App>,
    _: Query<NotifyQuery>,
    KeyedJson { key, body }: KeyedJson<NotifySettings>,
) -> Result<Response, Failure> {
    let done = settings::set_notify(&app, &caller.author(key), body).await?;
    Ok(changed(StatusCode::OK, done.map(view::backup::notify)))
}

/// Send a message for a test, from the node that answers.
#[utoipa::path(post, path = "/api/v1/notify/test", tag = "backups", operation_id = "test_notify",
    responses((status = 204)))]
pub(super) async fn test_notify(_: Admin, State(app): State<App>) -> Result<Response, Failure> {
    settings::test_notify(&app).await.map(gone)
}
