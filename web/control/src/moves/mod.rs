//! Plans and begins the move of a VM. This runs on the VM's node, which asks the possible targets.

pub mod evacuation;
mod way_back;

use super::propose::{self, Author, Done};
use crate::{
    Control,
    error::{ControlError, failure_of, refusal::for_migration},
    placement::{
        candidates::{self, Need},
        judge,
        planned::Planned,
    },
    ports::{Judgement, Survey, draw},
    propose::vm_of,
    view,
};
use waifud_api::migration::{MigrateQuery, MigrationPlan, Obstacle};
use waifud_model::{
    command::Command,
    ids::TaskId,
    migration::{Migration, MigrationCommand, MigrationPhase, Mode},
    name::NodeName,
    placement::{self, Candidate, NO_LIBVIRT, NodeRejection, Request},
    size::ByteSize,
    vm::{Desired, Vm},
};

/// libvirt counts the rate in whole MiB per second.
pub const RATE_MIN: ByteSize = ByteSize::mib(1);

/// What a move takes besides its bytes: mostly the start of QEMU on the target.
const OVERHEAD_S: u64 = 3;

/// A plan, and the move that it describes unless it has obstacles.
type Proposal = (MigrationPlan, Option<Migration>);

/// The obstacles of a plan and their remedies, each as one text.
pub fn summary(plan: &MigrationPlan) -> Obstacle {
    let joined = |part: fn(&Obstacle) -> &str| {
        let mut all: Vec<&str> = Vec::new();
        plan.obstacles.iter().map(part).for_each(|text| all.extend((!all.contains(&text)).then_some(text)));
        all.join("; ")
    };
    Obstacle { why: joined(|obstacle| &obstacle.why), remedy: joined(|obstacle| &obstacle.remedy) }
}

/// The plan holds only for the generation that it was made for.
pub async fn begin(
    control: &Control,
    author: &Author,
    vm: &Vm,
    migration: Migration,
) -> Result<Done<TaskId>, ControlError> {
    let id = migration.id;
    let command = MigrationCommand::Begin { vm: vm.id, migration: Box::new(migration), expect: Some(vm.generation) };
    Ok(propose::expect(author.propose(&control.consensus, Command::Migration(command)).await?, vm_of)?.map(|_| id))
}

