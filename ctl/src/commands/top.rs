//! `top`: shows what running guests use, with a chart of their last hour.

use crate::{
    context::Context,
    exit::{self, Failure},
    output::Screen,
    views::usage::UsageRow,
    wait,
};
use futures::{StreamExt as _, stream};
use std::{cmp::Reverse, time::Duration};
use waifud_api::{exit::Exit, filter::Filter};
use waifud_model::observed::VmState;

const ASKED_AT_ONCE: usize = 16;
/// A third of the time between two measurements.
const REDRAW_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl top
  waifuctl top node=n1 --watch
  waifuctl top web-1 -o json")]
pub(crate) struct Args {
    /// Only VMs that match (see waifuctl help filters)
    filter: Vec<String>,
    /// Keep running and redraw the table; needs a terminal
    #[arg(short, long)]
    watch: bool,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let filter = args.filter.join(" ").parse::<Filter>().map_err(|error| Failure::Usage(error.to_string()))?;
    context.out.check::<UsageRow>()?;
    if !args.watch {
        let (rows, failures) = measure(context, &filter).await?;
        context.out.list(&rows)?;
        let ends: Vec<Exit> = failures.iter().map(|failure| exit::report(failure, context.terminal)).collect();
        return wait::ended(&ends);
    }
    if !context.out.is_table_on_terminal() {
        return Err(Failure::Usage("--watch needs a table on a terminal".to_owned()));
    }
    tokio::select! {
        end = redraw(context, &filter) => end,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

async fn redraw(context: &Context, filter: &Filter) -> Result<(), Failure> {
    let mut screen = Screen::default();
    loop {
        let (rows, failures) = measure(context, filter).await?;
        let notes: String = failures.iter().map(|failure| format!("{failure}\n")).collect();
        screen.draw(&(context.out.later().list_text(&rows)? + &notes))?;
        tokio::time::sleep(REDRAW_EVERY).await;
    }
}

/// The running VMs, the busiest first, and why some have no values. Silent nodes are not asked.
async fn measure(context: &Context, filter: &Filter) -> Result<(Vec<UsageRow>, Vec<Failure>), Failure> {
    let vms = context.value(context.client.vms(filter).await?);
    let running = vms.into_iter().filter(|vm| vm.status.state == VmState::Running && vm.status.silent.is_none());
    let answers = stream::iter(running).map(async |vm| (context.client.vm_usage(&vm.name).await, vm));
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (answer, vm) in answers.buffered(ASKED_AT_ONCE).collect::<Vec<_>>().await {
        match answer {
            Ok(answer) => rows.push(UsageRow { name: vm.name, node: vm.node, history: answer.value }),
            Err(error) => failures.push(error.into()),
        }
    }
    rows.sort_by_key(|row| Reverse(row.history.samples.last().and_then(|sample| sample.cpu)));
    Ok((rows, failures))
}
