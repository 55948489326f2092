//! `backup`: makes, lists, checks and deletes backups, and reads files in them.

mod choice;
mod files;
mod proof;
mod restore;
mod target;
mod unpack;

use super::{
    backup_schedule as schedule,
    selection::{Selection, VmWord, labelled},
};
use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    views::backup::{details, label},
    wait,
};
use choice::{Choice, FileChoice};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};
use waifud_api::{
    backup::{Backup, BackupQuery, BackupsQuery},
    exit::Exit,
    vm::Vm,
};
use waifud_model::{
    backup::{Coverage, Damage},
    labels::Label,
    name::{TargetName, VmName},
};

/// More VMs than this are only counted in a hint.
const NAMED: usize = 8;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Manage where backups go: a directory, S3, or a restic REST server
    #[command(subcommand)]
    Target(target::Command),
    /// Back up VMs, or the cluster's state
    ///
    /// Without a target, waifuctl cluster backup saves the cluster's state to a file.
    #[command(before_help = "Examples:
  waifuctl backup create db-1
  waifuctl backup create -l env=prod --target nas
  waifuctl backup create --cluster")]
    Create {
        /// VMs; * stands for any characters: 'web-*'
        #[arg(required_unless_present_any = ["label", "cluster"], value_name = "NAME", add = complete::vms())]
        names: Vec<VmWord>,
        /// Only VMs with this label; without a name, all of them
        #[arg(short, long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
        /// Back up the cluster's state
        #[arg(long, conflicts_with_all = ["names", "label"])]
        cluster: bool,
        /// The target, if there are several
        #[arg(long, value_name = "NAME")]
        target: Option<TargetName>,
    },
    /// Make backups regularly; without options, list the schedules
    ///
    /// A VM, or a set of labels, has one schedule for each target. If it exists, what you do not name stays as it is.
    #[command(before_help = "Examples:
  waifuctl backup schedule --all --at 03:00 --keep 7d,4w,6mo --verify-at 'sun 05:00'
  waifuctl backup schedule db-1 --every 1h --keep 24h,7d --target nas
  waifuctl backup schedule --cluster --every 1d --keep 7d
  waifuctl backup schedule --all --keep 7d,4w,12mo
  waifuctl backup schedule --all --target nas --boot-test sun --copy-to offsite
  waifuctl backup schedule db-1 --off
  waifuctl backup schedule")]
    Schedule(schedule::Args),
    /// List backups, oldest first, and name the VMs without a recent or verified one
    #[command(before_help = "Examples:
  waifuctl backup list
  waifuctl backup list db-1")]
    List {
        /// Only those of these VMs, which may be gone; * stands for any characters: 'web-*'
        #[arg(value_name = "VM", add = complete::vms())]
        vms: Vec<VmWord>,
        /// Only those of the VMs that have this label
        #[arg(short, long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
    },
    /// Show for each VM its newest backup, its last check and its last failure
    #[command(before_help = "Examples:
  waifuctl backup status")]
    Status,
    /// Show a backup
    #[command(before_help = "Examples:
  waifuctl backup show db-1
  waifuctl backup show db-1@tuesday
  waifuctl backup show 'db-1@2026-03-01 12:00'")]
    Show {
        /// The backup: VM, VM@WHEN, or an id
        #[arg(value_name = "VM[@WHEN]", add = complete::vms())]
        backup: Choice,
    },
    /// Read and check all data of backups, or boot them for a test
    #[command(before_help = "Examples:
  waifuctl backup verify db-1
  waifuctl backup verify --all
  waifuctl backup verify db-1@3d --boot
  waifuctl backup verify -l env=prod --boot --within 5m")]
    Verify(proof::Verify),
    /// Save the picture of the screen from a boot test, as PNG
    #[command(before_help = "Examples:
  waifuctl backup screen db-1 screen.png")]
    Screen {
        /// A VM for the test that backup status shows; or VM@WHEN, or an id
        #[arg(value_name = "VM[@WHEN]", add = complete::vms())]
        backup: String,
        /// File or directory to write to; - is stdout
        #[arg(default_value = ".")]
        local: PathBuf,
    },
    /// Copy backups into another target; only the data that it lacks is sent
    ///
    /// These copies never expire. For regular ones, use waifuctl backup schedule --copy-to.
    #[command(before_help = "Examples:
  waifuctl backup copy db-1 --to offsite
  waifuctl backup copy --all --to usb")]
    Copy(proof::Copying),
    /// Restore a VM, beside or over the present one, even if its node is dead
    #[command(before_help = "Examples:
  waifuctl backup restore db-1
  waifuctl backup restore db-1@2d --as db-check --no-start
  waifuctl backup restore --undo db-1
  waifuctl backup restore --lost")]
    Restore(restore::Args),
    /// Delete backups
    #[command(before_help = "Examples:
  waifuctl backup delete 5f0c21ab")]
    Delete {
        /// The backups: ids, or VM@WHEN with a time or an age; a day alone is refused
        #[arg(required_unless_present = "vanished", value_name = "VM@WHEN")]
        backups: Vec<Choice>,
        /// All backups that have vanished from their targets
        #[arg(long, conflicts_with = "backups")]
        vanished: bool,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
    },
    /// Keep a scheduled backup from expiring
    #[command(before_help = "Examples:
  waifuctl backup keep db-1@2d")]
    Keep {
        /// The backup: VM, VM@WHEN, or an id
        #[arg(value_name = "VM[@WHEN]", add = complete::vms())]
        backup: Choice,
    },
    /// List a directory in a backup
    #[command(
        alias = "ls",
        before_help = "Examples:
  waifuctl backup files db-1:/etc
  waifuctl backup files db-1@2d:/ --disk data
  waifuctl backup files db-1:/ --volume rl/home"
    )]
    Files {
        /// The backup, and a path in its file system [default: list the backups]
        #[arg(value_name = "VM[@WHEN]:PATH")]
        path: Option<FileChoice>,
        #[command(flatten)]
        place: files::Place,
    },
    /// Copy a file or directory out of a backup, to this computer or into a VM
    ///
    /// Modes, times and links are kept. A directory never replaces another one, and --into replaces nothing.
    #[command(before_help = "Examples:
  waifuctl backup get db-1@2d:/etc/fstab
  waifuctl backup get db-1:/etc/fstab fstab.old
  waifuctl backup get db-1@2d:/srv/docs .
  waifuctl backup get db-1@2d:/srv/docs --into db-1")]
    Get(files::Get),
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Target(command) => target::run(context, command).await,
        Command::Create { names, label, cluster, target } => {
            let query = BackupQuery { target };
            let (rows, ends) = match cluster {
                true => (create(context, None, &query).await?, Vec::new()),
                false => {
                    Selection::new(names, label, false)
                        .each(context, async |vm| create(context, Some(vm), &query).await)
                        .await?
                }
            };
            if context.out.is_for_programs() {
                context.out.list(&rows)?;
            }
            wait::ended(&ends)
        }
        Command::Schedule(args) => schedule::run(context, args).await,
        Command::List { vms, label } => list(context, &vms, &label).await,
        Command::Files { path: None, .. } => list(context, &[], &[]).await,
        Command::Status => context.out.list(&context.value(context.client.backup_status().await?)),
        Command::Show { backup } => {
            let all = context.value(context.client.backups(&BackupsQuery::default()).await?);
            let backup = backup.find_silently(context, &all)?;
            context.out.one(&backup, |style| details(&backup, style))
        }
        Command::Verify(args) => proof::verify(context, args).await,
        Command::Screen { backup, local } => proof::screen(context, &backup, &local).await,
        Command::Copy(args) => proof::copy(context, args).await,
        Command::Restore(args) => restore::run(context, args).await,
        Command::Delete { backups, vanished, dry_run } => delete(context, &backups, vanished, dry_run).await,
        Command::Keep { backup } => {
            let id = backup.find(context).await?.id;
            let kept = context.value(wait::accepted(context.client.keep_backup(id)).await?);
            context.progress.done(&format!("{} is kept", label(&kept)), "until you delete it");
            Ok(())
        }
        Command::Files { path: Some(file), place } => files::list(context, file, place).await,
        Command::Get(args) => files::get(context, args).await,
    }
}

