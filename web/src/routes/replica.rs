//! The routes for replicas, and for the failover to them.

use crate::{
    app::App,
    auth::roles::VmOperator,
    ops::{
        answer::{changed, vm_changed, with_warning},
        failover,
        owner::OwnerRequest,
        replica,
    },
    problem::Failure,
    request::{
        conditional::IfMatch,
        extract::Query,
        idempotency::Keyed,
        planned::{PlannedHeader, with_planned},
        vm_ref::VmRef,
    },
};
use axum::{extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    replica::{FailoverPlan, FailoverQuery, ReplicateQuery},
    vm::Vm,
};
use waifud_control::placement::planned::Planned;

/// Keep a copy of a VM's disks and snapshots on another node, or change how often it is brought up to date.
#[utoipa::path(put, path = "/api/v1/vms/{name}/replica", tag = "vms", operation_id = "replicate_vm",
    params(("name" = String, Path), ReplicateQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn set(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<ReplicateQuery>,
    planned: PlannedHeader,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let dry_run = query.dry_run;
    let mut planned = planned.only_if(dry_run);
    let done = replica::set(&app, &caller.author(key), name, Some(query), expect, &mut planned).await?;
    let warning = replica::spread_warning(&app, &done.value).await?;
    let answer = with_warning(warning, vm_changed(StatusCode::OK, done));
    Ok(if dry_run { with_planned(&planned, answer) } else { answer })
}

/// Delete the replica of a VM.
#[utoipa::path(delete, path = "/api/v1/vms/{name}/replica", tag = "vms", operation_id = "delete_replica",
    params(("name" = String, Path)),
    responses((status = 200, body = Vm)))]
pub(super) async fn delete(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(vm_changed(
        StatusCode::OK,
        replica::set(&app, &caller.author(key), name, None, expect, &mut Planned::default()).await?,
    ))
}

/// Start a VM without its node, from its replica or from Ceph. A replica lacks what the guest wrote since the last round.
///
/// If its node answers, this needs `force`: a move with `restart` loses nothing. It also does while a guest reaches Ceph.
#[utoipa::path(post, path = "/api/v1/vms/{name}/failover", tag = "vms", operation_id = "fail_over_vm",
    params(("name" = String, Path), FailoverQuery),
    responses((status = 202, body = FailoverPlan), (status = 200, body = FailoverPlan, description = "With `dry_run`")))]
pub(super) async fn fail_over(
    VmOperator(caller): VmOperator,
    request: OwnerRequest,
    name: VmRef,
    Query(query): Query<FailoverQuery>,
    planned: PlannedHeader,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    let (app, author) = (request.app.clone(), caller.author(key));
    if let Some(done) = failover::replay(&app, &author).await? {
        return Ok(changed(StatusCode::ACCEPTED, done));
    }
    let dry_run = query.dry_run;
    let mut planned = planned.only_if(dry_run);
    let wanted = query.to.clone().or(request.here_if_forwarded());
    let (vm, from, to) = failover::find(&app, &author, (name, wanted), IfMatch(expect.0), &planned).await?;
    let status = if query.dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
    let request = request.about(&vm);
    let who = caller.clone();
    let work = async move |app: App| {
        let is_forced = query.force;
        let mut done = failover::run(&app, &author, (&vm, from), query, expect).await?;
        if dry_run {
            done.value.obstacles = failover::obstacles(&app, &who, &vm, done.value.owner_answers && !is_forced).await;
            planned.migrate(&vm, app.node, &vm.spec);
        }
        Ok(with_planned(&planned, changed(status, done)))
    };
    request.answer_on(&caller, Some(to), work).await
}
