//! Refreshes templates regularly, and lets their old versions expire. Only the leader does it, so that a cluster asks
//! each server once. All waiting uses the monotonic clock.

use super::refresh;
use crate::{Control, error::ControlError, ports::draw, propose::Author};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};
use waifud_model::{command::Command, name::TemplateName, template::TemplateCommand};
use waifud_tasks::Next;

/// The time between two rounds. Failed refreshes are repeated in the next one, and a cluster that is switched off every
/// night gets its refresh in the first.
const ROUND: Duration = Duration::from_mins(30);

pub(super) async fn run(control: Control) {
    let interval = ROUND.min(control.upstreams.every);
    sleep(jittered(&control, interval)).await;
    let mut due = BTreeMap::new();
    let work = control.periodic.work("template refresh", interval);
    work.run(async move || {
        if control.consensus.status().borrow().leader == Some(control.node) {
            round(&control, &mut due).await?;
        } else {
            control.upstreams.failures.lock().clear();
        }
        Ok(Next::After(jittered(&control, interval)))
    })
    .await;
}

async fn round(control: &Control, due: &mut BTreeMap<TemplateName, Instant>) -> Result<(), ControlError> {
    let mut failures = BTreeMap::new();
    due.retain(|_, at| *at > Instant::now());
    for settings in control.consensus.read(|view| view.all_template_settings()).await? {
        let template = settings.template;
        expire(control, &template).await?;
        if !settings.auto_refresh || settings.follows.is_none() || due.contains_key(&template) {
            continue;
        }
        if let Err(error) = refresh::run(control, &Author::node(control), template.clone()).await {
            let error = error.to_string();
            tracing::warn!(%template, error, "could not refresh a template");
            failures.insert(template, error);
        } else {
            due.insert(template, Instant::now() + jittered(control, control.upstreams.every));
        }
    }
    *control.upstreams.failures.lock() = failures;
    Ok(())
}

/// Deletes the old versions that have become unused since the last version was added.
async fn expire(control: &Control, template: &TemplateName) -> Result<(), ControlError> {
    let name = template.clone();
    let now = control.clock.now();
    if !control.consensus.read(move |view| view.expired_versions(&name, now)).await?.is_empty() {
        Author::node(control)
            .propose(&control.consensus, Command::Template(TemplateCommand::Expire(template.clone())))
            .await?;
    }
    Ok(())
}

/// Between 90 and 110 % of a time, so that clusters do not ask a server at the same moment.
fn jittered(control: &Control, time: Duration) -> Duration {
    let random = u16::from_be_bytes(draw(control.random.as_ref()));
    time.mul_f64(0.9 + 0.2 * f64::from(random) / f64::from(u16::MAX))
}
