//! Refreshes templates regularly, and lets their old versions expire. Only the leader does it, so that a cluster asks
//! each server once. All waiting uses the monotonic clock.

use super::refresh;
use crate::{app::App, ops::Author, ports::draw, problem::Failure};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_common::mutex::lock;
use waifud_model::{command::Command, name::TemplateName, template::TemplateCommand};
use waifud_tasks::Next;

/// The time between two rounds. Failed refreshes are repeated in the next one, and a cluster that is switched off every
/// night gets its refresh in the first.
const ROUND: Duration = Duration::from_mins(30);

pub(super) async fn run(app: App) {
    let interval = ROUND.min(app.upstreams.every);
    sleep(jittered(&app, interval)).await;
    let mut due = BTreeMap::new();
    let work = app.periodic.work("template refresh", interval);
    work.run(async move || {
        if app.consensus.status().borrow().leader == Some(app.node) {
            round(&app, &mut due).await.map_err(|failure| failure.problem().detail)?;
        } else {
            lock(&app.upstreams.failures).clear();
        }
        Ok(Next::After(jittered(&app, interval)))
    })
    .await;
}

async fn round(app: &App, due: &mut BTreeMap<TemplateName, Instant>) -> Result<(), Failure> {
    let mut failures = BTreeMap::new();
    due.retain(|_, at| *at > Instant::now());
    for settings in app.consensus.read(|view| view.all_template_settings()).await? {
        let template = settings.template;
        expire(app, &template).await?;
        if !settings.auto_refresh || settings.follows.is_none() || due.contains_key(&template) {
            continue;
        }
        if let Err(failure) = refresh::run(app, &Author::node(app), template.clone()).await {
            let error = failure.problem().detail;
            tracing::warn!(%template, error, "could not refresh a template");
            failures.insert(template, error);
        } else {
            due.insert(template, Instant::now() + jittered(app, app.upstreams.every));
        }
    }
    *lock(&app.upstreams.failures) = failures;
    Ok(())
}

/// Deletes the old versions that have become unused since the last version was added.
async fn expire(app: &App, template: &TemplateName) -> Result<(), Failure> {
    let (name, now) = (template.clone(), app.clock.now());
    if !app.consensus.read(move |view| view.expired_versions(&name, now)).await?.is_empty() {
        Author::node(app).propose(&app.consensus, Command::Template(TemplateCommand::Expire(template.clone()))).await?;
    }
    Ok(())
}

/// Between 90 and 110 % of a time, so that clusters do not ask a server at the same moment.
fn jittered(app: &App, time: Duration) -> Duration {
    let random = u16::from_be_bytes(draw(app.random.as_ref()));
    time.mul_f64(0.9 + 0.2 * f64::from(random) / f64::from(u16::MAX))
}
