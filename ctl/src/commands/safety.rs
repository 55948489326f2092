//! `safety`: shows how safe each VM is, and sets the rules that keep it so.

use super::{
    backup_schedule::{self as schedule, Guards},
    objects::{fields, send},
    safety_rules::rules,
    selection::labels,
};
use crate::{
    confirm,
    context::Context,
    exit::Failure,
    output::Row as _,
    time::parse_every,
    views::safety::{covered, rule_terms},
};
use serde_json::json;
use std::collections::BTreeSet;
use waifud_api::{
    backup::BackupSchedule,
    filter::{Filter, FilterError},
    object::{BackupScheduleSpec, Kind, ObjectAction, ObjectBatch, ObjectQuery, ObjectSpec, SafetyRuleSpec},
    safety::VmSafety,
};
use waifud_model::{
    backup::BootTimes,
    failover::FailoverPolicy,
    labels::{Label, Labels},
    lease::MaxLoss,
    name::TargetName,
    storage::{Keep, Times},
    time::with_unit,
};

const KIND: &str = SafetyRuleSpec::INFO.kind;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(before_help = "Examples:
  waifuctl safety
  waifuctl safety safety=short
  waifuctl safety set --all --replica 1m --failover automatic --backup-at 03:00 --keep 7d,4w")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Only VMs that match (see waifuctl help filters)
    filter: Vec<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Give VMs a replica, automatic failover and backups, also later ones
    ///
    /// What the command does not name stays as it is. Among rules, the shorter interval and loss win, and retentions add up.
    /// What you have set for one VM wins over rules.
    #[command(before_help = "Examples:
  waifuctl safety set --all --replica 1m --failover automatic --backup-at 03:00 --keep 7d,4w
  waifuctl safety set -l env=prod --replica 10s --max-loss 1m
  waifuctl safety set --all --replica 5m --dry-run")]
    Set(SetArgs),
    /// End a rule and the backup schedules for the same labels, or only the named parts
    ///
    /// Replicas that no rule asks for any more are deleted after a day. Backups stay.
    #[command(before_help = "Examples:
  waifuctl safety unset -l env=prod
  waifuctl safety unset --all --failover")]
    Unset(UnsetArgs),
    /// List the rules
    #[command(before_help = "Examples:
  waifuctl safety rules")]
    Rules,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Covered {
    /// The VMs with this label. If given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// All VMs
    #[arg(long)]
    all: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("terms").required(true).multiple(true))]
