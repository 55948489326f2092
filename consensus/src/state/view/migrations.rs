//! Finds out from events how moves to other nodes and replicas have ended.

use super::{
    super::{
        events::{BySubject, EventQuery, SubjectKey},
        read::ReadError,
    },
    View,
};
use waifud_model::{
    event::Event,
    ids::{TaskId, VmId},
    migration::MigrationPhase,
};

fn has(event: &Event, field: &str, value: impl ToString) -> bool {
    let value = Some(value.to_string());
    event.changes.iter().any(|change| change.field == field && change.new == value)
}

impl View<'_> {
    /// The last phase of a move. None while it runs, and if the state has forgotten it.
    pub fn migration_end(&self, vm: VmId, id: TaskId) -> Result<Option<MigrationPhase>, ReadError> {
        let events = self.events_of(vm)?;
        let was_reached = |end: &_| events.iter().any(|event| has(event, "task", id) && has(event, "migration", end));
        Ok([MigrationPhase::Switched, MigrationPhase::Undone].into_iter().find(was_reached))
    }

    /// The last reboot of hosts in turn, unless it was cancelled.
    pub fn reboot(&self) -> Result<Option<waifud_model::reboot::Reboot>, ReadError> {
        crate::state::rows::named::one(*self, "")
    }

    /// Whether a user has deleted this replica, or its VM.
    pub fn has_replica_ended(&self, vm: VmId, id: TaskId) -> Result<bool, ReadError> {
        let is_deleted = self.vm(vm)?.is_none() && self.was_deleted(vm)?;
        Ok(is_deleted || self.events_of(vm)?.iter().any(|event| has(event, "ended", id)))
    }

    /// Whether this replica has ended because its node was lost, and another one was complete.
    pub fn is_replica_surplus(&self, vm: VmId, id: TaskId) -> Result<bool, ReadError> {
        Ok(self.events_of(vm)?.iter().any(|event| has(event, "surplus", id)))
    }

    pub(in crate::state) fn has_moved(&self, vm: VmId) -> Result<bool, ReadError> {
        let is_move =
            |event: &Event| has(event, "migration", MigrationPhase::Switched) || event.command == "fail_over_vm";
        Ok(self.events_of(vm)?.iter().any(is_move))
    }

    fn events_of(&self, vm: VmId) -> Result<Vec<Event>, ReadError> {
        let subject = Some(BySubject::Keys(vec![SubjectKey::Vm(vm)]));
        self.events(&EventQuery { subject, ..EventQuery::first(u32::MAX) })
    }
}
