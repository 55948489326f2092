//! `console`: connects to a VM's serial console.

use crate::{
    complete,
    console::{self, ConsoleOptions, Escape},
    context::Context,
    exit::Failure,
    output::parse_span,
};
use std::time::Duration;
use waifud_model::name::VmName;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl console web-1
  waifuctl console web-1 --force
  waifuctl console web-1 --read-only | tee boot.txt
  waifuctl console web-1 < script",
    after_help = "Several people can watch, but only one can type: the first to connect, or the last to use --force. \
                  If the output is not a terminal, it is plain text, without colours and cursor movements. A script on \
                  stdin is typed as fast as the guest accepts it; the session ends when the guest has been silent for \
                  a while after the end of the script."
)]
pub(crate) struct Args {
    /// The VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Take over typing from another user, who can then only watch
    #[arg(long, conflicts_with = "read_only")]
    force: bool,
    /// Only watch
    #[arg(long)]
    read_only: bool,
    /// Key that ends the session: Ctrl-A, ^A, or none
    #[arg(long, value_name = "KEY", default_value_t)]
    escape: Escape,
    /// How long the guest must be silent after the end of a script
    #[arg(long, value_name = "TIME", value_parser = parse_span, default_value = "2s")]
    linger: Duration,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { name, force, read_only, escape, linger } = args;
    console::run(context, &ConsoleOptions { vm: name, escape, read_only, take: force, linger }).await
}
