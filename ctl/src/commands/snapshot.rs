//! `snapshot`: takes, lists, restores, deletes and schedules snapshots.

use super::retention::{Dropped, agree_on, describe_change, expire_now, set_rule, tell_next_run};
use super::selection::{Selection, VmWord, labels};
use crate::{
    complete, confirm,
    context::Context,
    exit::Failure,
    output::Row as _,
    views::snapshot::SnapshotRow,
    wait::{self, Goal},
};
use waifud_api::{snapshot::Schedule, vm::Vm};
use waifud_model::{
    change::check_text,
    labels::Label,
    name::{SnapshotName, VmName},
    storage::{Interval, Keep, Terms, Times},
};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Take a snapshot of all disks of a VM
    #[command(before_help = "Examples:
  waifuctl snapshot create web-1
  waifuctl snapshot create web-1 before-upgrade
  waifuctl snapshot create '*' release-4 -l app=shop")]
    Create {
        /// The VM; * stands for any characters: 'web-*'
        #[arg(required_unless_present = "label", add = complete::vms())]
        vm: Option<VmWord>,
        /// Name for the snapshot [default: snap-DATE-TIME]
        name: Option<SnapshotName>,
        /// Only VMs with this label; without a VM, all of them
        #[arg(short, long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
        /// Change nothing if the VM has a snapshot with this name
        #[arg(long, requires = "name")]
        if_not_exists: bool,
        /// What to remember about it
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Change the note of a snapshot
    #[command(before_help = "Examples:
  waifuctl snapshot note web-1 before-upgrade 'still with PHP 8.2'")]
    Note {
        /// The VM
        #[arg(add = complete::vms())]
        vm: VmName,
        /// The snapshot
        name: SnapshotName,
        /// The note; an empty one removes it
        text: String,
    },
    /// List the snapshots of VMs, oldest first
    #[command(before_help = "Examples:
  waifuctl snapshot list
  waifuctl snapshot list web-1")]
    List {
        /// VMs; * stands for any characters: 'web-*' [default: all]
        #[arg(value_name = "NAME", add = complete::vms())]
        names: Vec<VmWord>,
        /// Only VMs with this label
        #[arg(short, long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
        /// Succeed if there is no such VM
        #[arg(long)]
        if_exists: bool,
    },
    /// Restart a VM from a snapshot; all snapshots stay
    #[command(before_help = "Examples:
  waifuctl snapshot restore web-1 before-upgrade
  waifuctl snapshot restore web-1@before-upgrade")]
    Restore {
        /// The VM
        #[arg(add = complete::vms())]
        vm: VmName,
        /// The snapshot
        name: SnapshotName,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete snapshots
    #[command(before_help = "Examples:
  waifuctl snapshot delete web-1 before-upgrade")]
    Delete(Delete),
    /// Keep a scheduled or before- snapshot from expiring
    #[command(before_help = "Examples:
  waifuctl snapshot keep web-1 auto-20260301-000000")]
    Keep {
        /// The VM
        #[arg(add = complete::vms())]
        vm: VmName,
        /// The snapshot
        name: SnapshotName,
    },
    /// Take snapshots regularly; without options, list the schedules
    ///
    /// A VM, or a set of labels, has one schedule. If it exists, what you do not name stays as it is.
    #[command(before_help = "Examples:
  waifuctl snapshot schedule web-1 --at 03:00 --keep 7d,4w
  waifuctl snapshot schedule -l env=prod --every 1h --keep 6h,7d
  waifuctl snapshot schedule web-1 --keep 7d,6w
  waifuctl snapshot schedule web-1 --off
  waifuctl snapshot schedule")]
    Schedule(ScheduleArgs),
}

/// The arguments of `snapshot delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// The VM
    #[arg(add = complete::vms())]
    vm: VmName,
    /// The snapshots
    #[arg(required = true, value_name = "NAME")]
    names: Vec<SnapshotName>,
    /// Succeed if there is no such snapshot
    #[arg(long)]
    if_exists: bool,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
}

