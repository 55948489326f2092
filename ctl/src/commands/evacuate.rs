//! `node evacuate` and `node restore`. The nodes do the work, so it goes on if this command is interrupted.

use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    views::migration::{notes, progress},
    wait::{self, Goal},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;
use waifud_api::{
    client::{Answer, ClientError},
    disk::{HostDisk, HostDisks},
    exit::Exit,
    filter::Filter,
    migration::{EvacuateQuery, MigrateQuery},
    node::Node,
    vm::Vm,
};
use waifud_model::{
    name::NodeName,
    observed::VmState,
    size::ByteSize,
    vm::{Desired, Phase},
};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A daemon that has just restarted takes the other nodes for silent until it has heard them, which takes less than this.
const HEARD_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Node
    #[arg(add = complete::nodes())]
    name: NodeName,
    /// The target for all VMs [default: placement chooses for each]
    #[arg(long, value_name = "NODE", add = complete::nodes())]
    to: Option<NodeName>,
    /// Shut down the guests that cannot move live, and start them on their targets
    #[arg(long)]
    restart: bool,
    /// Leave stopped VMs where they are
    #[arg(long)]
    leave_stopped: bool,
    /// Move so many VMs at once, up to 8 [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=8))]
    parallel: Option<u32>,
    /// Send at most this much per second for each VM, 1M or more: 50M
    #[arg(long, value_name = "SIZE")]
    rate: Option<ByteSize>,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn evacuate(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { name, to, restart, leave_stopped, parallel, rate, dry_run } = args;
    if to.as_ref() == Some(&name) {
        return Err(Failure::Usage(format!("--to names {name} itself; name another node, or leave it out")));
    }
    // The plan would have only the VMs of the scope. If the session cannot be read, the cluster refuses the evacuation.
    if context.client.session().await.is_ok_and(|session| !session.value.scope.is_empty()) {
        let message = "the token is for some VMs only, and an evacuation needs a token for all of them";
        return Err(Failure::ended(Exit::NotAllowed, message, "use a token without a scope, or: waifuctl migrate VM"));
    }
    let (node, rate) = (&name, rate.map(ByteSize::as_bytes));
    let is_due = |vm: &Vm| vm.node == *node && !(leave_stopped && vm.desired == Desired::Stopped);
    let query =
        MigrateQuery { to: to.clone(), rate, restart_if_needed: restart, dry_run: true, ..MigrateQuery::default() };
    let (count, can_all) = plan(context, node, is_due, &query).await?;
    let replicas =
        Vec::from_iter(super::selection::with_replica_on(context, node).await?.iter().map(ToString::to_string));
    if !replicas.is_empty() {
        context.hint(&format!(
            "the replicas of {} stay on {node}, and are of no use while it is off; to move one:  waifuctl replicate VM --to NODE",
            replicas.join(", ")
        ));
    }
    if dry_run {
        if count == 0 {
            context.hint(&format!("{node} has no VMs to move, and would only be cordoned"));
        }
        return wait::ended(&[if can_all { Exit::Done } else { Exit::Failed }]);
    }
    if count > 0 {
        confirm::agree(context, &format!("Cordon {node}, and move its VMs away?")).await?;
    }
    let options = EvacuateQuery { restart, to, rate, leave_stopped, parallel, ..EvacuateQuery::default() };
    context.value(wait::accepted(context.client.evacuate_node(node, &options)).await?);
    follow(context, node, true, is_due).await
}

pub(super) async fn restore(context: &Context, node: &NodeName) -> Result<(), Failure> {
    let copies = old_copies(context, node).await;
    context.value(wait::accepted(context.client.restore_node(node)).await?);
    let is_due = |vm: &Vm| vm.status.home.as_ref() == Some(node);
    let followed = follow(context, node, false, is_due).await;
    // This command shows no plan, which would name the copies that give way.
    if let Some(copies) = copies.filter(|copies| !copies.is_empty())
        && let Some(left) = old_copies(context, node).await
    {
        copies.difference(&left).for_each(|file| context.hint(&format!("{node} has erased the old copy {file}")));
    }
    followed
}

/// The copies that moves have left on a node, and that may give way. None if that is not known, which must stop no command.
async fn old_copies(context: &Context, node: &NodeName) -> Option<BTreeSet<String>> {
    let HostDisks { disks, silent } = context.client.disks().await.ok()?.value;
    let expires = |disk: &HostDisk| disk.file.contains(".moved-") && disk.kept_seconds.is_some();
    let copies = disks.into_iter().filter(|disk| disk.node == *node && expires(disk));
    (!silent.contains(node)).then(|| copies.map(|disk| disk.file).collect())
}

