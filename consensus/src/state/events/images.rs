//! Finds deleted template versions in the event history. An image without a template may also be newer than a state
//! that was restored from a backup, so a missing record does not prove a deletion.

use super::{
    super::{read::ReadError, view::View},
    BySubject, EventQuery,
};
use std::collections::BTreeSet;
use waifud_model::{digest::Blake3, event::SubjectKind};

/// See [`View::deleted_versions`].
pub(in crate::state) fn deleted_versions(view: View<'_>) -> Result<BTreeSet<Blake3>, ReadError> {
    let subject = Some(BySubject::Kind(SubjectKind::Template));
    let events = view.events(&EventQuery { subject, ..EventQuery::first(u32::MAX) })?;
    let changes = events.iter().flat_map(|event| &event.changes);
    let gone = changes.filter(|change| matches!(change.field.as_str(), "version" | "image") && change.new.is_none());
    Ok(gone.filter_map(|change| change.old.as_ref()?.parse().ok()).collect())
}
