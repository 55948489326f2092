//! Reads the safety rules, for `safety` and `replicate`.

use crate::{context::Context, exit::Failure};
use waifud_api::object::SafetyRuleSpec;
use waifud_model::labels::Labels;

pub(super) async fn rules(context: &Context) -> Result<Vec<SafetyRuleSpec>, Failure> {
    super::objects::list(context).await
}

/// Whether a rule gives a replica to VMs with these labels. None for a token with a scope, which cannot read the rules.
pub(super) async fn asks_for_replica(context: &Context, labels: &Labels) -> Result<Option<bool>, Failure> {
    let covers = |rule: &SafetyRuleSpec| rule.labels.as_ref().is_none_or(|wanted| labels.contains_all(wanted));
    match rules(context).await {
        Err(failure) if failure.problem().is_some_and(|problem| problem.status == 403) => Ok(None),
        all => Ok(Some(all?.iter().any(|rule| rule.replica.is_some() && covers(rule)))),
    }
}
