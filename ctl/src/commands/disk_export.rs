//! `disk export` and `disk to-vm`: the data of a disk as one file, or as a new VM.

use super::{host_disks::unused, shared_args::NewName};
use crate::{
    complete, confirm,
    context::Context,
    documents::is_stdin,
    exit::Failure,
    output,
    typed::size,
    views::vm::details,
    wait::{self, Goal},
};
use std::{
    io::{self, IsTerminal as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use tokio::signal::unix::{SignalKind, signal};
use waifud_api::{
    client::Backup,
    disk::{DiskCopyQuery, ExportFormat, ExportQuery, HostDisk},
    exit::Exit,
};
use waifud_model::{
    name::{DiskName, NameError, PoolName, SnapshotName},
    size::ByteSize,
};

/// So many zeros in a row become a hole in the file.
static HOLE: [u8; 16 << 10] = [0; _];

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl disk export web-1 --to web-1.qcow2
  waifuctl disk export db-1@before-upgrade data --to data.raw
  waifuctl disk export ec200000-0000-4000-8000-000000000001.qcow2 --to saved.qcow2")]
pub(crate) struct Args {
    /// A VM, or a FILE of `disk list --unclaimed`; @SNAPSHOT may follow
    #[arg(value_parser = source, add = complete::vms())]
    source: Source,
    /// Which of its disks [default: the root disk]
    disk: Option<DiskName>,
    /// File to write on this computer; - is stdout
    #[arg(long, value_name = "PATH")]
    to: PathBuf,
    /// Its format [default: raw if its name ends in .raw or .img, otherwise qcow2]
    #[arg(long, value_parser = ["qcow2", "raw"])]
    format: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "waifuctl disk to-vm [OPTIONS] <FILE> <NEW>",
    after_help = "The new VM is stopped, and on the disk's node. The disk stays as it is. Of several disks, it gets only the first.",
    before_help = "Examples:
  waifuctl disk to-vm ec200000-0000-4000-8000-000000000001.qcow2 web-old"
)]
pub(crate) struct ToVmArgs {
    /// File name, as shown by `disk list --unclaimed`; NODE:FILE chooses a node, and @SNAPSHOT may follow
    #[arg(value_parser = source)]
    file: Source,
    #[command(flatten)]
    new: NewName,
    /// Memory: 512M, 4G [default: that of the disk's former VM, or as for create]
    #[arg(short, long, value_name = "SIZE", value_parser = size)]
    memory: Option<ByteSize>,
    /// Pool for the copy [default: that of the disk]
    #[arg(long)]
    pool: Option<PoolName>,
}

#[derive(Debug, Clone)]
struct Source {
    name: String,
    snapshot: Option<SnapshotName>,
}

fn source(text: &str) -> Result<Source, NameError> {
    let (name, snapshot) = text.split_once('@').map_or((text, None), |(name, snapshot)| (name, Some(snapshot)));
    Ok(Source { name: name.to_owned(), snapshot: snapshot.map(str::parse).transpose()? })
}

async fn find(context: &Context, file: &str, if_used: &str) -> Result<HostDisk, Failure> {
    unused(&context.value(context.client.disks().await?), file, if_used).cloned()
}

pub(super) async fn run(context: &Context, Args { source, disk, to, format }: Args) -> Result<(), Failure> {
    let shown = to.display().to_string();
    let fault = |source| Failure::File { path: shown.clone(), source };
    let file = if is_stdin(&to) { None } else { Some(prepare(context, &to).await?) };
    if file.is_none() && io::stdout().is_terminal() {
        return Err(Failure::Usage("stdout is a terminal; name a file with --to".to_owned()));
    }
    let format = match format.or(to.extension().map(|end| end.to_string_lossy().to_lowercase())).as_deref() {
        Some("raw" | "img") => ExportFormat::Raw,
        Some(other @ ("vmdk" | "vdi" | "vhd" | "vhdx" | "ova" | "gz" | "xz" | "zst")) => {
            return Err(Failure::Usage(format!("a disk is exported as qcow2 or raw, not as {other}")));
        }
        _ => ExportFormat::Qcow2,
    };
    let query = ExportQuery { disk, snapshot: source.snapshot, format };
    let phase = context.progress.transfer(&format!("exporting {}", source.name));
    let download = async {
        // The name of a file has a dot, and that of a VM has none.
        let answer = match source.name.parse() {
            Ok(vm) => context.client.export_vm_disk(&vm, &query).await?,
            Err(_) => {
                let disk = find(context, &source.name, "name that VM: waifuctl disk export VM DISK --to PATH").await?;
                context.client.export_disk(&disk.node, &disk.file, &query).await?
            }
        };
        let write = |bytes: &[u8], offset: u64| match &file {
            None => output::bytes(bytes),
            Some(_) if *bytes == HOLE[..bytes.len()] => Ok(()),
            Some(file) => file.as_file().write_all_at(bytes, offset).map_err(fault),
        };
        receive(context.value(answer), write, phase.meter()).await
    };
    // Without a handler, the unfinished file would stay.
    let mut terminate = signal(SignalKind::terminate()).map_err(fault)?;
    let stopped = || Failure::ended(Exit::TimedOut, "stopped the export", "run the command again");
    let length = tokio::select! {
        length = download => length?,
        () = wait::given_up(context) => return Err(stopped()),
        _ = terminate.recv() => return Err(stopped()),
    };
    if let Some(file) = file {
        file.as_file().set_len(length).and_then(|()| file.as_file().sync_all()).map_err(fault)?;
        file.persist(&to).map_err(|error| fault(error.error))?;
    }
    phase.done(&format!("exported {}", source.name), &format!("{shown}, {}", ByteSize::bytes(length)));
    Ok(())
}

/// A file beside `to`. It gets that name only when it is complete.
async fn prepare(context: &Context, to: &Path) -> Result<tempfile::NamedTempFile, Failure> {
    let path = to.display().to_string();
    match to.symlink_metadata() {
        Ok(meta) if meta.is_file() => confirm::agree(context, &format!("Replace {path}?")).await?,
        Ok(_) => {
            return Err(Failure::Usage(format!(
                "{path} is not a plain file; name one, or write to stdout with --to -"
            )));
        }
        Err(_) => {}
    }
    let file = tempfile::Builder::new().prefix("unfinished-export-").tempfile_in(to.parent().unwrap_or(to));
    // tempfile's own error has the temporary name.
    file.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            Failure::File { path, source: io::Error::new(error.kind(), "its directory does not exist") }
        }
        kind => Failure::File { path, source: kind.into() },
    })
}

