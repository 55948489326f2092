//! Plans and records the failover of a VM. It runs on the node that takes over: only that knows what the replica holds, or
//! whether it reaches the shared pools.

use super::{place, vm_change};
use crate::{
    app::App,
    caller::Caller,
    problem::{Failure, conflict},
    request::{
        conditional::IfMatch,
        forward::{ANSWER_MAX, HOPS},
        vm_ref::VmRef,
    },
};
use axum::body::{Body, to_bytes};
use std::time::Duration;
use waifud_api::{
    migration::{MigrateQuery, MigrationPlan, Obstacle},
    paths,
    problem::{Problem, ProblemCode},
    replica::{FailoverPlan, FailoverQuery},
};
use waifud_control::{
    error::{ControlError, failure_of},
    failover,
    placement::{candidates::unhealthy_pool, judge, planned::Planned},
    ports::Judgement,
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    command::Command,
    failover::{FailoverPolicy, FenceRights},
    migration::MigrationCommand,
    name::NodeName,
    placement::{NO_LIBVIRT, NodeRejection},
    replica::Point,
    vm::Vm,
};

const STARTS_WITHIN: Duration = Duration::from_secs(3);
/// Longer than the owner waits for the target of a move.
const PLANS_WITHIN: Duration = Duration::from_mins(1);

/// The VM, its node, and the node that takes it over.
pub(crate) async fn find(
    app: &App,
    author: &Author,
    (name, wanted): (VmRef, Option<NodeName>),
    IfMatch(expect): IfMatch,
    planned: &Planned,
) -> Result<(Vm, NodeName, NodeName), Failure> {
    let (vm, from) = vm_change::find(app, &author.scope, name).await?.map_err(ControlError::Missing)?;
    let Some(to) = vm.moves.replica.as_ref().map(|replica| replica.name.clone()) else {
        let id = vm.id;
        propose::dry_run(&app.consensus, &author.scope, move |view| view.try_power(id, expect)).await?;
        if !failover::is_all_shared(app, &vm).await? {
            let (name, detail) =
                (&vm.name, format!("{} has no replica, and not all its disks are on Ceph or NFS", vm.name));
            let remedy =
                format!("if its node is lost: waifuctl backup restore {name}; otherwise: waifuctl replicate {name}");
            return Err(conflict(ProblemCode::Invalid, detail, remedy));
        }
        let to = failover::choose(app, &vm, wanted, planned).await?.name;
        return Ok((vm, from, to));
    };
    if wanted.is_some_and(|wanted| wanted != to) {
        return Err(ControlError::Field { field: "to", why: format!("{} has its replica on {to}", vm.name) }.into());
    }
    Ok((vm, from, to))
}

/// The answer to a request that was carried out already.
pub(crate) async fn replay(app: &App, author: &Author) -> Result<Option<Done<FailoverPlan>>, Failure> {
    let Some(committed) = author.replay(&app.consensus).await? else { return Ok(None) };
    let done = propose::expect(committed, vm_of)?;
    let (owner, from) = (done.value.node, done.value.moves.failovers.last().map(|last| last.from.clone()));
    let nodes = from.zip(app.consensus.read(move |view| view.node(owner)).await?);
    let (from, to) = nodes.ok_or(ControlError::Internal("the reply does not match the command"))?;
    let (owner_answers, at, silent_since, undone, still_runs) = Default::default();
    let plan = |vm: Vm| {
        let on_ceph = vm.moves.replica.is_none();
        FailoverPlan {
            vm: vm.name,
            from,
            to: to.name,
            owner_answers,
            at,
            silent_since,
            undone,
            on_ceph,
            still_runs,
            obstacles: Vec::new(),
        }
    };
    Ok(Some(done.map(plan)))
}

