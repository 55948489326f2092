//! Gives VMs replicas, deletes them, and tells the doctor about them. Any node takes these requests.

use super::vm_change::{find, shown};
use crate::{
    app::App,
    problem::Failure,
    request::{conditional::IfMatch, vm_ref::VmRef},
    view,
};
use waifud_api::{
    problem::ProblemCode,
    replica::{DEFAULT_EVERY, ReplicateQuery},
    safety::EndReplicaQuery,
    vm as wire,
};
use waifud_control::{
    error::{ControlError, refusal::for_migration},
    placement::{
        candidates::{self, Need},
        judge,
        planned::Planned,
    },
    ports::draw,
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    command::Command,
    ids::{NodeId, TaskId},
    level,
    migration::MigrationCommand,
    name::NodeName,
    placement::{self, NodeRejection},
    replica::Replica,
    safety::{Origins, SafetyCommand},
    vm::Vm,
};

pub(crate) async fn set(
    app: &App,
    author: &Author,
    name: VmRef,
    query: ReplicateQuery,
    IfMatch(expect): IfMatch,
    planned: &mut Planned,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, propose::expect(committed, vm_of)?).await;
    }
    let (mut vm, _) = find(app, &author.scope, name).await?.map_err(ControlError::Missing)?;
    let id = vm.id;
    propose::dry_run(&app.consensus, &author.scope, move |view| view.try_power(id, expect)).await?;
    let replica = wanted(app, &vm, &query, planned).await?;
    let relocates = query.to.is_some() && vm.moves.replica.is_some() && app.consensus.check_level(level::FIFTH).is_ok();
    if query.dry_run {
        match relocates {
            true => [vm.moves.replica, vm.moves.next_replica] = replica.beside(vm.moves.replica.as_ref()),
            false => vm.moves.replica = Some(replica.clone()),
        }
        let rule = move |view: &waifud_consensus::state::View<'_>| view.try_replicate(id, Some(&replica));
        propose::dry_run(&app.consensus, &author.scope, rule).await?;
        let actor = author.actor.clone();
        let tried = vm.clone();
        propose::dry_run(&app.consensus, &author.scope, move |view| view.try_replica_limits(&actor, &tried)).await?;
        return shown(app, &author.scope, Done::unchanged(&app.consensus, vm)).await;
    }
    let command = Command::Migration(match relocates {
        true => MigrationCommand::RelocateReplica { vm: id, replica, expect },
        false => MigrationCommand::Replicate { vm: id, replica: Some(replica), expect },
    });
    shown(app, &author.scope, propose::expect(author.propose(&app.consensus, command).await?, vm_of)?).await
}

pub(crate) async fn end(
    app: &App,
    author: &Author,
    name: VmRef,
    query: EndReplicaQuery,
    IfMatch(expect): IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, propose::expect(committed, vm_of)?).await;
    }
    let vm = find(app, &author.scope, name).await?.map_err(ControlError::Missing)?.0.id;
    // Below that level there are no rules, so the default is to have none.
    let command = match query.default && app.consensus.check_level(level::FIFTH).is_ok() {
        true => Command::Safety(SafetyCommand::ResetReplica { vm, expect }),
        false => Command::Migration(MigrationCommand::Replicate { vm, replica: None, expect }),
    };
    shown(app, &author.scope, propose::expect(author.propose(&app.consensus, command).await?, vm_of)?).await
}

/// The origins of a VM that comes back without its replica, so that it gets a new one.
pub(super) fn origins_for_return(app: &App, was: &Vm) -> Origins {
    let origins = Origins { is_job: false, ..was.origins_without_replica() };
    if app.consensus.check_level(level::FIFTH).is_ok() { origins } else { Origins::default() }
}

