//! `exec`: runs a command in a VM through its guest agent, which also works without a network.

use crate::{complete, context::Context, exit::Failure, output};
use std::{
    io::{self, Read as _},
    time::Duration,
};
use tokio::time::{sleep, timeout};
use waifud_api::{
    agent::{Base64, ExecOutput, ExecRequest, STDIN_MAX},
    client::Exec,
    exit::Exit,
};
use waifud_model::name::VmName;

/// After this time without the end of stdin, a message says what is awaited.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl exec web-1 -- systemctl restart nginx
  waifuctl exec web-1 -- sh -c 'df -h / | tail -n 1'
  waifuctl exec db-1 -- psql shop < query.sql
  waifuctl exec web-1 --timeout 10s -- apt-get update",
    after_help = "The guest agent runs the command as root, without a shell and without a terminal; for a terminal, \
                  use waifuctl ssh or waifuctl shell. The exit code is that of the command. The input from a file or \
                  a pipe is read to its end first, at most 8 MiB. Ctrl-C and --timeout end the command."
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
    let stdin = if no_stdin || context.terminal.input { None } else { Some(Base64(input(context).await?)) };
    let mut exec = context.client.exec(&name, &ExecRequest { command, stdin }).await?;
    let ended = follow(&name, &mut exec);
    let code = match limit {
        Some(limit) => timeout(limit, ended).await.unwrap_or_else(|_| {
            let message = format!("the command was still running after {}; it was ended", output::short_span(limit));
            Err(Failure::Ended { exit: Exit::TimedOut, message, hint: None })
        })?,
        None => ended.await?,
    };
    if code == 0 {
        return Ok(());
    }
    // Our own exit codes have fixed meanings, but this is that of another program.
    std::process::exit(code)
}

/// Reads stdin to its end.
async fn input(context: &Context) -> Result<Vec<u8>, Failure> {
    let fault = |source| Failure::Io { what: "stdin", source };
    let mut read = tokio::task::spawn_blocking(|| {
        let mut bytes = Vec::new();
        let most = u64::try_from(STDIN_MAX).unwrap_or(u64::MAX).saturating_add(1);
        io::stdin().lock().take(most).read_to_end(&mut bytes).map(|_| bytes)
    });
    let bytes = tokio::select! {
        read = &mut read => read,
        () = sleep(EXPLAIN_AFTER) => {
            context.hint("waiting for the end of stdin, which is the command's input; -n leaves it empty");
            read.await
        }
    };
    let bytes = bytes.map_err(|error| fault(io::Error::other(error)))?.map_err(fault)?;
    if bytes.len() > STDIN_MAX {
        let message = format!(
            "the input is larger than {} MiB; copy it with waifuctl file push, and let the command read the file",
            STDIN_MAX >> 20
        );
        return Err(Failure::Usage(message));
    }
    Ok(bytes)
}

/// Prints the output until the command ends, and returns its exit code.
async fn follow(vm: &VmName, exec: &mut Exec) -> Result<i32, Failure> {
    loop {
        match exec.next().await? {
            ExecOutput::Stdout { data } => output::bytes(&data.0)?,
            ExecOutput::Stderr { data } => output::error_bytes(&data.0),
            ExecOutput::Exited { code } => return Ok(code),
            ExecOutput::Lost { detail } => {
                let message = format!("the command in {vm} was lost and may still run: {detail}");
                return Err(Failure::ended(Exit::Failed, message, format!("waifuctl exec {vm} -- ps -ef")));
            }
            ExecOutput::Other => {}
        }
    }
}
