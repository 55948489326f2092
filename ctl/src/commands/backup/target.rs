//! `backup target`: adds, lists, prunes and removes the repositories that backups go to.

use crate::{
    confirm,
    context::Context,
    documents::is_stdin,
    endpoint::{read_secret, read_text},
    exit::Failure,
    output, secret, wait,
};
use std::path::{Path, PathBuf};
use waifud_api::backup::{BackupTarget, BackupTargetSet, RecoverySheet, SheetError};
use waifud_common::nfs::{self, Share};
use waifud_model::{name::TargetName, size::ByteSize};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add a target and print its recovery sheet, or change how a target is reached
    #[command(before_help = "Examples:
  waifuctl backup target add nas --nfs 192.168.1.5:/backups
  waifuctl backup target add usb /mnt/usb/waifud
  waifuctl backup target add cloud s3:https://s3.example.com/bucket/waifud --user KEY-ID --secret-file key.txt
  waifuctl backup target add offsite rest:https://backup.example.com:8000/waifud --user waifud --rate 20M
  waifuctl backup target add nas --sheet recovery-sheet.txt")]
    Add(Box<Add>),
    /// List the targets
    #[command(before_help = "Examples:
  waifuctl backup target list")]
    List,
    /// Print the recovery sheet of a target, and confirm that it is kept outside the cluster
    #[command(before_help = "Examples:
  waifuctl backup target sheet nas > recovery-sheet.txt")]
    Sheet {
        /// The target
        name: TargetName,
    },
    /// List a target's backups again and free the space of deleted ones, as is done every day
    #[command(before_help = "Examples:
  waifuctl backup target prune nas")]
    Prune {
        /// The target
        name: TargetName,
    },
    /// Remove a target and its schedules; the backups stay in its repository
    #[command(before_help = "Examples:
  waifuctl backup target remove nas")]
    Remove {
        /// The target
        name: TargetName,
    },
}

/// The arguments of `backup target add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// A name for it
    name: TargetName,
    /// A directory that every node has, s3:URL/BUCKET[/PREFIX], or rest:URL
    #[arg(required_unless_present_any = ["sheet", "nfs"])]
    location: Option<String>,
    /// In place of that, a share of a server with NFS 4.1 or later, which each node mounts
    #[arg(long, value_name = "SERVER:/PATH", conflicts_with = "location")]
    nfs: Option<Share>,
    /// Take everything that is not given here from a recovery sheet
    #[arg(long, value_name = "FILE")]
    sheet: Option<PathBuf>,
    /// File with the password of the repository; - is stdin [default: a random one]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The access key id for S3, or the user of the REST server
    #[arg(long)]
    user: Option<String>,
    /// File with the secret key, or that user's password; - is stdin [default: ask]
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The region of S3
    #[arg(long)]
    region: Option<String>,
    /// File with the certificate of the server's CA, if the nodes do not trust it
    #[arg(long, value_name = "FILE")]
    server_ca: Option<PathBuf>,
    /// How much a node reads in a second for backups; 0 is no limit [default: 100M]
    #[arg(long, value_name = "SIZE")]
    rate: Option<ByteSize>,
    /// Only list and restore its backups, and never write or delete; --read-only=false ends that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    read_only: Option<bool>,
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add(args) => add(context, *args).await,
        Command::List => context.out.list(&context.value(context.client.backup_targets().await?)),
        Command::Sheet { name } => sheet(context, &name).await,
        Command::Prune { name } => {
            let phase = context.progress.phase(&format!("pruning {name}"));
            let target = wait::with_progress(
                context,
                &phase,
                &format!("target/{name}"),
                context.client.prune_backup_target(&name),
            )
            .await?;
            let freed = target.freed.map(|freed| format!("{freed} freed; ")).unwrap_or_default();
            phase.done(&format!("{name} is pruned"), &format!("{freed}{}", content(&target)));
            Ok(())
        }
        Command::Remove { name } => {
            let question =
                format!("Remove {name} and its schedules? Its backups stay, but only its recovery sheet opens them.");
            confirm::agree(context, &question).await?;
            context.value(wait::accepted(context.client.remove_backup_target(&name)).await?);
            context.progress.done(&format!("{name} is removed"), "its backups stay in the repository");
            Ok(())
        }
    }
}

fn read(file: &Path) -> Result<String, Failure> {
    if is_stdin(file) { secret::from_stdin() } else { read_secret(file) }
}

