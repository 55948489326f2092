//! `backup restore`: restores one VM or all that are lost, or undoes a restore.

use super::{choice::Choice, end, label};
use crate::{
    commands::reach,
    complete, confirm,
    context::Context,
    exit::Failure,
    time::clock,
    views::{address, vm::details},
    wait::{self, Goal},
};
use waifud_api::{
    backup::{Backup, BackupsQuery, RestoreQuery, Restored, UndoRestoreQuery},
    exit::Exit,
    filter::Filter,
    vm::Vm,
};
use waifud_model::{
    name::{NodeName, PoolName, VmName},
    observed::VmState,
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The backup: VM for its newest one; VM@WHEN with a day such as tuesday, a time, an age such as 2d, or an id; or an id alone
    #[arg(required_unless_present_any = ["lost", "undo"], value_name = "VM[@WHEN]", add = complete::vms())]
    backup: Option<Choice>,
    /// Restore it beside the present VM, as a copy with this name
    #[arg(long = "as", value_name = "NEW")]
    to: Option<VmName>,
    /// Restore all VMs whose node is silent, that have failed, or that the cluster does not have
    #[arg(long, conflicts_with_all = ["backup", "to"])]
    lost: bool,
    /// Bring back the VM that a restore has replaced with this one
    #[arg(long, value_name = "VM", conflicts_with_all = ["backup", "to", "lost", "node", "pool"], add = complete::vms())]
    undo: Option<VmName>,
    /// Only the lost VMs of this node
    #[arg(long, value_name = "NODE", requires = "lost", add = complete::nodes())]
    from_node: Option<NodeName>,
    /// The node to restore on [default: that of the present VM, or any]
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// The pool for all disks [default: the ones that they had]
    #[arg(long, value_name = "NAME")]
    pool: Option<PoolName>,
    /// Leave the restored VM stopped
    #[arg(long)]
    no_start: bool,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { backup, to, from_node, node, pool, no_start, dry_run, .. } = args;
    if let Some(name) = args.undo {
        return undo(context, &name, no_start, dry_run).await;
    }
    let query = RestoreQuery { name: None, over: to.is_none(), to, node, pool, stopped: no_start, dry_run: false };
    let Some(choice) = backup else { return lost(context, from_node, &query, dry_run).await };
    let all = context.value(context.client.backups(&BackupsQuery::default()).await?);
    let backup = choice.find_silently(context, &all)?;
    let plan = show_plan(context, &backup, &query).await?;
    if dry_run {
        return Ok(());
    }
    if let Some(old) = &plan.replaced {
        let name = &plan.vm.name;
        let question =
            format!("Restore over {name}? The present VM is switched off and renamed to {old}; it keeps its disks.");
        confirm::agree(context, &question).await?;
    }
    let vm = restore(context, &backup, &RestoreQuery { over: plan.replaced.is_some(), ..query }, &plan.notes).await?;
    if context.out.has_format() { context.out.one(&vm, |style| details(&vm, style)) } else { Ok(()) }
}

async fn show_plan(context: &Context, backup: &Backup, query: &RestoreQuery) -> Result<Restored, Failure> {
    let query = RestoreQuery { dry_run: true, ..query.clone() };
    let plan = tokio::select! {
        answer = context.client.restore_backup(backup.id, &query) => context.value(answer?),
        () = wait::given_up(context) => {
            let what = "stopped waiting for the plan; the restore has not begun";
            return Err(Failure::ended(Exit::TimedOut, what, "waifuctl doctor shows whether the target answers"));
        }
    };
    let Vm { name, node, .. } = &plan.vm;
    let over = plan.replaced.as_ref().map(|old| format!("; the present one becomes {old}")).unwrap_or_default();
    context.hint(&format!("{name} on {node}, from backup {} of {}{over}", backup.short_id(), clock(backup.created_at)));
    plan.notes.iter().for_each(|note| context.hint(&format!("  {note}")));
    if plan.replaced.is_some() && can_fail_over(context, name, backup).await == Some(true) {
        context.hint(&format!("  its node is silent; this probably loses less:  waifuctl failover {name}"));
    }
    Ok(plan)
}

/// Whether a failover would give newer data than the backup. None if that is not known: a restore must not depend on it.
async fn can_fail_over(context: &Context, name: &VmName, backup: &Backup) -> Option<bool> {
    let vm = context.client.vm(name).await.ok()?.value;
    let owner = context.client.node(&vm.node).await.ok()?.value;
    let is_newer = vm.status.replica.as_ref().is_some_and(|replica| replica.at.is_none_or(|at| at > backup.created_at));
    Some(vm.status.silent.is_some() && (is_newer || vm.hardware.is_all_shared(&owner)))
}

