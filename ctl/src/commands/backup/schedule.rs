//! `backup schedule`: lists, sets and ends the schedules of backups.

use super::super::{
    retention::{expire_now, set_rule},
    selection::labels,
};
use crate::{complete, context::Context, exit::Failure, output::Row as _};
use waifud_api::backup::BackupSchedule;
use waifud_model::{
    labels::Label,
    name::{TargetName, VmName},
    storage::{Interval, Keep},
};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("rule").args(["every", "off", "now"]).multiple(true))]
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
    /// How often: 1h, 6h, 1d, 1w
    #[arg(long, value_name = "TIME", requires_all = ["keep", "covered"])]
    every: Option<Interval>,
    /// Keep the newest backup of each of so many hours, days, weeks and months: 24h,7d,4w,6mo
    #[arg(long, value_name = "RULE", requires = "every")]
    keep: Option<Keep>,
    /// End the schedule; its backups stay, unless another schedule covers the VM
    #[arg(long, requires = "covered", conflicts_with_all = ["every", "keep"])]
    off: bool,
    /// Let a smaller rule delete backups now, instead of after seven days
    #[arg(long, requires = "covered")]
    now: bool,
}

pub(super) async fn run(
    context: &Context,
    Args { vm, label, all, cluster, target, every, keep, off, now }: Args,
) -> Result<(), Failure> {
    if every.is_none() && !off && !now {
        return context.out.list(&context.value(context.client.backup_schedules().await?));
    }
    let labels = (all || !label.is_empty()).then(|| labels(label)).transpose()?;
    let wanted = BackupSchedule { vm, labels, cluster, target, every, keep };
    if every.is_some() || off {
        set(context, &wanted, now).await?;
    }
    if now { expire_now(context, context.client.expire_backups_now(&wanted), "backups").await } else { Ok(()) }
}

async fn set(context: &Context, wanted: &BackupSchedule, now: bool) -> Result<(), Failure> {
    let set = set_rule(context, context.client.set_backup_schedule(wanted), now).await?;
    let target = set.target.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut others = context.value(context.client.backup_schedules().await?);
    if let Some((every, keep)) = set.every.zip(set.keep) {
        context.progress.done(&format!("{}: backups to {target}", set.name()), &format!("every {every}, keep {keep}"));
        if !others.iter().any(|schedule| schedule.cluster) {
            context.hint("back up the cluster's state too: waifuctl backup schedule --cluster --every 1d --keep 7d,4w");
        }
        return Ok(());
    }
    others.retain(|other| other.target == set.target && !other.cluster && !set.cluster);
    if let Some(vm) = &set.vm {
        let has = context.value(context.client.vm(vm).await?).labels;
        others.retain(|other| other.labels.as_ref().is_some_and(|labels| has.contains_all(labels)));
    }
    let fate = if others.is_empty() { "its backups stay" } else { "" };
    context.progress.done(&format!("{}: the schedule for {target} has ended", set.name()), fate);
    for other in others.iter().filter(|_| set.vm.is_some()) {
        context.hint(&format!("the schedule for {} still applies", other.name()));
    }
    Ok(())
}
