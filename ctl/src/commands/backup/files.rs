//! `backup files` and `backup get`: lists what is in a backup, and copies it here or into a guest.

use super::{choice::FileChoice, unpack};
use crate::{commands::download, complete, context::Context, documents::is_stdin, exit::Failure};
use std::path::{Path, PathBuf};
use waifud_api::backup::{Backup, BackupFileQuery, RestoreFiles};
use waifud_model::name::{DiskName, VmName};

/// A file system in a backup.
#[derive(Debug, clap::Args)]
pub(crate) struct Place {
    /// A data disk instead of the root disk
    #[arg(long, value_name = "NAME")]
    disk: Option<DiskName>,
    /// The partition [default: the one with /etc or /Windows]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// A logical volume, such as rl/home, or a partition and its subvolume of btrfs, such as 3/home
    #[arg(long, value_name = "NAME", conflicts_with = "partition")]
    volume: Option<String>,
}

/// The arguments of `backup get`.
#[derive(Debug, clap::Args)]
pub(crate) struct Get {
    /// The backup, and a path in its file system
    #[arg(value_name = "VM[@WHEN]:PATH")]
    path: FileChoice,
    #[command(flatten)]
    place: Place,
    /// File or directory to write to; - is stdout, where a directory is a tar archive [default: -; with --into, where it was]
    local: Option<PathBuf>,
    /// Put it into this running VM, under another name if its own is taken; LOCAL is then a directory in the guest
    #[arg(long, value_name = "VM", add = complete::vms())]
    into: Option<VmName>,
}

impl Place {
    async fn find(self, context: &Context, file: FileChoice) -> Result<(Backup, BackupFileQuery), Failure> {
        let backup = file.backup.find(context).await?;
        let Self { disk, partition, volume } = self;
        let disk = disk.filter(|disk| disk.as_str() != "root" || backup.disks.contains_key("disk-root.raw"));
        Ok((backup, BackupFileQuery { path: file.path, disk, partition, volume, ..Default::default() }))
    }
}

pub(super) async fn list(context: &Context, file: FileChoice, place: Place) -> Result<(), Failure> {
    let (backup, query) = place.find(context, file).await?;
    context.out.list(&context.value(context.client.backup_directory(backup.id, &query).await?))
}

pub(super) async fn get(context: &Context, Get { path: file, place, local, into }: Get) -> Result<(), Failure> {
    let example = "name the file or directory after a colon, such as db-1:/etc/fstab";
    let path = file.path.clone().ok_or_else(|| Failure::Usage(example.to_owned()))?;
    let (backup, query) = place.find(context, file).await?;
    if let Some(vm) = into {
        let BackupFileQuery { disk, partition, volume, .. } = query;
        let to = local.map(|local| local.to_string_lossy().into_owned());
        return put_back(context, &vm, &RestoreFiles { backup: backup.id, path, disk, partition, volume, to }).await;
    }
    let local = local.as_deref().unwrap_or(Path::new("-"));
    let itself = BackupFileQuery { itself: true, ..query.clone() };
    let entry = context.value(context.client.backup_directory(backup.id, &itself).await?).pop();
    // The name is taken from the user's path, not from the answer.
    let name = Path::new(&path).file_name().and_then(|name| name.to_str()).unwrap_or("files");
    if entry.as_ref().is_none_or(|entry| entry.kind != "directory") {
        let mode = entry.as_ref().and_then(|entry| u32::from_str_radix(entry.mode.as_ref()?, 8).ok());
        let modified = entry.and_then(|entry| entry.modified_at).map(|at| at.0.0 / 1000);
        let attributes = mode.zip(modified).map(|(mode, modified)| download::Attributes { mode, modified });
        let contents = context.client.backup_file(backup.id, &query).await?;
        return download::save(context, contents, (&path, attributes), name, local).await;
    }
    if is_stdin(local) && context.terminal.out {
        return Err(Failure::Usage(format!("{path} is a directory; name a place for it, such as . for this one")));
    }
    let query = BackupFileQuery { archive: true, ..query };
    let archive = context.client.backup_file(backup.id, &query);
    if is_stdin(local) {
        return download::save(context, archive.await?, (&path, None), name, local).await;
    }
    let local = if local.is_dir() { local.join(name) } else { local.to_owned() };
    if local.symlink_metadata().is_ok() {
        return Err(Failure::Usage(format!("{} exists; name a new directory", local.display())));
    }
    let phase = context.progress.phase(&format!("copying {path}"));
    unpack::save(archive.await?, &local).await?;
    phase.done("copied", &local.display().to_string());
    Ok(())
}

async fn put_back(context: &Context, vm: &VmName, request: &RestoreFiles) -> Result<(), Failure> {
    let phase = context.progress.phase(&format!("copying {} into {vm}", request.path));
    let restored = context.value(context.client.restore_files(vm, request).await?);
    let beside = if restored.renamed { ", beside the present one" } else { "" };
    phase.done("copied", &format!("{vm}:{}{beside}", restored.path));
    context.out.whole(&restored, |_| format!("{}\n", restored.path))
}
