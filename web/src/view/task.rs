//! The tasks of all nodes. Each node knows only its own, so the others are asked. A download with a claim is listed from
//! the state, because it continues on another node if its own dies.

use super::actor_text;
use crate::{app::App, caller::Caller, problem::Failure, request::forward::list_of};
use futures::future::join_all;
use waifud_api::{
    paths,
    task::{Task, TaskLine, TaskList, TasksQuery},
};
use waifud_consensus::state::{ReadError, View};
use waifud_control::templates::holder::progress;
use waifud_model::{backup::short_id, scope::Scope, template::Claim, token::Role};
use waifud_tasks::{Kind, Object, Outcome, Record};

/// The tasks that the caller may see, oldest first. With `here`, only those in this node's registry.
pub(crate) async fn list(app: &App, caller: &Caller, query: TasksQuery, here: bool) -> Result<TaskList, Failure> {
    let mut records = app.tasks.records();
    records.retain(|record| query.all || !matches!(record.kind, Kind::Import | Kind::Download));
    records.retain(|record| query.selects(record.id, record.end.is_some()));
    if caller.role < Role::Operator {
        // That of a boot test has the guest's console.
        records.iter_mut().filter(|record| record.kind == Kind::Verify).for_each(|record| record.log.clear());
    }
    let (owned, scope) = (app.clone(), caller.scope.clone());
    let read = app.consensus.read(move |view| {
        let mut tasks = Vec::new();
        for record in records {
            tasks.extend(shown(view, &scope, owned.name.to_string(), record)?);
        }
        let mut claimed = Vec::new();
        for claim in view.claims()? {
            let node = view.node(claim.node)?.map_or_else(|| claim.node.to_string(), |node| node.name.to_string());
            claimed.extend(shown(view, &scope, node, download(&owned, claim))?);
        }
        Ok((tasks, claimed, view.nodes()?))
    });
    let (mut tasks, claimed, mut others) = read.await?;
    let mut silent = Vec::new();
    if !here {
        others.retain(|node| node.id != app.node);
        let path = paths::queried(paths::TASKS, &query);
        let answers = join_all(others.iter().map(|node| list_of::<Vec<Task>>(app, caller, node.id, &path))).await;
        for (node, answer) in others.into_iter().zip(answers) {
            match answer {
                Some(theirs) => tasks.extend(theirs),
                None => silent.push(node.name),
            }
        }
        tasks.retain(|task| claimed.iter().all(|claim| claim.id != task.id));
        tasks.extend(claimed.into_iter().filter(|task| query.selects(task.id, false)));
        tasks.sort_by_key(|task| task.started_at);
    }
    Ok(TaskList { tasks, silent })
}

fn download(app: &App, claim: Claim) -> Record {
    Record {
        progress: progress(app, &claim),
        id: claim.id,
        kind: Kind::Download,
        object: Object::Template(claim.job.template),
        detail: claim.job.file.url,
        by: claim.by,
        started_at: claim.since,
        log: Vec::new(),
        end: None,
        paused_ms: None,
    }
}

/// None if the task is outside the scope.
fn shown(view: &View<'_>, scope: &Scope, node: String, record: Record) -> Result<Option<Task>, ReadError> {
    let Record { id, kind, object, detail, by, started_at, progress, log, end, paused_ms } = record;
    let (object, is_visible) = match object {
        Object::Vm(id) => match view.vm(id)? {
            Some(vm) => (format!("vm/{}", vm.name), scope.has(&vm.spec.labels)),
            None => (format!("vm/{id}"), scope.is_whole()),
        },
        Object::NewVm(name) => (format!("vm/{name}"), scope.is_whole()),
        Object::Template(name) => (format!("template/{name}"), true),
        Object::Backup(id) => {
            (format!("backup/{}", short_id(id)), scope.is_whole() || view.try_backup(scope, id, None)?.is_ok())
        }
        Object::Target(name) => (format!("target/{name}"), scope.is_whole()),
        Object::Cluster => ("cluster".to_owned(), scope.is_whole()),
    };
    if !is_visible {
        return Ok(None);
    }
    Ok(Some(Task {
        id,
        kind: kind.name().to_owned(),
        object,
        detail,
        node,
        started_at: started_at.into(),
        started_by: by.map(|actor| actor_text(view, actor)).transpose()?,
        done: progress.map(|progress| progress.done),
        total: progress.and_then(|progress| progress.total),
        log: log.into_iter().map(|(at, text)| TaskLine { at: at.into(), text }).collect(),
        paused_ms,
        ended_at: end.as_ref().map(|end| end.at.into()),
        result: end.as_ref().map(|end| end.outcome.name().to_owned()),
        error: end.and_then(|end| if let Outcome::Failed(error) = end.outcome { Some(error) } else { None }),
    }))
}