/// Shows where each VM would go now. Returns their number, and whether all can move.
async fn plan(
    context: &Context,
    node: &NodeName,
    is_due: impl Fn(&Vm) -> bool,
    query: &MigrateQuery,
) -> Result<(usize, bool), Failure> {
    let record = context.value(context.client.node(node).await?);
    let mut vms = context.value(context.client.vms(&Filter::default()).await?);
    vms.retain(|vm| vm.phase == Phase::Live && is_due(vm));
    // The node moves them in this order.
    vms.sort_by_key(|vm| vm.failover.is_manual());
    if !record.alive && !vms.is_empty() {
        context.hint(&format!(
            "{node} is silent, so it cannot move its VMs; if it stays off:  waifuctl failover --from-node {node}"
        ));
    }
    if let Some(version) = record.needs_version.filter(|_| !vms.is_empty()) {
        let message = format!("{node} cannot move its VMs: its waifud is too old for the cluster's feature level");
        return Err(Failure::ended(
            Exit::Failed,
            message,
            format!("install waifud {version} on {node}; its VMs keep running"),
        ));
    }
    let (mut plans, mut can_all) = (Vec::new(), true);
    for vm in &vms {
        if let Some(migration) = &vm.status.migration {
            context.hint(&format!("{} is already moving {}", vm.name, progress(migration)));
            continue;
        }
        match wait::job(context, context.client.migrate_vm(&vm.name, query)).await {
            Ok(plan) => plans.push(plan),
            Err(failure) if matches!(failure.exit(), Exit::Failed | Exit::Usage | Exit::NotFound | Exit::Conflict) => {
                exit::report(&failure, context.terminal);
                can_all = false;
            }
            Err(failure) => return Err(failure),
        }
    }
    if !vms.is_empty() {
        context.out.list(&plans)?;
    }
    plans.iter().flat_map(notes).for_each(|note| context.hint(&note));
    Ok((vms.len(), can_all && plans.iter().all(|plan| plan.to.is_some())))
}

/// All VMs, and the node. The moves go on if the answering daemon restarts, so this waits until that is back.
async fn look(context: &Context, node: &NodeName) -> Result<(Answer<Vec<Vm>>, Node), ClientError> {
    let deadline = Instant::now() + wait::timeout(context);
    let mut has_failed = false;
    loop {
        let read =
            async { Ok((context.client.vms(&Filter::default()).await?, context.client.node(node).await?.value)) };
        match read.await {
            Err(ClientError::Unreachable(_) | ClientError::Unanswered(_)) if Instant::now() < deadline => {}
            read => return read,
        }
        if !std::mem::replace(&mut has_failed, true) {
            context.hint(&format!("{} is unreachable; waiting until it is back", context.client.endpoint()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until each VM that `is_due` has moved or cannot, or until another command changes whether the node is `evacuated`.
async fn follow(
    context: &Context,
    node: &NodeName,
    evacuated: bool,
    is_due: impl Fn(&Vm) -> bool,
) -> Result<(), Failure> {
    let (verb, done, reversed) =
        if evacuated { ("evacuate", "empty", "restored or uncordoned") } else { ("restore", "restored", "evacuated") };
    if !context.wait {
        context.hint("to follow it:  waifuctl list");
        return Ok(());
    }
    let mut clock = context.progress.phase("moving VMs");
    let (mut ran, mut moved) = (BTreeSet::new(), Vec::new());
    let settled = async {
        let mut due: Vec<Vm> = Vec::new();
        let mut was_moving = false;
        let mut silent_since = None;
        loop {
            let (Answer { value: all, freshness }, now) = look(context, node).await?;
            // A witness is always empty, and never marked as evacuated.
            if now.evacuated != evacuated && !now.witness {
                return Ok(Answer { value: None, freshness });
            }
            for vm in all.iter().filter(|vm| due.iter().any(|before| before.id == vm.id && before.node != vm.node)) {
                clock.step(&format!("{} is on {}", vm.name, vm.node), "");
            }
            (due, moved) = all.into_iter().filter(|vm| vm.phase == Phase::Live).partition(&is_due);
            ran.extend(due.iter().filter(|vm| vm.status.state == VmState::Running).map(|vm| vm.id));
            let waits =
                |vm: &&Vm| vm.status.silent.is_none() && (vm.status.stays.is_none() || vm.status.migration.is_some());
            let Some(next) = due.iter().filter(waits).max_by_key(|vm| vm.status.migration.is_some()) else {
                let is_silent = due.iter().any(|vm| vm.status.silent.is_some());
                if was_moving && is_silent && silent_since.get_or_insert_with(Instant::now).elapsed() < HEARD_WITHIN {
                    tokio::time::sleep(LOOK_EVERY).await;
                    continue;
                }
                return Ok(Answer { value: Some(due), freshness });
            };
            was_moving = true;
            silent_since = None;
            if context.terminal.err
                && let Ok(answer) = context.client.vm(&next.name).await
                && let Some(migration) = answer.value.status.migration
            {
                clock.doing(&format!("moving {} {}", next.name, progress(&migration)));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let Some(left) = wait::job(context, settled).await? else {
        return Err(Failure::ended(Exit::Failed, format!("{node} was {reversed} meanwhile"), "waifuctl events"));
    };
    // After a move with a restart, the guest has yet to start.
    let (mut ends, has_others) = (Vec::new(), moved.iter().any(|vm| vm.node == *node));
    for vm in moved.into_iter().filter(|vm| ran.contains(&vm.id) && vm.status.state != VmState::Running) {
        if let Err(failure) = wait::until(context, vm, Goal::Settled, |_| ()).await {
            ends.push(exit::report(&failure, context.terminal));
        }
    }
    let Some((last, others)) = left.split_last() else {
        if ends.is_empty() {
            let done = if evacuated && has_others { "left with its stopped VMs" } else { done };
            clock.done(&format!("{node} is {done}"), "");
        }
        return wait::ended(&ends);
    };
    let line = |vm: &Vm| {
        format!(
            "{} stays on {}: {}",
            vm.name,
            vm.node,
            vm.status.stays.as_deref().unwrap_or("its node is silent, and goes on when it is back")
        )
    };
    for vm in others {
        exit::report(&Failure::Ended { exit: Exit::Failed, message: line(vm), hint: None }, context.terminal);
    }
    Err(Failure::ended(Exit::Failed, line(last), format!("remove the cause, then: waifuctl node {verb} {node}")))
}