/// Tries the nodes in the order that placement prefers, until one has no obstacles.
pub async fn plan(
    control: &Control,
    author: &Author,
    vm: &Vm,
    query: &MigrateQuery,
    planned: &mut Planned,
) -> Result<Proposal, ControlError> {
    let mut migration = wanted(control, author, vm, query).await?;
    let spec = migration.applied(&vm.spec);
    let need = Need { asks_for_room: true, ..Need::of(vm, planned) };
    let (request, mut candidates) = candidates::others(control, vm, &spec, query.to.clone(), need).await?;
    if query.to.is_none() && (query.pool.is_some() || query.without_snapshots) {
        candidates.retain(|candidate| !vm.has_replica_on(candidate.id));
    }
    if let Some(next) = vm.moves.next_replica.as_ref().filter(|_| query.to.is_none()) {
        candidates.retain(|candidate| candidate.id != next.node);
    }
    let mut obstacles: Vec<Obstacle> = Vec::new();
    let mut chosen = None;
    let mut failed =
        MigrationPlan { to: None, ..described(control, vm, &migration, String::new(), &Survey::default()) };
    while let Some((candidate, reason)) = next_candidate(vm, &request, &mut candidates) {
        let name = &candidate.name;
        let id = vm.id;
        let rejections = placement::obstacles(&request, &candidate);
        let mut found: Vec<_> = rejections.iter().map(|why| rejected(vm, name, why)).collect();
        migration.to = candidate.id;
        migration.to_name = name.clone();
        let lacks_libvirt = candidate.alive && !candidate.has_libvirt;
        found.extend(
            lacks_libvirt
                .then(|| Obstacle { why: format!("{name} {NO_LIBVIRT}"), remedy: format!("start libvirt on {name}") }),
        );
        let can_answer = candidate.alive && !lacks_libvirt && !candidate.capacity.is_witness();
        if can_answer && candidate.misfit.is_none() && (found.is_empty() || query.to.is_some()) {
            let earlier = planned.written(candidate.id);
            migration.mode = if query.restart { Mode::Restart } else { Mode::Live };
            let mut survey =
                control.moves.survey(vm, &migration, query.dry_run, &earlier).await.map_err(failure_of(vm))?;
            if !author.scope.is_whole() && !survey.erases.is_empty() {
                survey.erases = vec!["old copies of VMs".to_owned()];
            }
            let mut live =
                if survey.is_on && !query.restart { live_obstacles(control, vm, &survey) } else { Vec::new() };
            migration.mode = match (survey.is_on, query.restart || (query.restart_if_needed && !live.is_empty())) {
                (false, _) => Mode::Stopped,
                (true, false) => Mode::Live,
                (true, true) => Mode::Restart,
            };
            found.extend(survey.obstacles.iter().cloned());
            let reason =
                obstacles.first().map_or(reason, |Obstacle { why, .. }| format!("the next choice, because {why}"));
            let mut plan = described(control, vm, &migration, reason, &survey);
            plan.notes.extend(candidate.note());
            // If the running guest is refused, a restart may not help either.
            let goes_on = migration.mode == Mode::Live && !matches!(survey.judgement, Some(Judgement::Refused(_)));
            match if goes_on { survey.judgement } else { judge::ask(control, candidate.id, &spec).await } {
                Some(Judgement::Unanswered(why)) => plan.notes.push(judge::unanswered(name, &why)),
                Some(Judgement::Refused(why)) => {
                    live.clear();
                    found.push(rejected(vm, name, &NodeRejection::CannotStart(why)));
                }
                _ => {}
            }
            if found.is_empty() {
                let tried = migration.clone();
                propose::dry_run(&control.consensus, &author.scope, move |view| view.try_migrate(id, &tried)).await?;
                if live.is_empty() || (query.restart_if_needed && chosen.is_none()) {
                    chosen = Some((plan.clone(), migration.clone(), survey.needed));
                }
                // Otherwise another node may take it without a restart.
                if live.is_empty() {
                    break;
                }
            }
            if migration.mode == Mode::Live {
                found.extend(live);
            }
            failed = MigrationPlan { to: None, reason: String::new(), ..plan };
        }
        found.retain(|new| !obstacles.contains(new));
        obstacles.extend(found);
    }
    if let Some((plan, migration, needed)) = chosen {
        planned.migrate(vm, migration.to, &spec);
        planned.write(migration.to, &needed);
        return Ok((plan, Some(migration)));
    }
    if obstacles.is_empty() {
        let remedy = "let another machine join: waifuctl cluster token create".to_owned();
        obstacles.push(Obstacle { why: "the cluster has no other node".to_owned(), remedy });
    }
    Ok((MigrationPlan { obstacles, ..failed }, None))
}

/// The move without its target, or why the request makes no sense.
async fn wanted(control: &Control, author: &Author, vm: &Vm, query: &MigrateQuery) -> Result<Migration, ControlError> {
    let refuse = |field, why: String| Err(ControlError::Field { field, why });
    let id = vm.id;
    propose::dry_run(&control.consensus, &author.scope, move |view| view.try_leave(id)).await?;
    if let Some(to) = query.to.clone()
        && control.consensus.read(move |view| view::find_node(view, &to)).await?.map_err(ControlError::Missing)?.id
            == vm.node
    {
        return refuse(
            "to",
            format!("{} is on {} already; waifuctl disk move changes its pool", vm.name, control.name),
        );
    }
    let rate = query.rate.map(ByteSize::bytes);
    if rate.is_some_and(|rate| rate < RATE_MIN) {
        return refuse("rate", format!("at least {RATE_MIN} per second are needed"));
    }
    Ok(Migration {
        id: TaskId::from_random(u64::from_be_bytes(draw(control.random.as_ref()))),
        to: vm.node,
        to_name: control.name.clone(),
        phase: MigrationPhase::Copying,
        mode: if vm.desired == Desired::Stopped { Mode::Stopped } else { Mode::Live },
        pool: query.pool.clone(),
        without_snapshots: query.without_snapshots,
        rate,
        by: author.person(),
    })
}

