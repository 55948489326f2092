//! `exec`: runs a command in a VM through its guest agent, which also works without a network.

use super::in_guest;
use crate::{complete, context::Context, exit::Failure};
use std::time::Duration;
use waifud_api::agent::ExecRequest;
use waifud_model::name::VmName;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl exec web-1 -- systemctl restart nginx
  waifuctl exec web-1 -- sh -c 'df -h / | tail -n 1'
  waifuctl exec db-1 -- psql shop < query.sql
  waifuctl exec web-1 --timeout 10s -- apt-get update",
    after_help = "The guest agent runs the command as root, without a shell and without a terminal; for a terminal, \
                  use waifuctl ssh or waifuctl shell. The exit code is that of the command. The input from a file or \
                  a pipe is read to its end first, at most 8 MiB. Ctrl-C, --timeout and a closed output end the command."
)]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Do not read stdin; the command's input is empty
    #[arg(short = 'n', long)]
    no_stdin: bool,
    /// Command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// `limit` is the value of `--timeout`. The configured default is for waiting, and must not end commands.
pub(crate) async fn run(context: &Context, args: Args, limit: Option<Duration>) -> Result<(), Failure> {
    let Args { name, no_stdin, command } = args;
    let stdin = in_guest::input(context, no_stdin, ["-n", "waifuctl file push"]).await?;
    in_guest::exit_with(in_guest::execute(context, &name, &ExecRequest { command, stdin }, limit).await?)
}
