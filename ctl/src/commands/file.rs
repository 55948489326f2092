//! `file`: copies files to and from a VM through its guest agent, which also works without a network.

use super::in_guest::{RemoteFile, pull, push};
use crate::{context::Context, exit::Failure};
use std::path::PathBuf;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Copy a file to a VM
    #[command(
        before_help = "Examples:
  waifuctl file push nginx.conf web-1:/etc/nginx/nginx.conf
  waifuctl file push app.tar.gz web-1:/srv/
  waifuctl file push - web-1:/etc/motd < motd",
        after_help = "A new file belongs to root and gets the permissions of the local one. A file that exists keeps \
                      its owner and permissions, and is replaced only when the new one is complete."
    )]
    Push {
        /// Local file; - is stdin
        local: PathBuf,
        /// VM and absolute path in its guest; after a path that ends with /, the file keeps its name
        #[arg(value_name = "NAME:PATH")]
        remote: RemoteFile,
        /// Permissions of a new file, such as 640 [default: those of the local file; from stdin 600]
        #[arg(long)]
        mode: Option<String>,
    },
    /// Copy a file from a VM
    #[command(before_help = "Examples:
  waifuctl file pull web-1:/var/log/cloud-init.log .
  waifuctl file pull web-1:/etc/passwd - | sort")]
    Pull {
        /// VM and absolute path in its guest
        #[arg(value_name = "NAME:PATH")]
        remote: RemoteFile,
        /// Local file or directory; - is stdout
        local: PathBuf,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Push { local, remote, mode } => push(context, &local, remote, mode).await,
        Command::Pull { remote, local } => pull(context, &remote, &local).await,
    }
}