/// The arguments of `snapshot schedule`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("when").multiple(true))]
pub(crate) struct ScheduleArgs {
    /// The VM
    #[arg(group = "target", add = complete::vms())]
    vm: Option<VmName>,
    /// All VMs with this label, also later ones. If given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE", group = "target")]
    label: Vec<Label>,
    /// How often: 1h, 6h, 1d, 1w [default with --at: on each of its days]
    #[arg(long, value_name = "TIME", group = "when", requires = "target")]
    every: Option<Interval>,
    /// The time of day in the cluster's zone, perhaps with days: 03:00, "sat 22:30", "mon-fri 18:00"
    #[arg(long, value_name = "[DAYS] HH:MM", group = "when", requires = "target")]
    at: Option<Times>,
    /// Run at no set time of day any more
    #[arg(long, group = "when", requires = "target", conflicts_with = "at")]
    no_at: bool,
    /// Keep the newest snapshot of each of so many hours, days, weeks and months: 6h,3d,3w,3mo
    #[arg(long, value_name = "RULE", requires = "target")]
    keep: Option<Keep>,
    /// End the schedule; its snapshots stay, unless another schedule covers the VM
    #[arg(long, requires = "target", conflicts_with_all = ["when", "keep"])]
    off: bool,
    /// Let a smaller rule delete snapshots now, instead of after seven days
    #[arg(long, requires = "target")]
    now: bool,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { vm, name, label, if_not_exists, note } => {
            let note = note.unwrap_or_default();
            check_text("--note", &note).map_err(|reject| Failure::Usage(reject.to_string()))?;
            let selection = Selection::new(Vec::from_iter(vm), label, false);
            let (rows, ends) = selection
                .each(context, async |vm| create(context, vm, name.as_ref(), &note, if_not_exists).await)
                .await?;
            if context.out.is_for_programs() {
                context.out.list(&rows)?;
            }
            wait::ended(&ends)
        }
        Command::List { names, label, if_exists } => {
            let selection = match names.is_empty() && label.is_empty() {
                true => Selection::new(vec![VmWord::Pattern("*".to_owned())], label, true),
                false => Selection::new(names, label, if_exists),
            };
            let (rows, ends) = selection.each(context, async |vm| list(context, vm).await).await?;
            context.out.list(&rows)?;
            wait::ended(&ends)
        }
        Command::Restore { vm, name, dry_run } => restore(context, &vm, &name, dry_run).await,
        Command::Delete(args) => delete(context, args).await,
        Command::Note { vm, name, text } => {
            wait::job(context, context.client.note_snapshot(&vm, &name, &text)).await?;
            context.progress.done(&format!("{vm}@{name} has {} note", if text.is_empty() { "no" } else { "the" }), "");
            Ok(())
        }
        Command::Keep { vm, name } => {
            wait::job(context, context.client.keep_snapshot(&vm, &name)).await?;
            context.progress.done(&format!("{vm}@{name} is kept"), "until you delete it");
            Ok(())
        }
        Command::Schedule(args) => schedule(context, args).await,
    }
}

async fn list(context: &Context, vm: &VmName) -> Result<Vec<SnapshotRow>, Failure> {
    let all = context.value(context.client.snapshots(vm).await?);
    Ok(all.into_iter().map(|snapshot| SnapshotRow { vm: vm.clone(), snapshot }).collect())
}

async fn create(
    context: &Context,
    vm: &VmName,
    name: Option<&SnapshotName>,
    note: &str,
    if_not_exists: bool,
) -> Result<Vec<SnapshotRow>, Failure> {
    if if_not_exists
        && let Some(row) = list(context, vm).await?.into_iter().find(|row| Some(&row.snapshot.name) == name)
    {
        context.hint(&format!("{vm} has the snapshot {} already", row.name()));
        return Ok(vec![row]);
    }
    let clock = context.progress.phase(&format!("taking a snapshot of {vm}"));
    let mut snapshot = wait::job(context, context.client.create_snapshot(vm, name)).await?;
    let detail = match (snapshot.live, snapshot.frozen) {
        (false, _) => "the guest was off",
        (true, true) => "file systems were frozen",
        (true, false) => "not frozen by a guest agent, so like a power cut",
    };
    clock.done(&format!("{vm}@{} is taken", snapshot.name), detail);
    super::left_out::warn(context, vm).await;
    if !note.is_empty() {
        snapshot = wait::job(context, context.client.note_snapshot(vm, &snapshot.name, note)).await?;
    }
    Ok(vec![SnapshotRow { vm: vm.clone(), snapshot }])
}