async fn create(context: &Context, vm: Option<&VmName>, query: &BackupQuery) -> Result<Vec<Backup>, Failure> {
    let what = vm.map_or_else(|| "the cluster's state".to_owned(), ToString::to_string);
    let phase = context.progress.transfer(&format!("backing up {what}"));
    let object = vm.map_or_else(|| "cluster".to_owned(), |vm| format!("vm/{vm}"));
    let tasks = async || {
        let all = context.client.tasks().await.map(|answer| answer.value).unwrap_or_default();
        BTreeSet::from_iter(
            all.into_iter().filter(|task| task.kind == "backup" && task.object == object).map(|task| task.id),
        )
    };
    // The answer comes at the end, but a task goes on without its client.
    let earlier = if context.wait { BTreeSet::new() } else { tasks().await };
    let begun = async {
        while tasks().await.is_subset(&earlier) {
            tokio::time::sleep(wait::PROGRESS_AGAIN).await;
        }
    };
    let backup = tokio::select! {
        backup = wait::with_progress(context, &phase, &object, context.client.create_backup(vm, query)) => backup?,
        () = begun, if !context.wait => {
            context.hint(&format!("{what} is being backed up:  waifuctl task list"));
            return Ok(Vec::new());
        }
    };
    let unfrozen = if backup.guest == "running" { "; not frozen by a guest agent, so like a power cut" } else { "" };
    let detail = format!("{} in {}, {} new{unfrozen}", backup.short_id(), backup.target, backup.added);
    phase.done(&format!("{what} is backed up"), &detail);
    if let Some(vm) = vm {
        super::left_out::warn(context, vm).await;
    }
    Ok(vec![backup])
}