async fn add(context: &Context, args: Add) -> Result<(), Failure> {
    let Add { name, location, nfs, sheet: file, password_file, user, secret_file, region, server_ca, rate, read_only } =
        args;
    let parse = |file: &Path| {
        read(file)?.parse().map_err(|error: SheetError| Failure::Usage(format!("{}: {error}", file.display())))
    };
    let given: Option<RecoverySheet> = file.as_deref().map(parse).transpose()?;
    let known = given.clone().unwrap_or_default();
    let secret = match secret_file {
        Some(file) => Some(read(&file)?),
        None if user.is_none() => known.secret,
        None if context.terminal.can_ask() => secret::ask(context, "Secret key or password of that user: ").await?,
        None => {
            return Err(Failure::Usage(
                "there is no terminal to ask for the user's secret: use --secret-file".to_owned(),
            ));
        }
    };
    let access = RecoverySheet {
        location: location.or(nfs.map(|share| format!("{}{share}", nfs::LOCATION))).unwrap_or(known.location),
        password: password_file.as_deref().map(secret::password).transpose()?.unwrap_or(known.password),
        user: user.or(known.user),
        secret,
        region: region.or(known.region),
        ca: server_ca.as_deref().map(read_text).transpose()?.or(known.ca),
    };
    let is_on_sheet = given.as_ref() == Some(&access);
    let old = context.client.backup_targets().await?.value.into_iter().find(|old| old.name == name);
    let phase = context.progress.phase(&format!("opening {}", access.location));
    let set = BackupTargetSet { access, rate };
    let target = if given.is_some() || read_only.is_some() {
        wait::job(context, context.client.open_backup_target(&name, &set, read_only)).await?
    } else {
        wait::job(context, context.client.set_backup_target(&name, &set)).await?
    };
    if read_only == Some(true) && !target.read_only {
        let message = format!("{name} is a target, but not read-only: this node's version ignores that option");
        return Err(Failure::ended(
            waifud_api::exit::Exit::Failed,
            message,
            format!("waifuctl backup target remove {name}"),
        ));
    }
    phase.done(&format!("{name} is a backup target"), &content(&target));
    if let Some(old) = old.filter(|old| old.location != target.location) {
        context.hint(&format!("this location replaces {}", old.location));
    }
    if target.location.starts_with('/') && context.client.nodes().await?.value.len() > 1 {
        context.hint("every node needs this directory at the same path; waifuctl doctor checks that");
    }
    if is_on_sheet {
        context.value(context.client.confirm_recovery_sheet(&name).await?);
    } else if !target.sheet_confirmed {
        sheet(context, &name).await?;
    }
    let lost = context.value(context.client.backup_status().await?);
    if lost.iter().any(|status| status.lost.is_some() && status.newest.is_some()) {
        context.hint("it has backups of VMs that are lost or not in this cluster: waifuctl backup restore --lost");
    } else if !target.read_only && context.value(context.client.backup_schedules().await?).is_empty() {
        let command = format!("waifuctl backup schedule --all --every 1d --keep 7d,4w,6mo --target {name}");
        context.hint(&format!("back up every VM daily: {command}"));
        context.hint("add --at 03:00 to choose the hour");
    }
    Ok(())
}

/// Prints the sheet, and asks for the confirmation that a target still lacks.
async fn sheet(context: &Context, name: &TargetName) -> Result<(), Failure> {
    let sheet = context.value(context.client.recovery_sheet(name).await?);
    if context.out.has_format() { context.out.whole(&sheet, |_| sheet.text()) } else { output::stdout(&sheet.text()) }?;
    let targets = context.value(context.client.backup_targets().await?);
    if targets.iter().any(|target| target.name == *name && target.sheet_confirmed) {
        return Ok(());
    }
    if confirm::agree(context, "Is this recovery sheet kept outside the cluster now, such as in a password manager?")
        .await
        .is_ok()
    {
        context.value(context.client.confirm_recovery_sheet(name).await?);
    } else {
        context.hint(&format!(
            "keep this sheet outside the cluster, then confirm that: waifuctl backup target sheet {name} --yes"
        ));
    }
    Ok(())
}

fn content(target: &BackupTarget) -> String {
    format!("it has {} backup{}", target.backups, if target.backups == 1 { "" } else { "s" })
}
