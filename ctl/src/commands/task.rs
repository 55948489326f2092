//! `task`: lists, shows, waits for and cancels the work that takes long.

use crate::{
    context::Context,
    exit::Failure,
    output::Select,
    views::task::{WithResult, details, progress},
    wait,
};
use std::time::Duration;
use waifud_api::{
    client::Answer,
    exit::Exit,
    task::{Task, TaskList, TasksQuery},
};
use waifud_model::ids::TaskId;

const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the running tasks
    #[command(before_help = "Examples:
  waifuctl task list
  waifuctl task list --all result=failed")]
    List {
        /// Also the tasks that ended in the last day, with their results
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        select: Select,
    },
    /// Show a task with its log and its result
    #[command(before_help = "Examples:
  waifuctl task show 5f0c21ab01cd9f3c")]
    Show {
        /// Task
        id: TaskId,
    },
    /// Wait until a task ends; fails unless the task succeeds
    #[command(before_help = "Examples:
  waifuctl task wait 5f0c21ab01cd9f3c --timeout 2h")]
    Wait {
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
        Command::List { all, select } => {
            let query = TasksQuery { all: true, running: !all, id: None };
            let TaskList { tasks, silent } = context.value(context.client.find_tasks(query).await?);
            if all {
                context.out.list(&select.keep(tasks.into_iter().map(WithResult).collect())?)?;
            } else {
                context.out.list(&select.keep(tasks)?)?;
            }
            for node in silent {
                context.hint(&format!("{node} does not answer, so its tasks are missing here"));
            }
        }
        Command::Show { id } => {
            let task = find(context, id).await?;
            context.out.one(&task, |style| details(&task, style))?;
        }
        Command::Wait { id } => wait_for(context, id).await?,
        Command::Cancel { id } => {
            context.value(wait::accepted(context.client.cancel_task(id)).await?);
            context.progress.done(&format!("task {id} is cancelled"), "");
        }
    }
    Ok(())
}

const fn only(id: TaskId) -> TasksQuery {
    TasksQuery { all: true, running: false, id: Some(id) }
}

async fn find(context: &Context, id: TaskId) -> Result<Task, Failure> {
    let TaskList { mut tasks, silent } = context.value(context.client.find_tasks(only(id)).await?);
    let hint = match silent.first() {
        Some(node) => format!("it may be on {node}, which does not answer"),
        None => "waifuctl task list --all".to_owned(),
    };
    tasks.pop().ok_or_else(|| Failure::ended(Exit::NotFound, format!("no task {id}"), hint))
}

async fn wait_for(context: &Context, id: TaskId) -> Result<(), Failure> {
    let (mut title, mut node) = (format!("task {id}"), None);
    let phase = context.progress.phase(&title);
    let ended = async {
        loop {
            let Answer { value: TaskList { mut tasks, silent }, freshness } =
                context.client.find_tasks(only(id)).await?;
            let task = tasks.pop();
            if let Some(task) = &task {
                (title, node) = (format!("{} of {}", task.kind, task.object), Some(task.node.clone()));
            }
            // A task that no node has shown yet may be on any silent one.
            let silent = silent.iter().find(|silent| node.as_ref().is_none_or(|node| silent.as_str() == node));
            match (task, silent) {
                (Some(task), _) if task.result.is_none() => phase.doing(&format!("{title}: {}", progress(&task))),
                (None, Some(silent)) => phase.doing(&format!("{title}: {silent} does not answer")),
                (ended, _) => return Ok(Answer { value: ended, freshness }),
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let why = match wait::job(context, ended).await?.map(|task| (task.result.unwrap_or_default(), task.error)) {
        Some((result, _)) if result == "done" => {
            phase.done(&format!("the {title} is done"), "");
            return Ok(());
        }
        Some((_, Some(error))) => format!("failed: {error}"),
        Some((result, None)) => format!("was {result}"),
        None if node.is_none() => {
            return Err(Failure::ended(Exit::NotFound, format!("no task {id}"), "waifuctl task list --all"));
        }
        None => "has ended, but its node keeps no result".to_owned(),
    };
    Err(Failure::ended(Exit::Failed, format!("the {title} {why}"), "waifuctl task list --all"))
}