struct SetArgs {
    #[command(flatten)]
    covered: Covered,
    /// Keep a replica on another node, with this time between two rounds: 10s to 1d
    #[arg(long, value_name = "TIME", value_parser = parse_every, group = "terms")]
    replica: Option<u32>,
    /// With automatic, another node starts a VM when its node is lost
    #[arg(long, value_name = "automatic|manual", group = "terms")]
    failover: Option<FailoverPolicy>,
    /// The most writes that an automatic failover to a replica may lose, such as 5m
    #[arg(long, value_name = "TIME", group = "terms")]
    max_loss: Option<MaxLoss>,
    /// Back up at this time of day, perhaps with days: 03:00, "sat 22:30". See waifuctl backup schedule
    #[arg(long, value_name = "[DAYS] HH:MM", group = "terms")]
    backup_at: Option<Times>,
    /// Keep the newest backup of each of so many hours, days, weeks and months: 7d,4w,6mo
    #[arg(long, value_name = "RULE", group = "terms")]
    keep: Option<Keep>,
    /// Boot the newest backup of each VM for a test: sun, "sat 22:30"
    #[arg(long, value_name = "[DAYS] [HH:MM]", group = "terms")]
    boot_test: Option<BootTimes>,
    /// Copy the backups into this second target
    #[arg(long, value_name = "TARGET", group = "terms")]
    copy_to: Option<TargetName>,
    /// The backup target, if there are several
    #[arg(long, value_name = "NAME")]
    target: Option<TargetName>,
    /// Only check it, and show the room that it needs
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
struct UnsetArgs {
    #[command(flatten)]
    covered: Covered,
    /// Only the replica
    #[arg(long)]
    replica: bool,
    /// Only the automatic failover
    #[arg(long)]
    failover: bool,
    /// Only the limit of the loss
    #[arg(long)]
    max_loss: bool,
    /// Only the backup schedules
    #[arg(long)]
    backup: bool,
    /// Only show what would end
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, Args { command, filter }: Args) -> Result<(), Failure> {
    match command {
        None => show(context, &filter).await,
        Some(Command::Set(args)) => set(context, args).await,
        Some(Command::Unset(args)) => unset(context, args).await,
        Some(Command::Rules) => {
            context.out.list(&rules(context).await?)?;
            context.hint("for the backups:  waifuctl backup schedule");
            Ok(())
        }
    }
}

async fn show(context: &Context, words: &[String]) -> Result<(), Failure> {
    let filter: Filter = words.join(" ").parse().map_err(|error: FilterError| Failure::Usage(error.to_string()))?;
    context.out.check::<VmSafety>()?;
    let mut lines = context.value(context.client.safety().await?);
    if !filter.is_empty() {
        let wanted = BTreeSet::from_iter(context.client.vms(&filter).await?.value.into_iter().map(|vm| vm.id));
        lines.retain(|line| wanted.contains(&line.id));
    }
    context.out.list(&lines)
}

/// The rule for these labels, which is empty if there is none.
async fn rule_for(context: &Context, labels: &Labels) -> Result<SafetyRuleSpec, Failure> {
    let empty = SafetyRuleSpec::of(labels.clone());
    Ok(rules(context).await?.into_iter().find(|rule| Kind::name(rule) == Kind::name(&empty)).unwrap_or(empty))
}

async fn set(context: &Context, args: SetArgs) -> Result<(), Failure> {
    let SetArgs { covered, replica, failover, max_loss, backup_at, keep, boot_test, copy_to, target, dry_run } = args;
    let labels = labels(covered.label)?;
    let has_backups = backup_at.is_some() || keep.is_some() || boot_test.is_some() || copy_to.is_some();
    let backups = has_backups.then(|| BackupSchedule {
        labels: Some(labels.clone()),
        target,
        at: backup_at,
        keep,
        boot_test,
        copy_to,
        ..Default::default()
    });
    // Both halves are checked before one is changed.
    let backups = match backups {
        Some(wanted) => Some(checked_schedule(context, wanted).await?),
        None => None,
    };
    if replica.is_some() || failover.is_some() || max_loss.is_some() {
        let old = rule_for(context, &labels).await?;
        let new = SafetyRuleSpec {
            replica: replica.map(with_unit).or(old.replica.clone()),
            failover: failover.or(old.failover).filter(|policy| !policy.is_manual()),
            max_loss: max_loss.or(old.max_loss).filter(|most| most.get().is_some()),
            ..old.clone()
        };
        let why =
            "that is the default, and a rule can only ask for more. For one VM: waifuctl set VM --failover manual";
        if rule_terms(&old).is_empty() && rule_terms(&new).is_empty() {
            return Err(Failure::Usage(why.to_owned()));
        }
        if failover == Some(FailoverPolicy::Manual) && old.failover.is_none() {
            context.hint(&format!("--failover manual: {why}"));
        }
        change(context, &new, dry_run).await?;
    }
    match backups {
        Some(wanted) if dry_run => context.hint(&format!("{}: would get the backup schedule", wanted.name())),
        Some(wanted) => {
            schedule::change(context, &wanted, Default::default(), &Guards::of(wanted.safeguards()), false).await?;
        }
        None => {}
    }
    if !dry_run {
        context.hint("to follow it:  waifuctl safety");
    }
    Ok(())
}

async fn checked_schedule(context: &Context, wanted: BackupSchedule) -> Result<BackupSchedule, Failure> {
    let wanted = schedule::in_full(context, &wanted).await?;
    let Some(target) = &wanted.target else {
        let targets =
            Vec::from_iter(context.client.backup_targets().await?.value.into_iter().map(|it| it.name.to_string()));
        return Err(Failure::Usage(match targets.is_empty() {
            true => "backups need a target first: waifuctl backup target add NAME LOCATION".to_owned(),
            false => format!("name the backup target with --target: {}", targets.join(", ")),
        }));
    };
    let is_same = |old: &BackupSchedule| schedule::is_same(old, &wanted);
    if (wanted.at.is_none() || wanted.keep.is_none())
        && !context.client.backup_schedules().await?.value.iter().any(is_same)
    {
        return Err(Failure::Usage(
            "a new backup schedule needs both options, such as --backup-at 03:00 --keep 7d,4w".to_owned(),
        ));
    }
    let covered = SafetyRuleSpec::of(wanted.labels.clone().unwrap_or_default());
    let mut spec = fields(&covered);
    spec.extend(
        [
            ("target", json!(target)),
            ("at", json!(wanted.at)),
            ("keep", json!(wanted.keep)),
            ("boot_test", json!(wanted.boot_test)),
            ("copy_to", json!(wanted.copy_to)),
        ]
        .map(|(name, value)| (name.to_owned(), value)),
    );
    spec.retain(|_, value| !value.is_null());
    let batch = ObjectBatch { put: vec![ObjectSpec(spec)], ..ObjectBatch::default() };
    send(context, BackupScheduleSpec::INFO.kind, &batch, ObjectQuery { dry_run: true, exact: false }).await?;
    Ok(wanted)
}

async fn unset(context: &Context, args: UnsetArgs) -> Result<(), Failure> {
    let UnsetArgs { covered, replica, failover, max_loss, backup, dry_run } = args;
    let is_whole = !(replica || failover || max_loss || backup);
    let labels = labels(covered.label)?;
    let old = rule_for(context, &labels).await?;
    let new = SafetyRuleSpec {
        replica: old.replica.clone().filter(|_| !is_whole && !replica),
        failover: old.failover.filter(|_| !is_whole && !failover),
        max_loss: old.max_loss.filter(|_| !is_whole && !max_loss),
        ..old.clone()
    };
    let mut schedules = context.value(context.client.backup_schedules().await?);
    schedules.retain(|one| (is_whole || backup) && one.labels.as_ref() == Some(&labels));
    for BackupSchedule { target, .. } in &schedules {
        let (covered, ends) = (self::covered(&old), if dry_run { "would end" } else { "ends" });
        target.iter().for_each(|target| context.hint(&format!("{covered}: the backup schedule for {target} {ends}")));
    }
    // All questions come before the first change.
    if !dry_run {
        schedule::agree_to_end(context, &schedules).await?;
    }
    if rule_terms(&new) != rule_terms(&old) {
        change(context, &new, dry_run).await?;
    } else if schedules.is_empty() {
        context.hint(&format!("{}: there is nothing to end; waifuctl safety rules lists all", self::covered(&old)));
    }
    for BackupSchedule { labels, target, .. } in schedules.into_iter().filter(|_| !dry_run) {
        schedule::end(context, &BackupSchedule { labels, target, ..Default::default() }, false).await?;
    }
    Ok(())
}

/// Replaces a rule, or deletes it if it asks for nothing. Asks first if VMs lose something by that.
async fn change(context: &Context, new: &SafetyRuleSpec, dry_run: bool) -> Result<(), Failure> {
    let (covered, terms) = (covered(new), rule_terms(new));
    let mut batch = match terms.is_empty() {
        true => ObjectBatch { delete: vec![Kind::name(new)], ..ObjectBatch::default() },
        false => ObjectBatch { put: vec![ObjectSpec(fields(new))], ..ObjectBatch::default() },
    };
    let tried = send(context, KIND, &batch, ObjectQuery { dry_run: true, exact: true }).await?;
    tried.notes.iter().chain(&tried.losses).for_each(|line| context.hint(line));
    let what = match (dry_run, tried.action) {
        (_, ObjectAction::Unchanged) => "is unchanged",
        (true, ObjectAction::Delete) => "would end",
        (true, _) => "would be set",
        (false, ObjectAction::Delete) => "has ended",
        (false, _) => "is set",
    };
    if !dry_run && tried.action != ObjectAction::Unchanged {
        if !tried.losses.is_empty() {
            confirm::agree(context, &format!("Change the rule for {covered}?")).await?;
        }
        batch.revisions.insert(tried.name, tried.revision);
        send(context, KIND, &batch, ObjectQuery { dry_run: false, exact: true }).await?;
    }
    context.progress.done(&format!("the rule for {covered} {what}"), &terms);
    Ok(())
}