/// `shown` are the notes that the user has seen.
async fn restore(context: &Context, backup: &Backup, query: &RestoreQuery, shown: &[String]) -> Result<Vm, Failure> {
    let name = query.to.as_ref().or(backup.vm.as_ref()).map(ToString::to_string).unwrap_or_default();
    let phase = context.progress.transfer(&format!("restoring {name}"));
    let object = format!("backup/{}", backup.short_id());
    let Restored { mut vm, replaced, notes } =
        wait::with_progress(context, &phase, &object, context.client.restore_backup(backup.id, query)).await?;
    notes.iter().filter(|note| !shown.contains(note)).for_each(|note| context.hint(&format!("{name}: {note}")));
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    }
    phase.done(&format!("{} is restored", vm.name), &format!("{} on {}", address::of(&vm), vm.node));
    reach::explain(context, &vm).await;
    if let Some(old) = replaced {
        if context.client.vm(&old).await.is_ok_and(|old| old.value.passive) {
            context.hint(&format!("to go back: waifuctl backup restore --undo {}", vm.name));
        }
        context.hint(&format!("when you no longer need the previous disks: waifuctl delete {old}"));
    }
    Ok(vm)
}

async fn undo(context: &Context, name: &VmName, stopped: bool, dry_run: bool) -> Result<(), Failure> {
    // By its id, so that the answer to the question cannot hit another VM, and a repeated request undoes no further restore.
    let restored = context.value(context.client.vm(name).await?).id.into();
    let ask = async |dry_run| context.client.undo_restore(&restored, UndoRestoreQuery { stopped, dry_run }).await;
    let plan = context.value(ask(true).await?);
    plan.notes.iter().for_each(|note| context.hint(note));
    if dry_run {
        return Ok(());
    }
    confirm::agree(context, &format!("Undo the restore? The present {name} is switched off; it keeps its disks."))
        .await?;
    let phase = context.progress.phase(&format!("undoing the restore of {name}"));
    let Restored { mut vm, replaced, .. } = context.value(ask(false).await?);
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    }
    phase.done(&format!("{} is back", vm.name), &format!("{} on {}", address::of(&vm), vm.node));
    if let Some(undone) = replaced {
        context.hint(&format!("when you no longer need the restored disks: waifuctl delete {undone}"));
    }
    if context.out.has_format() { context.out.one(&vm, |style| details(&vm, style)) } else { Ok(()) }
}

async fn lost(context: &Context, from: Option<NodeName>, query: &RestoreQuery, dry_run: bool) -> Result<(), Failure> {
    let find = async || {
        let mut all = context.value(context.client.backup_status().await?);
        all.retain(|status| status.lost.is_some() && (from.is_none() || status.node == from));
        Ok::<_, Failure>(all)
    };
    let mut chosen: Vec<Backup> = Vec::new();
    let all = find().await?;
    for status in all.iter().cloned() {
        let (Some(name), Some(why)) = (status.vm, status.lost) else { continue };
        let has = status.newest.as_ref().map_or_else(
            || "it has no backup".to_owned(),
            |backup| {
                let origin = if backup.foreign { ", and another cluster made it" } else { "" };
                format!("its backup is of {}{origin}", clock(backup.created_at))
            },
        );
        context.hint(&format!("{name}: {why}; {has}"));
        status.passed_over.iter().for_each(|warning| context.hint(&format!("  warning: {warning}")));
        chosen.extend(status.newest);
    }
    let (mut can_fail_over, nodes) = (false, context.value(context.client.nodes().await?));
    for Vm { name, node, status, hardware, .. } in context.value(context.client.vms(&Filter::default()).await?) {
        if from.as_ref().is_some_and(|from| *from != node) || all.iter().any(|lost| lost.vm.as_ref() == Some(&name)) {
            continue;
        }
        if status.silent.is_none() {
            if matches!(status.state, VmState::Pending | VmState::Fetching | VmState::Preparing | VmState::Unknown) {
                context.hint(&format!(
                    "{name} is left out, because it is still {}. If it fails, repeat this command",
                    status.state
                ));
            }
        } else if status.replica.is_some_and(|replica| replica.at.is_some())
            || nodes.iter().any(|owner| owner.name == node && hardware.is_all_shared(owner))
        {
            can_fail_over = true;
            context.hint(&format!("{name} is left out, because a failover loses less:  waifuctl failover {name}; if that is refused, name it here"));
        }
    }
    if chosen.is_empty() && !can_fail_over {
        context.hint("no lost VM has a backup");
    }
    let mut ends = Vec::new();
    let mut plans = Vec::new();
    let mut refused = Vec::new();
    for backup in &chosen {
        match show_plan(context, backup, query).await {
            Ok(plan) => plans.push((backup, plan)),
            Err(failure) => {
                context.hint(&format!("{} cannot be restored:", label(backup)));
                ends.push(end(context, Err(failure), chosen.len())?);
                refused.push(label(backup));
            }
        }
    }
    if dry_run || plans.is_empty() {
        ends.extend(plans.iter().map(|_| Exit::Done));
        return wait::ended(&ends);
    }
    let question =
        "Restore these VMs? Those that the cluster still has are switched off and renamed; they keep their disks.";
    confirm::agree(context, question).await?;
    for (backup, plan) in plans {
        // An earlier restore may have taken hours, in which the node has returned.
        if let Some(name) = &backup.vm
            && !find().await?.iter().any(|status| status.vm == backup.vm)
        {
            context.hint(&format!("{name} is back, and is left as it is"));
            continue;
        }
        ends.push(end(context, restore(context, backup, query, &plan.notes).await.map(drop), chosen.len())?);
    }
    if !refused.is_empty() {
        context.hint(&format!("not restored: {}; remove the cause, and run this command again", refused.join(", ")));
    }
    wait::ended(&ends)
}