/// Passes all bytes to `write`, in pieces that are no longer than a [`HOLE`]. Returns their number.
async fn receive(
    mut download: Backup,
    write: impl Fn(&[u8], u64) -> Result<(), Failure>,
    meter: impl Fn(u64, u64),
) -> Result<u64, Failure> {
    let mut done = 0;
    while done < download.size {
        let Ok(Some(bytes)) = download.next().await else {
            let message =
                format!("the export broke off after {} of {}", ByteSize::bytes(done), ByteSize::bytes(download.size));
            return Err(Failure::ended(Exit::Failed, message, "waifuctl task list --all"));
        };
        for piece in bytes.chunks(HOLE.len()) {
            write(piece, done)?;
            done += piece.len() as u64;
        }
        meter(done, download.size);
    }
    Ok(done)
}

pub(super) async fn to_vm(context: &Context, ToVmArgs { file, new, memory, pool }: ToVmArgs) -> Result<(), Failure> {
    let query = DiskCopyQuery { to: new.get()?, snapshot: file.snapshot, memory: memory.map(ByteSize::as_bytes), pool };
    let HostDisk { node, file, .. } = find(context, &file.name, &format!("waifuctl copy VM {}", query.to)).await?;
    let phase = context.progress.phase(&format!("copying {file}"));
    let mut vm = wait::job(context, context.client.copy_disk(&node, &file, &query)).await?;
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    }
    let name = &vm.name;
    phase.done(&format!("{name} has a copy of {file}"), &format!("stopped, on {node}"));
    context.hint(&format!("check its hardware with waifuctl show {name}; then:  waifuctl start {name}"));
    if context.out.has_format() { context.out.one(&vm, |style| details(&vm, style)) } else { Ok(()) }
}
