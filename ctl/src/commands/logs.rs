//! `logs`: prints a VM's serial console output.

use crate::{complete, context::Context, exit::Failure, output};
use futures::StreamExt as _;
use std::{pin::pin, time::Duration};
use tokio::time::sleep;
use waifud_api::{
    client::{ClientError, Logs},
    console::LogsQuery,
};
use waifud_model::name::VmName;

const AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl logs web-1
  waifuctl logs web-1 --follow --tail 20
  waifuctl logs web-1 --previous | less",
    after_help = "The log starts with the VM's last start; --previous shows the log before that. \
                  The last 2 to 4 MiB are kept. The output is printed unchanged, including colours."
)]
pub(crate) struct Args {
    /// The VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Keep running and print new output
    #[arg(short, long, conflicts_with = "previous")]
    follow: bool,
    /// Only the last LINES lines
    #[arg(short = 'n', long, alias = "lines", value_name = "LINES")]
    tail: Option<u32>,
    /// The output from before the VM's last start
    #[arg(long)]
    previous: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { name, follow, tail, previous } = args;
    let logs = context.client.logs(&name, LogsQuery { follow, tail, previous, from: None }).await?;
    if !follow {
        return print(logs, &mut 0).await;
    }
    tokio::select! {
        end = keep_up(context, &name, logs) => end,
        // Ctrl-C is the normal end, not a failure.
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Prints to the end, and updates `at`, the position in the log.
async fn print(logs: Logs, at: &mut u64) -> Result<(), Failure> {
    *at = logs.offset;
    let mut bytes = pin!(logs.into_bytes());
    while let Some(chunk) = bytes.next().await {
        let chunk = chunk?;
        output::bytes(&chunk)?;
        *at += chunk.len() as u64;
    }
    Ok(())
}

/// Follows the log. After a lost connection it continues at the same position, on any node that answers.
async fn keep_up(context: &Context, name: &VmName, mut logs: Logs) -> Result<(), Failure> {
    let mut at = 0;
    loop {
        match print(logs, &mut at).await {
            Ok(()) => {}
            Err(Failure::Client(ClientError::Unreachable(_))) => {}
            Err(failure) => return Err(failure),
        }
        let mut reported = false;
        logs = loop {
            let query = LogsQuery { follow: true, from: Some(at), ..LogsQuery::default() };
            let error = match context.client.logs(name, query).await {
                Ok(logs) => break logs,
                Err(error) => error,
            };
            let is_temporary = match &error {
                ClientError::Problem(problem) => problem.code.is_momentary() || problem.code.is_unreachable(),
                ClientError::Unreachable(_) | ClientError::Unanswered(_) => true,
                ClientError::Protocol { .. } | ClientError::File { .. } => false,
            };
            if !is_temporary {
                return Err(error.into());
            }
            if !std::mem::replace(&mut reported, true) {
                context.hint(&format!("{error}; will continue when it is resolved"));
            }
            sleep(AGAIN).await;
        };
    }
}
