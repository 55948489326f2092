//! Boot tests: runs those that schedules ask for as a request would, and finds the pictures of their screens.

use super::restore::plan_trial;
use crate::{
    app::{App, Parts},
    caller::Caller,
    problem::Failure,
    request::forward::{ANSWER_MAX, WHILE_ALIVE, at_node},
    view,
};
use async_trait::async_trait;
use axum::body::to_bytes;
use http::{HeaderMap, Method};
use std::{sync::Arc, time::Duration};
use waifud_api::{backup::VerifyQuery, paths, problem::Problem, task::TasksQuery};
use waifud_control::{
    boot_tests::Tester,
    error::ControlError,
    ports::{Awaited, BackupsError},
};
use waifud_model::{
    backup::{BOOTS_WITHIN, Backup, short_id},
    digest::Sha256,
    name::NodeName,
};
use waifud_tasks::Kind;

const WITHIN_MAX: u32 = 24 * 3600;

pub(crate) fn awaited(query: &VerifyQuery) -> Result<Awaited, ControlError> {
    if query.within.is_some_and(|seconds| !(1..=WITHIN_MAX).contains(&seconds)) {
        return Err(ControlError::Field { field: "within", why: "it must be between a second and a day".to_owned() });
    }
    Ok(Awaited {
        text: query.expect.clone().filter(|text| !text.is_empty()),
        within: query.within.map_or(BOOTS_WITHIN, |seconds| Duration::from_secs(seconds.into())),
    })
}

/// The node that has the picture of a backup's last test. The backup may have expired.
pub(crate) async fn screen_node(app: &App, id: Sha256) -> Result<NodeName, Failure> {
    let all = app.consensus.read(|view| view.backups()).await?;
    let tests = all.into_iter().filter_map(|backup| backup.proof.boot_test).filter(|test| test.backup == id);
    Ok(tests.max_by_key(|test| test.at).and_then(|test| test.screen_on).ok_or_else(|| no_screen(id))?)
}

pub(crate) fn no_screen(id: Sha256) -> BackupsError {
    let id = short_id(id);
    BackupsError::Missing(format!(
        "backup {id} has no picture of a boot test; take one: waifuctl backup verify {id} --boot"
    ))
}

#[async_trait]
impl Tester for Parts {
    async fn is_busy(self: Arc<Self>) -> bool {
        let running = view::task::list(&self, &Caller::of_node(self.node), TasksQuery::default(), false).await;
        running
            .is_ok_and(|all| all.tasks.iter().any(|task| task.kind == Kind::Verify.name() && task.started_by.is_some()))
    }

    async fn test(self: Arc<Self>, backup: &Backup) -> Result<(), String> {
        run(&self, backup).await.map_err(|failure| {
            let Problem { detail, nodes, .. } = failure.problem();
            let reasons = nodes.iter().map(|one| format!("; {} {}", one.node, one.reason));
            detail + &String::from_iter(reasons)
        })
    }
}

async fn run(app: &App, backup: &Backup) -> Result<(), Failure> {
    let caller = Caller::of_node(app.node);
    let query = VerifyQuery { boot: true, ..VerifyQuery::default() };
    let plan = plan_trial(app, backup.clone(), None).await?;
    if plan.node == app.name {
        return Ok(app.backups.boot(backup, &plan.vm, &awaited(&query)?, caller.actor).await?);
    }
    let node =
        app.consensus.read(move |view| view::find_node(view, &plan.node)).await?.map_err(ControlError::Missing)?;
    let path = paths::queried(&paths::backup(paths::BACKUP_VERIFY, backup.id), &query);
    let answer = at_node(app, &caller, &node, Method::POST, path, &HeaderMap::new(), WHILE_ALIVE).await?;
    if answer.status().is_success() {
        return Ok(());
    }
    let problem =
        to_bytes(answer.into_body(), ANSWER_MAX).await.ok().and_then(|body| serde_json::from_slice(&body).ok());
    let broken = || Failure::Silent { node: node.name, why: "its answer broke off".to_owned() };
    Err(problem.map_or_else(broken, Failure::Forwarded))
}
