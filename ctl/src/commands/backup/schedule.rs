//! `backup schedule`: lists, sets and ends the schedules of backups.

use super::super::selection::labels;
use crate::{complete, context::Context, exit::Failure, output::Row as _, wait};
use waifud_api::backup::BackupSchedule;
use waifud_model::{
    labels::Label,
    name::{TargetName, VmName},
    storage::{Interval, Keep},
};

/// See the module.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("rule").args(["every", "off"]))]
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
    /// End the schedule; its backups stay
    #[arg(long, requires = "covered", conflicts_with = "keep")]
    off: bool,
}

pub(super) async fn run(
    context: &Context,
    Args { vm, label, all, cluster, target, every, keep, off }: Args,
) -> Result<(), Failure> {
    if every.is_none() && !off {
        return context.out.list(&context.value(context.client.backup_schedules().await?));
    }
    let labels = (all || !label.is_empty()).then(|| labels(label)).transpose()?;
    let wanted = BackupSchedule { vm, labels, cluster, target, every, keep };
    let set = context.value(wait::accepted(context.client.set_backup_schedule(&wanted)).await?);
    let target = set.target.as_ref().map(ToString::to_string).unwrap_or_default();
    match every.zip(keep) {
        Some((every, keep)) => {
            context
                .progress
                .done(&format!("{}: backups to {target}", set.name()), &format!("every {every}, keep {keep}"));
        }
        None => {
            context.progress.done(&format!("{}: the schedule for {target} has ended", set.name()), "its backups stay")
        }
    }
    let schedules = context.value(context.client.backup_schedules().await?);
    if let Some(vm) = wanted.vm.filter(|_| off) {
        let has = context.value(context.client.vm(&vm).await?).labels;
        for other in
            schedules.iter().filter(|other| other.labels.as_ref().is_some_and(|labels| has.contains_all(labels)))
        {
            context.hint(&format!("the schedule for {} still applies", other.name()));
        }
    } else if !off && !schedules.iter().any(|schedule| schedule.cluster) {
        context.hint("back up the cluster's state too: waifuctl backup schedule --cluster --every 1d --keep 7d,4w");
    }
    Ok(())
}
