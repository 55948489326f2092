//! `import`: brings existing virtual machines into the cluster.

mod file;
mod libvirt;

use crate::{context::Context, exit::Failure};
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, disable_help_subcommand = true)]
#[command(before_help = "Examples:
  waifuctl import libvirt
  waifuctl import appliance.ova --dry-run
  waifuctl import web.vmdk --name web-1 -c 4 -m 8G --disk data=web_1.vmdk
  waifuctl import vzdump-qemu-100.vma.zst --bridge br0
  waifuctl import /etc/pve/qemu-server/100.conf --disk scsi0=/dev/pve/vm-100-disk-0")]
pub(crate) struct Args {
    #[command(subcommand)]
    source: Option<Source>,
    /// An .ova or .ovf, a vmdk, qcow2 or raw disk, or a .conf or .vma of Proxmox
    #[arg(required = true)]
    file: Option<PathBuf>,
    #[command(flatten)]
    options: file::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Source {
    /// Take over libvirt domains of a node, with their disks where they are
    Libvirt(libvirt::Args),
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    match (args.source, args.file) {
        (Some(Source::Libvirt(args)), _) => libvirt::run(context, &args).await,
        (None, Some(path)) => file::run(context, &path, args.options).await,
        (None, None) => Err(Failure::Usage("give a file, or libvirt".to_owned())),
    }
}
