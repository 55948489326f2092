//! `task`: shows and cancels the long jobs that are running.

use crate::{context::Context, exit::Failure, output::Select, views::task::details, wait};
use waifud_model::ids::TaskId;

/// See the module.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the running tasks
    #[command(visible_alias = "ls")]
    #[command(before_help = "Examples:
  waifuctl task list")]
    List(Select),
    /// Show a running task
    #[command(before_help = "Examples:
  waifuctl task show 5f0c21ab01cd9f3c")]
    Show {
        /// Task
        id: TaskId,
    },
    /// Cancel a task; a download even if its node is off
    #[command(before_help = "Examples:
  waifuctl task cancel 5f0c21ab01cd9f3c")]
    Cancel {
        /// Task
        id: TaskId,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::List(select) => context.out.list(&select.keep(context.value(context.client.tasks().await?))?),
        Command::Show { id } => {
            let task = context.value(context.client.task(id).await?);
            context.out.one(&task, |style| details(&task, style))
        }
        Command::Cancel { id } => {
            context.value(wait::accepted(context.client.cancel_task(id)).await?);
            context.progress.done(&format!("task {id} is cancelled"), "");
            Ok(())
        }
    }
}
