//! The rules that give VMs a replica and automatic failover.

use super::{Found, Job, Result, Served, seconds, wrong};
use crate::{app::App, auth::roles::Access};
use waifud_api::object::SafetyRuleSpec;
use waifud_control::safety::room::{Effects, effects};
use waifud_model::{
    command::Command,
    failover::FailoverPolicy,
    safety::{SafetyCommand, SafetyRule},
    scope::Scope,
    time::with_unit,
};

impl Served for SafetyRuleSpec {
    const READS: Access = Access::VIEWER;
    const WRITES: Access = Access::OPERATOR;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        Ok(app
            .consensus
            .read(|view| view.settings())
            .await?
            .safety_rules
            .into_iter()
            .map(spec)
            .map(Found::new)
            .collect())
    }

    async fn identify(self, _: &Job<'_>) -> Result<Self> {
        if (self.all == Some(true)) == self.labels.as_ref().is_some_and(|labels| !labels.is_empty()) {
            return Err(wrong("labels", "give either labels or all"));
        }
        Ok(self)
    }

    async fn complete(self, _: &Job<'_>, _: Option<&Self>) -> Result<Self> {
        record(&self).map(spec)
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        let rule = record(self)?;
        let effects = effects(job.app, &rule.labels, Some(&rule)).await?;
        change(job, SafetyCommand::SetRule(rule), effects).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        let labels = record(self)?.labels;
        let effects = effects(job.app, &labels, None).await?;
        change(job, SafetyCommand::DeleteRule(labels), effects).await
    }
}

async fn change(job: &mut Job<'_>, command: SafetyCommand, effects: Effects) -> Result<()> {
    job.propose(Command::Safety(command)).await?;
    job.notes.extend(effects.notes);
    job.losses.extend(effects.losses);
    Ok(())
}

fn spec(SafetyRule { labels, replica, is_automatic, max_loss }: SafetyRule) -> SafetyRuleSpec {
    SafetyRuleSpec {
        replica: replica.map(with_unit),
        failover: is_automatic.then_some(FailoverPolicy::Automatic),
        max_loss: max_loss.get().map(|_| max_loss),
        ..SafetyRuleSpec::of(labels)
    }
}

fn record(spec: &SafetyRuleSpec) -> Result<SafetyRule> {
    Ok(SafetyRule {
        labels: spec.labels.clone().unwrap_or_default(),
        replica: seconds("replica", spec.replica.as_deref())?,
        is_automatic: spec.failover == Some(FailoverPolicy::Automatic),
        max_loss: spec.max_loss.unwrap_or_default(),
    })
}
