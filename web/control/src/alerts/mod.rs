//! Tells people when a problem has lasted, and when it is over.
//!
//! Each node judges itself and its VMs, and the leader judges the rest. A node queues its message first, and records the
//! alert when there is a quorum. Until then it remembers the change by itself.

mod losses;
mod problems;
mod watch;

pub(crate) use losses::listed;

use super::propose::Author;
use crate::{Control, error::ControlError, ports::Notifier};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use waifud_api::doctor::{Finding, Verdict};
use waifud_model::{backup::BackupCommand, command::Command};
use waifud_tasks::Next;
use watch::{Report, Watch};

const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub async fn maintain(control: Control, notifier: Arc<impl Notifier>) {
    let mut watch = Watch::default();
    let work = control.periodic.work("alerts", LOOK_EVERY).run(async move || {
        round(&control, &*notifier, &mut watch).await?;
        Ok(Next::Interval)
    });
    work.await;
}

async fn round(control: &Control, notifier: &impl Notifier, watch: &mut Watch) -> Result<(), ControlError> {
    let (settings, recorded) = control.consensus.read(|view| Ok((view.notify()?, view.alerts()?))).await?;
    if !settings.reaches_anyone() {
        *watch = Watch::default();
        return Ok(());
    }
    let mut open: BTreeMap<_, _> = recorded.into_iter().map(|alert| (alert.key(), alert)).collect();
    let mut unrecorded = notifier.unrecorded();
    for change in &unrecorded {
        let key = change.alert().key();
        let after = change.after(open.remove(&key));
        open.extend(after.map(|alert| (key, alert)));
    }
    let found = problems::examine(control, &open).await?;
    let (changes, mut reports) = watch.look(&found, &open, control.clock.now());
    if !changes.is_empty() {
        unrecorded.extend(changes);
        add_findings(control, &mut reports).await;
        notifier.post(watch::notices(&reports, &found.cluster), unrecorded.clone()).await;
    }
    if !unrecorded.is_empty() && found.has_quorum {
        Author::node(control)
            .propose(&control.consensus, Command::Backup(BackupCommand::ChangeAlerts(unrecorded)))
            .await?;
        notifier.post(Vec::new(), Vec::new()).await;
    }
    Ok(())
}

/// Adds the doctor's findings to the messages, so that the reader need not run it.
async fn add_findings(control: &Control, reports: &mut [Report]) {
    if reports.iter().all(|report| report.problem.topic.is_none()) {
        return;
    }
    let mut findings = control.doctor.examine().await;
    findings.retain(|finding| finding.verdict >= Verdict::Warning);
    for Report { problem, .. } in reports {
        let Some(topic) = &problem.topic else { continue };
        let is_about = |finding: &&Finding| {
            finding.name() == *topic || finding.seen.split([' ', ',', ':', ';']).any(|word| word == topic)
        };
        let texts = findings.iter().filter(is_about).map(|Finding { seen, means, remedy, .. }| {
            let remedy = remedy.as_ref().map(|remedy| format!("To do: {remedy}"));
            Vec::from_iter([Some(seen.clone()), means.clone(), remedy].into_iter().flatten()).join("\n")
        });
        let texts: Vec<_> = texts.collect();
        if !texts.is_empty() {
            problem.body = texts.join("\n\n");
        }
    }
}
