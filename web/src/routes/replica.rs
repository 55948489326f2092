//! The routes for replicas, for the failover to them, and for how safe that makes the VMs.

use crate::{
    app::App,
    auth::roles::{Viewer, VmOperator},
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
use axum::{Json, extract::State, response::Response};
use http::StatusCode;
use waifud_api::{
    replica::{FailoverPlan, FailoverQuery, ReplicateQuery},
    safety::{EndReplicaQuery, VmSafety},
    vm::Vm,
};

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
    let done = replica::set(&app, &caller.author(key), name, query, expect, &mut planned).await?;
    let warning = replica::spread_warning(&app, &done.value).await?;
    let answer = with_warning(warning, vm_changed(StatusCode::OK, done));
    Ok(if dry_run { with_planned(&planned, answer) } else { answer })
}

/// Delete the replica of a VM, or leave it to the safety rules.
#[utoipa::path(delete, path = "/api/v1/vms/{name}/replica", tag = "vms", operation_id = "delete_replica",
    params(("name" = String, Path), EndReplicaQuery),
    responses((status = 200, body = Vm)))]
pub(super) async fn delete(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<EndReplicaQuery>,
    expect: IfMatch,
    Keyed(key): Keyed,
) -> Result<Response, Failure> {
    Ok(vm_changed(StatusCode::OK, replica::end(&app, &caller.author(key), name, query, expect).await?))
}

/// Show for each VM what it would lose if its node died now, who would start it, and what to do.
#[utoipa::path(get, path = "/api/v1/safety", tag = "vms", operation_id = "show_safety",
    responses((status = 200, body = Vec<VmSafety>)))]
pub(super) async fn safety(Viewer(caller): Viewer, State(app): State<App>) -> Result<Json<Vec<VmSafety>>, Failure> {
    Ok(Json(waifud_control::safety::view::all(&app, &caller.scope).await?))
}

/// Start a VM without its node, from its replica or from a shared pool. A replica lacks what the guest wrote since the last round.
///
/// If its node answers, this needs `force`: a move with `restart` loses nothing. It also does while a guest reaches its pool.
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
