//! Decides which events the holder of a token with a scope may see.
//!
//! For an existing VM, its current labels count, even for old events. For a deleted VM, its last labels count, which
//! are taken from its events. Nodes, templates, peers and the cluster are visible to everyone, except their
//! events about disks, backups, forwards, rules, schedules and single sign-on, which may be of any VM or team. Tokens are not visible,
//! nor is a template whose versions are all hidden.

use super::{
    super::{read::ReadError, rows::vm, view::View},
    BySubject, EventQuery, SubjectKey,
};
use std::collections::BTreeMap;
use waifud_model::{
    event::{Event, EventKind},
    ids::VmId,
    labels::Labels,
    scope::Scope,
};

/// Parts of the names of commands whose events a scope sees only for its own VMs.
const OF_ANY_VM: [&str; 13] = [
    "backup",
    "define_pool",
    "device",
    "disk",
    "forward",
    "net_rules",
    "notify",
    "prune",
    "retention",
    "safety_rule",
    "schedule",
    "sheet",
    "sso",
];

/// Checks many events, but each object only once.
pub(super) struct Visibility<'a> {
    view: View<'a>,
    scope: &'a Scope,
    known: BTreeMap<SubjectKey, bool>,
}

impl<'a> Visibility<'a> {
    pub(super) fn of(view: View<'a>, scope: &'a Scope) -> Self {
        Self { view, scope, known: BTreeMap::new() }
    }

    pub(super) fn includes(&mut self, event: &Event) -> Result<bool, ReadError> {
        if self.scope.is_whole() {
            return Ok(true);
        }
        let key = SubjectKey::from(&event.subject);
        if !matches!(key, SubjectKey::Vm(_)) && OF_ANY_VM.iter().any(|word| event.command.contains(word)) {
            return Ok(false);
        }
        if let Some(visible) = self.known.get(&key) {
            return Ok(*visible);
        }
        let visible = sees(self.view, self.scope, &key)?;
        self.known.insert(key, visible);
        Ok(visible)
    }
}

/// See [`View::sees`].
pub(in crate::state) fn sees(view: View<'_>, scope: &Scope, key: &SubjectKey) -> Result<bool, ReadError> {
    Ok(match key {
        _ if scope.is_whole() => true,
        SubjectKey::Vm(id) => labels(view, *id)?.is_some_and(|labels| scope.has(&labels)),
        SubjectKey::Token(_) => false,
        SubjectKey::Template(name) => {
            let versions = view.template_versions(name)?;
            versions.is_empty() || versions.iter().any(|version| version.is_visible_to(scope))
        }
        SubjectKey::Cluster | SubjectKey::Node(_) | SubjectKey::Peer(_) => true,
    })
}

/// A VM's current or last labels. None if they are unknown, because the event of its creation is no longer stored.
fn labels(view: View<'_>, id: VmId) -> Result<Option<Labels>, ReadError> {
    let sql = format!("SELECT {} FROM vms WHERE id = ?1", vm::BRIEF_COLUMNS);
    if let Some(brief) = view.one(&sql, [id.as_bytes()], vm::read_brief)? {
        return Ok(Some(brief.vm.spec.labels));
    }
    let its = BySubject::Keys(vec![SubjectKey::Vm(id)]);
    let events = view.events(&EventQuery { subject: Some(its), ..EventQuery::first(u32::MAX) })?;
    if events.first().is_none_or(|first| first.kind != EventKind::Created) {
        return Ok(None);
    }
    let mut labels = BTreeMap::new();
    for change in events.into_iter().flat_map(|event| event.changes) {
        let Some(key) = change.field.strip_prefix("labels.") else { continue };
        match change.new {
            Some(value) => labels.insert(key.to_owned(), value),
            None => labels.remove(key),
        };
    }
    // They were valid labels when the events were written.
    Ok(labels.try_into().ok())
}
