//! `replicate`: keeps copies of VMs' disks on other nodes.

use super::selection::Selection;
use crate::{
    complete, confirm,
    context::Context,
    exit::Failure,
    time::parse_every,
    views::replica::{interval, lost_writes, terms},
    wait,
};
use std::time::Duration;
use waifud_api::{
    client::Answer,
    exit::Exit,
    replica::{Replica, ReplicateQuery},
    vm::Vm,
};
use waifud_model::name::{NodeName, VmName};

const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl replicate db-1 --to n2 --every 1m
  waifuctl replicate -l env=prod
  waifuctl replicate db-1 --off")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The node for the replica; one on another node stays until this one is complete [default: where it is, or placement chooses]
    #[arg(long, value_name = "NODE", add = complete::nodes())]
    to: Option<NodeName>,
    /// The time between two rounds, from 10s to 1d [default: as it is, or 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_every)]
    every: Option<u32>,
    /// Compare the whole replica with the disks now; waifuctl history gets the result
    #[arg(long)]
    compare: bool,
    /// Only check it, and show which node would get the replica
    #[arg(long)]
    dry_run: bool,
    /// Delete the replica instead; no safety rule gives the VM another one
    #[arg(long, conflicts_with_all = ["to", "every", "compare", "dry_run"])]
    off: bool,
    /// Leave the replica to the safety rules again; it is deleted if none asks for it
    #[arg(long, conflicts_with_all = ["to", "every", "compare", "dry_run", "off"])]
    default: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { selection, to, every, compare, dry_run, off, default } = args;
    let off = off || default;
    if let Some(last) = selection.last_of_several().filter(|_| to.is_none() && !off) {
        super::moving::refuse_node(context, last).await?;
    }
    let query = ReplicateQuery { to, every, compare, dry_run };
    let work =
        async |name: &VmName| if off { end(context, name, default).await } else { set(context, name, &query).await };
    let (mut vms, ends) = selection.each(context, work).await?;
    for vm in vms.iter_mut().filter(|_| context.wait && !dry_run && !off) {
        first_copy(context, vm).await?;
    }
    if context.out.has_format() {
        context.out.list(&vms)?;
    }
    wait::ended(&ends)
}

async fn set(context: &Context, name: &VmName, query: &ReplicateQuery) -> Result<Vec<Vm>, Failure> {
    if let Some(to) = query.to.as_ref() {
        agree_to_replace(context, name, to, query).await?;
    }
    let vm = context.value(wait::accepted(context.client.replicate_vm(name, query)).await?);
    if let Some(replica) = &vm.status.replica {
        let every = interval(replica.every);
        let verb = if query.dry_run { "would be" } else { "is" };
        context
            .progress
            .done(&format!("{name} {verb} replicated to {}", destination(replica)), &format!("every {every}"));
        if let Some(next) = &replica.next_node {
            context.hint(&format!("its replica on {} stays until {next} has a complete copy", replica.node));
        }
    }
    terms(&vm).iter().filter(|_| query.every.is_some() && !query.dry_run).for_each(|line| context.hint(line));
    if query.compare && !query.dry_run {
        context.hint(&format!("the result of the comparison will be in:  waifuctl history {name}"));
    }
    Ok(vec![vm])
}

async fn agree_to_replace(
    context: &Context,
    name: &VmName,
    to: &NodeName,
    query: &ReplicateQuery,
) -> Result<(), Failure> {
    let vm = context.value(context.client.vm(name).await?);
    let Some(Replica { node, .. }) = vm.status.replica.as_ref().filter(|old| old.node != *to) else { return Ok(()) };
    context.client.follow(&vm);
    let planned = context.client.replicate_vm(name, &ReplicateQuery { dry_run: true, ..query.clone() }).await?;
    lost_writes(&vm).iter().for_each(|warning| context.hint(warning));
    // Before feature level 5, the old replica is deleted at once.
    if context.value(planned).status.replica.is_some_and(|replica| replica.next_node.is_some()) {
        return Ok(());
    }
    context.hint(&format!("warning: {name} has no replica until {to} has a complete copy"));
    if query.dry_run {
        return Ok(());
    }
    confirm::agree(context, &format!("Delete the replica of {name} on {node}, and make one on {to}?")).await
}

/// With `default`, the safety rules decide.
async fn end(context: &Context, name: &VmName, default: bool) -> Result<Vec<Vm>, Failure> {
    let vm = context.value(context.client.vm(name).await?);
    context.client.follow(&vm);
    let by_rule = if default { super::safety_rules::asks_for_replica(context, &vm.labels).await? } else { Some(false) };
    let is_kept = by_rule == Some(true);
    if let Some(replica) = vm.status.replica.as_ref().filter(|_| !is_kept) {
        let last = vm.status.silent.as_ref().map(|_| format!(" {} is silent, so it may be the last copy.", vm.node));
        lost_writes(&vm).iter().for_each(|warning| context.hint(warning));
        if vm.status.protection.is_some() && by_rule.is_some() {
            context.hint(&format!("warning: without a replica, {name} does not fail over"));
        }
        let unless = if by_rule.is_none() { ", unless a safety rule asks for it" } else { "" };
        let question = format!("Delete the replica of {name} on {}{unless}?{}", replica.node, last.unwrap_or_default());
        confirm::agree(context, &question).await?;
    }
    let request = async {
        if default { context.client.reset_replica(name).await } else { context.client.delete_replica(name).await }
    };
    let after = context.value(wait::accepted(request).await?);
    let what = match (&vm.status.replica, &after.status.replica) {
        (_, Some(_)) => "keeps its replica",
        (Some(_), None) => "has no replica any more",
        (None, None) if is_kept => "gets a replica",
        (None, None) if by_rule.is_none() => "gets a replica if a rule asks for one",
        (None, None) => "has no replica",
    };
    context.progress.done(&format!("{name} {what}"), if default { "it follows the safety rules" } else { "" });
    Ok(vec![after])
}

fn destination(replica: &Replica) -> &NodeName {
    replica.next_node.as_ref().unwrap_or(&replica.node)
}

const fn is_incomplete(replica: &Replica) -> bool {
    replica.at.is_none() || replica.next_node.is_some()
}

/// Waits until a failover to the new replica is possible. The nodes go on trying after a failure, so that only is a hint.
async fn first_copy(context: &Context, vm: &mut Vm) -> Result<(), Failure> {
    let Some(replica) = vm.status.replica.as_ref().filter(|replica| is_incomplete(replica)) else { return Ok(()) };
    let (name, to) = (&vm.name, destination(replica));
    let clock = context.progress.phase(&format!("copying {name} to {to}; this goes on after Ctrl-C"));
    let copied = async {
        let mut last = None;
        loop {
            let Answer { value: now, freshness } = wait::read_again(context, vm).await?;
            let Some(replica) = now.status.replica.clone().filter(is_incomplete) else {
                return Ok(Answer { value: now, freshness });
            };
            let problem = replica.problem.or(now.status.silent.map(|_| format!("{} is silent", now.node)));
            if let Some(problem) = problem.filter(|problem| last.as_ref() != Some(problem)) {
                context.hint(&format!("{name} is not copied yet: {}", last.insert(problem)));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let now = wait::job(context, copied).await?;
    if now.status.replica.as_ref().is_none_or(|replica| replica.node != *to) {
        let why = format!("the copy of {name} to {to} was ended by another change");
        return Err(Failure::ended(Exit::Failed, why, format!("waifuctl history {name}")));
    }
    clock.done(&format!("{to} has a complete copy of {name}"), "");
    *vm = now;
    Ok(())
}
