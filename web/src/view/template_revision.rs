//! The revision of a template, for conditional requests.

use crate::{problem::Failure, request::conditional::Revision};
use waifud_api::template as wire;
use waifud_consensus::Handle;
use waifud_control::ports::Observed;
use waifud_model::{name::TemplateName, scope::Scope, template::TemplateVersion};

/// The revision of a template, which covers the list of its versions and their systems.
pub(crate) fn revision(versions: &[TemplateVersion]) -> Result<Revision, Failure> {
    let systems: Vec<_> = versions.iter().map(|version| &version.system).collect();
    let versions: Vec<_> = versions.iter().map(|version| (&version.template, version.version)).collect();
    // Nodes of 0.4.0 must compute the same revision.
    if systems.iter().all(|system| system.is_unknown()) {
        Revision::of(&versions)
    } else {
        Revision::of(&(versions, systems))
    }
}

pub(crate) async fn one(
    consensus: &Handle,
    observed: &Observed,
    scope: Scope,
    name: TemplateName,
) -> Result<(wire::Template, Revision), Failure> {
    let (shown, versions) = waifud_control::view::template::one(consensus, observed, scope, name).await?;
    Ok((shown, revision(&versions)?))
}
