//! Compares the note of a VM with the state.

use super::{Note, Notes};
use std::sync::atomic::Ordering;
use waifud_consensus::state::{BySubject, EventQuery, ReadError, SubjectKey, View};
use waifud_model::{
    event::Event,
    ids::VmId,
    storage::{DiskSet, Lead},
    vm::{Phase, Vm},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The state follows from the note.
    Known,
    /// It does not, but the node has nothing that the state lacks.
    Settled,
    Ahead(Lead),
    /// The record asks for a deletion that was undone since.
    Undeleted,
    /// The record names this node, but the VM has moved away since.
    Left,
}

impl Comparison {
    pub(super) const fn lead(self) -> Option<Lead> {
        match self {
            Self::Known | Self::Settled | Self::Left => None,
            Self::Ahead(lead) => Some(lead),
            Self::Undeleted => Some(Lead::Disks),
        }
    }
}

pub(super) fn events(view: &View<'_>, vm: VmId, query: EventQuery) -> Result<Vec<Event>, ReadError> {
    view.events(&EventQuery { subject: Some(BySubject::Keys(vec![SubjectKey::Vm(vm)])), ..query })
}

impl Notes {
    pub(super) fn judge(&self, view: &View<'_>, note: &Note, record: Option<&Vm>) -> Result<Comparison, ReadError> {
        let was = &note.vm;
        match record {
            _ if note.has_left && record.is_none_or(|record| record.node != self.me) => return Ok(Comparison::Settled),
            Some(record) if record.node != self.me && (was.node != self.me || was.phase == Phase::Deleting) => {
                return Ok(Comparison::Settled);
            }
            Some(_) if note.is_confirmed.load(Ordering::Relaxed) => return Ok(Comparison::Known),
            None if was.phase == Phase::Deleting => return Ok(Comparison::Settled),
            None if note.cluster != self.cluster => return Ok(Comparison::Ahead(Lead::OtherCluster)),
            _ => {}
        }
        let mut later = events(view, was.id, EventQuery::first(u32::MAX))?;
        let is_known = later.iter().any(|event| Some((event.index, event.at)) == note.event);
        let (index, at) = note.event.unwrap_or_default();
        // Log time follows the clock, so these are the events since the older state was put back.
        later.retain(|event| event.at > at);
        let has = |commands: &[&str]| later.iter().any(|event| commands.contains(&event.command.as_str()));
        let Some(record) = record else {
            let is_deleted = has(&["delete_vm", "confirm_vm_gone"]);
            return Ok(if is_deleted { Comparison::Settled } else { Comparison::Ahead(Lead::Disks) });
        };
        let may_be_dropped = note.event.is_none() || view.events_forgotten()?.is_some_and(|edge| edge.index > index);
        if is_known || (may_be_dropped && record.generation >= was.generation && view.ahead(was.id)?.is_none()) {
            note.is_confirmed.store(true, Ordering::Relaxed);
            return Ok(Comparison::Known);
        }
        if note.has_left || record.node != self.me {
            let has_moved = later.iter().flat_map(|event| &event.changes).any(|change| change.field == "node");
            // After a takeover both histories go on, so the note may be later than a failover that it does not know.
            let has_failed_over = record.moves.epoch > was.moves.epoch;
            return Ok(match has_moved || has_failed_over || has(&["adopt_vm", "delete_vm"]) {
                true => Comparison::Settled,
                false if note.has_left => Comparison::Left,
                false => Comparison::Ahead(Lead::Disks),
            });
        }
        if has(&["adopt_vm", "create_vm"]) {
            return Ok(Comparison::Settled);
        }
        if record.phase == Phase::Deleting && was.phase == Phase::Live && !has(&["delete_vm"]) {
            return Ok(Comparison::Undeleted);
        }
        // Both histories may have given the same name to different disks.
        let mut changes = later.iter().flat_map(|event| &event.changes);
        let has_new_disks = changes.any(|change| change.field == "disk_life" || change.field.starts_with("disks."));
        if has_new_disks || DiskSet::of(record) != DiskSet::of(was) || !record.has_guest_of(was) {
            return Ok(Comparison::Ahead(Lead::Disks));
        }
        let overtaken = record.clone().with_counters_of(was);
        let is_ahead = overtaken != *record || (record.generation <= was.generation && record != was);
        Ok(if is_ahead { Comparison::Ahead(Lead::Counters) } else { Comparison::Settled })
    }
}