async fn list(context: &Context, words: &[VmWord], labels: &[Label]) -> Result<(), Failure> {
    // The cluster also knows a VM by its id.
    let vm = if let [VmWord::Name(vm)] = words { Some(vm.clone()) } else { None };
    let mut backups = context.value(context.client.backups(&BackupsQuery { vm: vm.clone() }).await?);
    let labelled = labelled(context, labels).await?;
    let is_named =
        |name: &Option<VmName>| words.is_empty() || name.iter().any(|name| words.iter().any(|word| word.matches(name)));
    let has_labels = |is_it: &dyn Fn(&Vm) -> bool| labelled.as_ref().is_none_or(|vms| vms.iter().any(is_it));
    backups.retain(|backup| (vm.is_some() || is_named(&backup.vm)) && has_labels(&|vm| backup.vm_id == Some(vm.id)));
    context.out.list(&backups)?;
    let mut all = context.value(context.client.backup_status().await?);
    let present: BTreeSet<_> = all.iter().filter(|status| status.lost.is_none()).map(|status| &status.vm).collect();
    let earlier: Vec<_> =
        backups.iter().filter(|backup| backup.former && present.contains(&backup.vm)).map(label).collect();
    if !earlier.is_empty() {
        let more = if earlier.len() > NAMED { ", …" } else { "" };
        context.hint(&format!(
            "of an earlier VM with that name: {}{more}",
            earlier[..earlier.len().min(NAMED)].join(", ")
        ));
    }
    let mut gone = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, id) in
        backups.iter().filter(|backup| backup.former).filter_map(|backup| backup.vm.as_ref().zip(backup.vm_id))
    {
        gone.entry(name).or_default().insert(id.to_string());
    }
    for (name, ids) in gone.into_iter().filter(|(_, ids)| ids.len() > 1).take(NAMED) {
        let ids = Vec::from_iter(ids).join(", ");
        context.hint(&format!("several earlier VMs were called {name}; backup list and restore take their ids: {ids}"));
    }
    all.retain(|status| is_named(&status.vm) && has_labels(&|vm| status.vm.as_ref() == Some(&vm.name)));
    let gaps = [
        (Coverage::None, "no backup"),
        (Coverage::Overdue, "no recent backup"),
        (Coverage::Unbootable, "a failed boot test"),
        (Coverage::Unproven, "no verified backup"),
        (Coverage::Partial, "backups leave out devices of"),
    ];
    for (state, words) in gaps {
        let with_gap = all.iter().filter(|status| status.state == state.as_str());
        let names: Vec<_> =
            with_gap.map(|status| status.vm.as_ref().map_or("the cluster's state", VmName::as_str)).collect();
        match names.len() {
            0 => {}
            1..=NAMED => context.hint(&format!("{words}: {}", names.join(", "))),
            count => context.hint(&format!("{words}: {count} VMs; see waifuctl backup status")),
        }
    }
    Ok(())
}

/// Reports the failure of one of `count` parts, so that the others go on.
fn end(context: &Context, result: Result<(), Failure>, count: usize) -> Result<Exit, Failure> {
    match result {
        Ok(()) => Ok(Exit::Done),
        Err(failure) if count == 1 || failure.exit() == Exit::TimedOut => Err(failure),
        Err(failure) => Ok(exit::report(&failure, context.terminal)),
    }
}

async fn delete(context: &Context, choices: &[Choice], vanished: bool, dry_run: bool) -> Result<(), Failure> {
    let all = context.value(context.client.backups(&BackupsQuery::default()).await?);
    let mut backups = choices.iter().map(|choice| choice.exactly(&all)).collect::<Result<Vec<_>, _>>()?;
    backups.extend(all.into_iter().filter(|backup| vanished && backup.damage() == Some(Damage::Vanished)));
    if backups.is_empty() {
        context.hint("no backup has vanished");
        return Ok(());
    }
    backups.sort_by_key(|backup| backup.id);
    backups.dedup_by_key(|backup| backup.id);
    let named = backups.iter().map(label).collect::<Vec<_>>().join(", ");
    if dry_run {
        context.hint(&format!("would delete {named}"));
        return context.out.list(&backups);
    }
    confirm::agree(context, &format!("Delete {named}? This cannot be undone.")).await?;
    for backup in &backups {
        wait::job(context, context.client.delete_backup(backup.id)).await?;
        context.progress.done(&format!("{} is deleted", label(backup)), "the next prune frees its space");
    }
    Ok(())
}
