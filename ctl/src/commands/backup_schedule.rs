//! `backup schedule`: lists, sets and ends the schedules of backups.

use super::{
    retention::{Dropped, agree_on, describe_change, expire_now, set_rule, tell_next_run},
    selection::labels,
};
use crate::{complete, confirm, context::Context, exit::Failure, output::Row as _};
use waifud_api::{backup::BackupSchedule, vm::Vm};
use waifud_model::{
    backup::{BootTimes, Safeguards},
    labels::Label,
    name::{TargetName, VmName},
    storage::{Interval, Keep, Terms, Times},
};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("rule").args(["every", "at", "no_at", "verify_at", "no_verify_at", "boot_test", "no_boot_test", "copy_to", "no_copy_to", "keep", "off", "now"]).multiple(true))]
#[command(group = clap::ArgGroup::new("when").multiple(true))]
pub(crate) struct Args {
    /// The VM
    #[arg(group = "covered", requires = "rule", add = complete::vms())]
    vm: Option<VmName>,
    /// All VMs with this label, also later ones. If given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE", group = "covered", requires = "rule")]
    label: Vec<Label>,
    /// All VMs, also later ones
    #[arg(long, group = "covered", requires = "rule")]
    all: bool,
    /// The cluster's state
    #[arg(long, group = "covered", requires = "rule")]
    cluster: bool,
    /// The target, if there are several
    #[arg(long, value_name = "NAME", requires = "covered")]
    target: Option<TargetName>,
    /// How often: 1h, 6h, 1d, 1w [default with --at: on each of its days]
    #[arg(long, value_name = "TIME", group = "when", requires = "covered")]
    every: Option<Interval>,
    /// The time of day in the cluster's zone, perhaps with days: 03:00, "sat 22:30", "mon-fri 18:00"
    #[arg(long, value_name = "[DAYS] HH:MM", group = "when", requires = "covered")]
    at: Option<Times>,
    /// Run at no set time of day any more
    #[arg(long, group = "when", requires = "covered", conflicts_with = "at")]
    no_at: bool,
    /// When to verify the newest backup: "sun 05:00" [default: a week after the last time]
    #[arg(long, value_name = "[DAYS] HH:MM", group = "when", requires = "covered")]
    verify_at: Option<Times>,
    /// Verify a week after the last time again
    #[arg(long, group = "when", requires = "covered", conflicts_with = "verify_at")]
    no_verify_at: bool,
    #[command(flatten)]
    guards: Guards,
    /// Keep the newest backup of each of so many hours, days, weeks and months: 24h,7d,4w,6mo
    #[arg(long, value_name = "RULE", requires = "covered")]
    keep: Option<Keep>,
    /// End the schedule; its backups stay, unless another schedule covers the VM
    #[arg(long, requires = "covered", conflicts_with_all = ["when", "keep"])]
    off: bool,
    /// Let a smaller rule delete backups now, instead of after seven days
    #[arg(long, requires = "covered")]
    now: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Guards {
    /// When to boot the newest backup of each VM for a test: sun, "sat 22:30" [default time: 05:00]
    #[arg(long, value_name = "[DAYS] [HH:MM]", group = "when", requires = "covered", conflicts_with = "cluster")]
    boot_test: Option<BootTimes>,
    /// End the boot tests
    #[arg(long, group = "when", requires = "covered", conflicts_with = "boot_test")]
    no_boot_test: bool,
    /// Copy the scheduled backups into this second target, where they expire by the same rule
    #[arg(long, value_name = "TARGET", group = "when", requires = "covered")]
    copy_to: Option<TargetName>,
    /// Make no more copies; those that exist stay
    #[arg(long, group = "when", requires = "covered", conflicts_with = "copy_to")]
    no_copy_to: bool,
}

impl Guards {
    pub(super) fn of(Safeguards { boot_test, copy_to }: Safeguards) -> Self {
        Self { boot_test, no_boot_test: false, copy_to, no_copy_to: false }
    }

    /// What these options make of the old ones.
    fn over(&self, old: &Safeguards) -> Safeguards {
        let Safeguards { boot_test, copy_to } =
            Safeguards { boot_test: self.boot_test, copy_to: self.copy_to.clone() }.over(old);
        Safeguards {
            boot_test: boot_test.filter(|_| !self.no_boot_test),
            copy_to: copy_to.filter(|_| !self.no_copy_to),
        }
    }