async fn restore(context: &Context, vm: &VmName, name: &SnapshotName, dry_run: bool) -> Result<(), Failure> {
    let before = context.value(context.client.vm(vm).await?);
    let vm = &before.name;
    let after = context.value(context.client.restore_snapshot(vm, name, true).await?);
    for disk in before.hardware.disks.keys().filter(|disk| !after.hardware.disks.contains_key(*disk)) {
        context.hint(&format!(
            "the snapshot has no disk {disk}, so a restore detaches it: waifuctl disk list --unclaimed"
        ));
    }
    let kept = "its present state is kept as a snapshot for seven days";
    if dry_run {
        context.hint(&format!("would restore {vm} to {name}; {kept}"));
        return context.out.list(&[after]);
    }
    confirm::agree(context, &format!("Restore {vm} to {name}? A running guest is restarted, and {kept}.")).await?;
    let restored = context.value(wait::accepted(context.client.restore_snapshot(vm, name, false)).await?);
    if !context.wait {
        context.hint(&Goal::Settled.follow(vm));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("restoring {vm}"));
    wait::until(context, restored, Goal::Settled, |_| ()).await?;
    clock.done(&format!("{vm} is restored"), name.as_str());
    Ok(())
}

async fn delete(context: &Context, Delete { vm, names, if_exists, dry_run }: Delete) -> Result<(), Failure> {
    let vm = match context.client.vm(&vm).await {
        Err(error) if wait::is_missing(&error) => vm,
        found => found?.value.name,
    };
    let mut rows = Vec::new();
    for name in &names {
        match context.client.delete_snapshot(&vm, name, true).await {
            Err(error) if if_exists && wait::is_missing(&error) => {
                context.hint(&format!("there is no snapshot {vm}@{name}"))
            }
            found => rows.push(SnapshotRow { vm: vm.clone(), snapshot: context.value(found?) }),
        }
    }
    if rows.is_empty() {
        return Ok(());
    }
    let named = rows.iter().map(|row| format!("{vm}@{}", row.name())).collect::<Vec<_>>().join(", ");
    if dry_run {
        context.hint(&format!("would delete {named}"));
        return context.out.list(&rows);
    }
    confirm::agree(context, &format!("Delete {named}? This cannot be undone.")).await?;
    for name in rows.iter().map(|row| &row.snapshot.name) {
        let clock = context.progress.phase(&format!("deleting {vm}@{name}"));
        wait::job(context, context.client.delete_snapshot(&vm, name, false)).await?;
        clock.done(&format!("{vm}@{name} is deleted"), "");
    }
    Ok(())
}

async fn schedule(
    context: &Context,
    ScheduleArgs { vm, label, every, at, no_at, keep, off, now }: ScheduleArgs,
) -> Result<(), Failure> {
    let wanted = Schedule { vm, labels: labels(label)?, every, keep, at, next_at: None };
    if !wanted.terms().is_empty() || no_at {
        let is_its_own = |one: &Schedule| one.vm.is_some() == wanted.vm.is_some() && one.labels == wanted.labels;
        let old = schedules_of(context, &wanted).await?.into_iter().find(is_its_own).map(|old| old.terms());
        let dropped = Dropped { at: no_at, verify_at: false };
        let new = agree_on(context, &wanted.name(), old, wanted.terms(), dropped).await?;
        let Terms { every, keep, at, .. } = new;
        let whole = Schedule { every, keep, at, ..wanted.clone() };
        let set = set_rule(context, context.client.replace_schedule(&whole), now).await?;
        context.progress.done(&format!("{} has a schedule", wanted.name()), &describe_change(old, new));
        if at.is_some() {
            let listed = schedules_of(context, &set).await?.into_iter().find(|one| one.name() == set.name());
            tell_next_run(context, at, listed.and_then(|listed| listed.next_at)).await?;
        }
    } else if off {
        set_rule(context, context.client.set_schedule(&wanted), now).await?;
        let others = schedules_of(context, &wanted).await?;
        let fate = if others.is_empty() { "its snapshots stay" } else { "" };
        context.progress.done(&format!("{} has no schedule of its own", wanted.name()), fate);
        others.iter().for_each(|other| context.hint(&format!("the schedule for {} still applies", other.name())));
    } else if !now {
        return context.out.list(&schedules_of(context, &wanted).await?);
    }
    if now { expire_now(context, context.client.expire_snapshots_now(&wanted), "snapshots").await } else { Ok(()) }
}

async fn schedules_of(context: &Context, wanted: &Schedule) -> Result<Vec<Schedule>, Failure> {
    let mut all = context.value(context.client.schedules().await?);
    match &wanted.vm {
        Some(name) => {
            let Vm { name, labels, .. } = context.value(context.client.vm(name).await?);
            all.retain(|schedule| schedule.vm.as_ref().map_or(labels.contains_all(&schedule.labels), |vm| *vm == name));
        }
        None => all.retain(|schedule| schedule.labels.contains_all(&wanted.labels)),
    }
    Ok(all)
}