async fn wanted(app: &App, vm: &Vm, query: &ReplicateQuery, planned: &mut Planned) -> Result<Replica, Failure> {
    let mut known = vm.moves.replica.iter().chain(&vm.moves.next_replica);
    let old = known.find(|old| query.to.as_ref().is_none_or(|to| *to == old.name)).cloned();
    let old = match old {
        Some(old) => old,
        None if query.compare && vm.moves.replica.is_none() => return Err(lacks_replica(vm)),
        None => {
            let (node, name) = choose(app, vm, query.to.clone(), planned).await?;
            planned.allocate(node, &vm.spec, vm.desired != waifud_model::vm::Desired::Stopped, 1);
            let id = TaskId::from_random(u64::from_be_bytes(draw(app.random.as_ref())));
            let present = vm.moves.replica.as_ref();
            let first = (vm.own_safety().replica.flatten().unwrap_or(DEFAULT_EVERY), 0);
            let (every, comparisons) = present.map_or(first, |old| (old.every, old.comparisons));
            Replica { id, node, name, every, comparisons }
        }
    };
    let comparisons = old.comparisons.wrapping_add(query.compare.into());
    Ok(Replica { every: query.every.unwrap_or(old.every), comparisons, ..old })
}

fn lacks_replica(Vm { name, .. }: &Vm) -> Failure {
    let remedy = format!("if its node is lost: waifuctl backup restore {name}; otherwise: waifuctl replicate {name}");
    ControlError::Conflict { code: ProblemCode::Invalid, detail: format!("{name} has no replica"), remedy }.into()
}

/// The node for a new replica, by the rules of placement.
pub(super) async fn choose(
    app: &App,
    vm: &Vm,
    to: Option<NodeName>,
    planned: &Planned,
) -> Result<(NodeId, NodeName), Failure> {
    if let Some(to) = to.clone() {
        let node = app.consensus.read(move |view| view::find_node(view, &to)).await?.map_err(ControlError::Missing)?;
        // The state's rule refuses this with its own words.
        if node.id == vm.node {
            return Ok((node.id, node.name));
        }
        if let Some(old) = vm.moves.replica.as_ref().filter(|_| app.observed().alive(vm.node).is_none()) {
            let detail =
                format!("the node of {} is silent, so its replica on {} may be the last copy", vm.name, old.name);
            let remedy = format!("bring that node back, or: waifuctl failover {}", vm.name);
            return Err(ControlError::Conflict { code: ProblemCode::InUse, detail, remedy }.into());
        }
    }
    let (request, mut candidates) =
        candidates::others(app, vm, &vm.spec, to, Need { starts: false, ..Need::of(vm, planned) }).await?;
    if let Ok(best) = judge::place(app, &judge::at_worst(&vm.spec), &request, &mut candidates).await {
        return Ok((best.node, best.name));
    }
    let mut found = Vec::new();
    for candidate in &candidates {
        let node = &candidate.name;
        found.extend(placement::obstacles(&request, candidate).iter().map(|why| {
            let remedy = match why {
                NodeRejection::Pool(_) => format!("give {node} the same pools, or change them with waifuctl disk move"),
                _ => for_migration(vm, node, why),
            };
            (format!("{node} {why}"), remedy)
        }));
    }
    let alone = ("the cluster has no other node", "let another machine join: waifuctl cluster token create");
    let remedy = found.first().map_or(alone.1, |(_, remedy)| remedy).to_owned();
    let reasons: Vec<_> = found.iter().map(|(why, _)| why.as_str()).collect();
    let why = if reasons.is_empty() { alone.0.to_owned() } else { reasons.join("; ") };
    let detail = format!("no node can keep a replica of {}: {why}", vm.name);
    Err(ControlError::Conflict { code: ProblemCode::NoNodeFits, detail, remedy }.into())
}

/// A warning if a failover to its replica would put a VM beside others of its group.
pub(crate) async fn spread_warning(app: &App, vm: &wire::Vm) -> Result<Option<String>, Failure> {
    let id = vm.id;
    let Some(node) = vm.status.replica.as_ref().map(|replica| replica.next_node.as_ref().unwrap_or(&replica.node))
    else {
        return Ok(None);
    };
    let Some(vm) = app.consensus.read(move |view| view.vm(id)).await? else { return Ok(None) };
    let Some(group) = placement::group(&vm.spec) else { return Ok(None) };
    let (_, found) =
        candidates::others(app, &vm, &vm.spec, Some(node.clone()), Need::of(&vm, &Planned::default())).await?;
    let is_beside = found.iter().any(|candidate| candidate.group_count > 0);
    Ok(is_beside
        .then(|| format!("{node} has another VM with the label {group}, which a failover puts {} beside", vm.name)))
}