    const fn is_empty(&self) -> bool {
        self.boot_test.is_none() && self.copy_to.is_none() && !self.no_boot_test && !self.no_copy_to
    }
}

pub(super) async fn run(
    context: &Context,
    Args { vm, label, all, cluster, target, every, at, no_at, verify_at, no_verify_at, guards, keep, off, now }: Args,
) -> Result<(), Failure> {
    let is_change = !Terms { every, keep, at, verify_at }.is_empty() || no_at || no_verify_at || !guards.is_empty();
    if !is_change && !off && !now {
        return context.out.list(&context.value(context.client.backup_schedules().await?));
    }
    let labels = (all || !label.is_empty()).then(|| labels(label)).transpose()?;
    let mut wanted = BackupSchedule { vm, labels, cluster, target, every, keep, at, verify_at, ..Default::default() };
    if is_change {
        wanted.copy_to = guards.copy_to.clone();
        wanted = in_full(context, &wanted).await?;
        change(context, &wanted, Dropped { at: no_at, verify_at: no_verify_at }, &guards, now).await?;
    } else if off {
        let ending = [in_full(context, &wanted).await?];
        agree_to_end(context, &ending).await?;
        end(context, &ending[0], now).await?;
    }
    if now { expire_now(context, context.client.expire_backups_now(&wanted), "backups").await } else { Ok(()) }
}

/// With the name of its VM and its target, as the list has them.
pub(super) async fn in_full(context: &Context, wanted: &BackupSchedule) -> Result<BackupSchedule, Failure> {
    let mut wanted = wanted.clone();
    if let Some(vm) = &mut wanted.vm {
        // It may be an id.
        *vm = context.client.vm(vm).await?.value.name;
    }
    if wanted.target.is_none() {
        let mut all = context.client.backup_targets().await?.value;
        all.retain(|target| Some(&target.name) != wanted.copy_to.as_ref());
        if let [only] = all.as_slice() {
            wanted.target = Some(only.name.clone());
        } else {
            let mut all = context.client.backup_schedules().await?.value;
            all.retain(|one| is_same(one, &BackupSchedule { target: one.target.clone(), ..wanted.clone() }));
            wanted.target = all.pop().filter(|_| all.is_empty()).and_then(|only| only.target);
        }
    }
    Ok(wanted)
}

pub(super) fn is_same(one: &BackupSchedule, other: &BackupSchedule) -> bool {
    (&one.vm, &one.labels, &one.target) == (&other.vm, &other.labels, &other.target)
}

fn covers(schedule: &BackupSchedule, vm: &Vm) -> bool {
    schedule.vm.as_ref() == Some(&vm.name)
        || schedule.labels.as_ref().is_some_and(|labels| vm.labels.contains_all(labels))
}

pub(super) async fn change(
    context: &Context,
    wanted: &BackupSchedule,
    dropped: Dropped,
    guards: &Guards,
    now: bool,
) -> Result<(), Failure> {
    let Some(target) = &wanted.target else {
        // The cluster refuses it, and names its targets.
        return set_rule(context, context.client.set_backup_schedule(wanted), now).await.map(drop);
    };
    let is_its_own = |one: &&BackupSchedule| is_same(one, wanted);
    let listed = context.client.backup_schedules().await?.value;
    let (old, old_guards) = listed.iter().find(is_its_own).map(|old| (old.terms(), old.safeguards())).unzip();
    let guards = guards.over(&old_guards.unwrap_or_default());
    let new = agree_on(context, &format!("{} to {target}", wanted.name()), old, wanted.terms(), dropped).await?;
    let Terms { every, keep, at, verify_at } = new;
    let Safeguards { boot_test, copy_to } = guards.clone();
    let whole = BackupSchedule { every, keep, at, verify_at, boot_test, copy_to, ..wanted.clone() };
    set_rule(context, context.client.replace_backup_schedule(&whole), now).await?;
    context.progress.done(&format!("{}: backups to {target}{guards}", wanted.name()), &describe_change(old, new));
    let all = context.value(context.client.backup_schedules().await?);
    tell_next_run(context, at, all.iter().find(is_its_own).and_then(|listed| listed.next_at)).await?;
    if !all.iter().any(|schedule| schedule.cluster) {
        let when = at.map_or_else(|| "--every 1d".to_owned(), |at| format!("--at '{at}'"));
        let command = format!("waifuctl backup schedule --cluster {when} --keep 7d,4w --target {target}");
        context.hint(&format!("back up the cluster's state too: {command}"));
    }
    Ok(())
}

/// Asks if something has no schedule into any target without this one.
pub(super) async fn agree_to_end(context: &Context, wanted: &[BackupSchedule]) -> Result<(), Failure> {
    let all = context.client.backup_schedules().await?.value;
    let (ending, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| wanted.iter().any(|it| is_same(one, it)));
    // They all cover the same VMs.
    let Some(own) = ending.first() else { return Ok(()) };
    let mut vms = context.client.vms(&Default::default()).await?.value;
    vms.retain(|vm| covers(own, vm) && !others.iter().any(|other| covers(other, vm)));
    let whose = match vms.as_slice() {
        [] if own.cluster && !others.iter().any(|other| other.cluster) => "the cluster's state".to_owned(),
        [] => return Ok(()),
        [vm] => vm.name.to_string(),
        [vm, more @ ..] => format!("{} and {} more", vm.name, more.len()),
    };
    confirm::agree(context, &format!("This is the last schedule that backs up {whose}. End it?")).await
}

pub(super) async fn end(context: &Context, wanted: &BackupSchedule, now: bool) -> Result<(), Failure> {
    let is_known = context.client.backup_schedules().await?.value.iter().any(|one| is_same(one, wanted));
    let set = set_rule(context, context.client.set_backup_schedule(wanted), now).await?;
    let target = set.target.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut others = context.value(context.client.backup_schedules().await?);
    others.retain(|other| other.target == set.target && !other.cluster && !set.cluster);
    if let Some(vm) = &set.vm {
        let has = context.value(context.client.vm(vm).await?).labels;
        others.retain(|other| other.labels.as_ref().is_some_and(|labels| has.contains_all(labels)));
    }
    let fate = if others.is_empty() { "its backups stay" } else { "" };
    if is_known {
        context.progress.done(&format!("{}: the schedule for {target} has ended", set.name()), fate);
    } else {
        context.hint(&format!(
            "{}: there is no such schedule for {target}; waifuctl backup schedule lists all",
            set.name()
        ));
    }
    for other in others.iter().filter(|_| set.vm.is_some()) {
        context.hint(&format!("the schedule for {} still applies", other.name()));
    }
    Ok(())
}