pub(crate) async fn run(
    app: &App,
    author: &Author,
    (vm, from): (&Vm, NodeName),
    query: FailoverQuery,
    IfMatch(expect): IfMatch,
) -> Result<Done<FailoverPlan>, Failure> {
    let (id, name, to, observed) = (vm.id, &vm.name, &app.name, app.observed());
    propose::dry_run(&app.consensus, &author.scope, move |view| view.try_power(id, expect)).await?;
    let owner_answers = observed.takes_part(vm.node) && place::answers(app, vm.node).await;
    // A node that this run of the daemon has never heard counts as silent since the start.
    let started = observed.seen(app.node).map(|own| own.since.plus(STARTS_WITHIN));
    let silent = observed.seen(vm.node).filter(|seen| !seen.alive && Some(seen.since) > started);
    let silent_since = silent.map(|seen| seen.since.into());
    let plan = |point: Option<&Point>| FailoverPlan {
        vm: name.clone(),
        from: from.clone(),
        to: to.clone(),
        owner_answers,
        at: point.map(|point| point.at.into()),
        silent_since,
        undone: point.map(|point| point.undone_in(vm)).unwrap_or_default(),
        on_ceph: vm.moves.replica.is_none(),
        still_runs: false,
        obstacles: Vec::new(),
    };
    let move_instead = || {
        let detail = format!("{from} answers, so {name} can move without losing a write");
        conflict(ProblemCode::InUse, detail, format!("waifuctl migrate {name} --to {to} --restart"))
    };
    if vm.moves.replica.is_none() {
        let is_decided = !query.dry_run && !query.force && !owner_answers;
        let found = failover::check(app, &author.scope, vm, FailoverPolicy::Manual, is_decided).await?;
        // A drill is a move, in which the owner completes what it has begun.
        if query.force || !owner_answers {
            failover::check_whole(vm, &found)?;
        }
        failover::check_fence(app, &vm.spec, FenceRights::Block).await?;
        let plan = FailoverPlan { still_runs: found.is_in_use(), ..plan(None) };
        return match (query.dry_run, query.force) {
            (true, _) => Ok(Done::unchanged(&app.consensus, plan)),
            (false, false) if owner_answers => Err(move_instead()),
            (false, false) if plan.still_runs => Err(failover::still_runs(vm, &found).into()),
            (false, _) => Ok(failover::record(app, author, vm, &found, FailoverPolicy::Manual).await?.map(|_| plan)),
        };
    }
    let point = app.failovers.replica_point(vm, false).await.map_err(failure_of(vm))?;
    let any_platform =
        point.is_some() && (query.force || !owner_answers) && failover::judged(app, vm).await.any_platform;
    let plan = |point: Option<&Point>| {
        let mut plan = plan(point);
        let lost = format!("it gets the CPU model and the machine type of {to}, which cannot give it its own");
        plan.undone.extend(any_platform.then_some(lost));
        plan
    };
    if query.dry_run && ((owner_answers && !query.force) || point.is_some()) {
        return Ok(Done::unchanged(&app.consensus, plan(point.as_ref())));
    }
    if owner_answers && !query.force {
        return Err(move_instead());
    }
    let no_copy = || {
        let remedy = if owner_answers {
            format!("waifuctl migrate {name} --to {to} --restart")
        } else {
            format!("bring {from} back, or: waifuctl backup restore {name}")
        };
        conflict(ProblemCode::Invalid, format!("{to} has no complete copy of {name}"), remedy)
    };
    point.ok_or_else(no_copy)?;
    let point = app.failovers.replica_point(vm, true).await.map_err(failure_of(vm))?.ok_or_else(no_copy)?;
    let plan = plan(Some(&point));
    let command = MigrationCommand::FailOver { vm: id, point: Box::new(point), expect: vm.generation, any_platform };
    Ok(propose::expect(author.propose(&app.consensus, Command::Migration(command)).await?, vm_of)?.map(|_| plan))
}

/// See [`FailoverPlan::obstacles`].
pub(crate) async fn obstacles(app: &App, caller: &Caller, vm: &Vm, is_move: bool) -> Vec<Obstacle> {
    let doctor = |why| Obstacle { why, remedy: "waifuctl doctor".to_owned() };
    if !is_move {
        let libvirt = app.observer.is_libvirt_down(app.node).then(|| NO_LIBVIRT.to_owned());
        let pool = unhealthy_pool(&app.observer.pools(app.node), vm.spec.disks().map(|(pool, _)| pool));
        let guest = match failover::judged(app, vm).await.judgement.filter(|_| libvirt.is_none()) {
            Some(Judgement::Refused(why)) => Some(format!("{} {}", app.name, NodeRejection::CannotStart(why))),
            Some(Judgement::Unanswered(why)) => Some(judge::unanswered(&app.name, &why)),
            Some(Judgement::Starts) | None => None,
        };
        let of_node = libvirt.into_iter().chain(pool).map(|why| format!("{} {why}", app.name));
        return of_node.chain(guest).map(doctor).collect();
    }
    let ask = async {
        let query =
            MigrateQuery { to: Some(app.name.clone()), restart: true, dry_run: true, ..MigrateQuery::default() };
        let path = paths::queried(&paths::vm(paths::VM_MIGRATE, &vm.name), &query);
        let request = http::Request::post(path).header(HOPS, "1").body(Body::empty()).ok()?;
        let body = to_bytes(app.forward(vm.node, caller, request).await.ok()?.into_body(), ANSWER_MAX).await.ok()?;
        let refusal = |_| serde_json::from_slice(&body).map(|problem: Problem| vec![doctor(problem.detail)]);
        serde_json::from_slice(&body).map(|plan: MigrationPlan| plan.obstacles).or_else(refusal).ok()
    };
    let answer = tokio::time::timeout(PLANS_WITHIN, ask).await.ok().flatten();
    answer.unwrap_or_else(|| vec![doctor("its node could not plan the move".to_owned())])
}