/// Takes the best node from the list, with the reason for it. Those that placement rejects come last.
fn next_candidate(vm: &Vm, request: &Request, candidates: &mut Vec<Candidate>) -> Option<(Candidate, String)> {
    let best = placement::place(request, candidates).ok();
    let at = candidates.iter().position(|candidate| best.as_ref().is_none_or(|best| best.node == candidate.id))?;
    // The replica only makes the move faster, so keeping a group apart comes first.
    let is_as_good = |other: &Candidate| {
        let best = &candidates[at];
        other.group_count <= best.group_count
            && other.lacks_kvm <= best.lacks_kvm
            && placement::obstacles(request, other).is_empty()
    };
    if let Some(at) = candidates.iter().position(|other| vm.has_replica_on(other.id) && is_as_good(other)) {
        return Some((candidates.remove(at), "it has the replica".to_owned()));
    }
    let is_only = matches!(&candidates[..], [only] if only.has_libvirt) && request.pin.is_none();
    let reason = best.map(|best| if is_only { "the only other node".to_owned() } else { best.reason });
    Some((candidates.remove(at), reason.unwrap_or_default()))
}

fn rejected(vm: &Vm, node: &NodeName, why: &NodeRejection) -> Obstacle {
    Obstacle { why: format!("{node} {why}"), remedy: for_migration(vm, node, why) }
}

fn live_obstacles(control: &Control, vm: &Vm, survey: &Survey) -> Vec<Obstacle> {
    let pending: Vec<_> = control
        .reconciler
        .details(vm.id)
        .into_iter()
        .flat_map(|details| details.changes)
        .map(|change| change.field)
        .collect();
    let pending = (!pending.is_empty()).then(|| Obstacle {
        why: format!("changes are pending until its next start: {}", pending.join(", ")),
        remedy: format!("waifuctl reboot {}", vm.name),
    });
    let all = survey.live_obstacles.iter().cloned().chain(pending);
    all.map(|Obstacle { why, remedy }| Obstacle { why, remedy: format!("{remedy}, or move it with --restart") })
        .collect()
}

pub fn described(control: &Control, vm: &Vm, migration: &Migration, reason: String, survey: &Survey) -> MigrationPlan {
    let bytes = survey.bytes + if migration.mode == Mode::Live { vm.spec.memory } else { ByteSize::ZERO };
    let speed = survey.per_second.map(|speed| migration.rate.map_or(speed, |rate| speed.min(rate)));
    let note = if survey.has_shared { "unless it is on Ceph or NFS" } else { "with a new file name" };
    let mut left_behind: Vec<_> =
        vm.history.detached.iter().map(|disk| format!("the detached disk {} ({note})", disk.name)).collect();
    left_behind.extend(survey.leaves_snapshots.then(|| "its snapshots".to_owned()));
    left_behind.extend(survey.incomplete.iter().map(|name| format!("the incomplete snapshot {name}")));
    left_behind
        .extend(vm.spec.hardware.has_user_disks().then(|| "the originals of its disks outside the pools".to_owned()));
    MigrationPlan {
        vm: vm.name.clone(),
        from: control.name.clone(),
        to: Some(migration.to_name.clone()),
        reason,
        mode: migration.mode.to_string(),
        bytes,
        seconds: speed.map(|speed| OVERHEAD_S + bytes.as_bytes() / speed.as_bytes().max(1)),
        snapshots: if survey.leaves_snapshots { 0 } else { survey.snapshots },
        left_behind,
        obstacles: Vec::new(),
        erases: survey.erases.clone(),
        notes: Vec::new(),
        task: None,
    }
}
