//! Finds out from events which of a VM's disks a user has deleted, and which a guest has used. A missing record does
//! not prove a deletion: a state that was restored from a backup is older than some disks, and a node that was
//! removed by force may come back with the only copy of one.
//!
//! The functions read the stored events of one VM. If none are stored, the answer is *no*.

use super::{
    super::{read::ReadError, view::View},
    BySubject, EventQuery, SubjectKey,
};
use waifud_model::{
    event::{Change, Event, EventKind},
    ids::{Generation, VmId},
    name::DiskName,
};

/// The commands that delete a VM on request, and that confirm the deletion. Removing a node by force deletes the
/// records of its VMs by another command. A release counts only once it is confirmed: until then, the disks are needed.
const DELETIONS: [&str; 2] = ["delete_vm", "confirm_vm_gone"];

/// The commands that give a VM a record with disks that may exist already.
const BEGINNINGS: [&str; 3] = ["create_vm", "import_vm", "adopt_vm"];
/// The commands that show that a VM had its disks, even if it was never started.
const HAD_DISKS: [&str; 3] = ["create_backup", "restore_backup", "adopt_vm"];

/// The fields in events of a VM that are not part of its record.
const BESIDE_THE_RECORD: [&str; 22] = [
    "snapshot",
    "schedule",
    "retention",
    "storage",
    "backup",
    "backup_schedule",
    "backup_failed",
    "migration",
    "migration_to",
    "task",
    "error",
    "stays",
    "replica",
    "comparisons",
    "ended",
    "next_replica",
    "surplus",
    "origin_of_replica",
    "unmet",
    "lease",
    "unprotected",
    "forward",
];

/// The events of a VM since it was created.
fn events(view: View<'_>, vm: VmId) -> Result<Vec<Event>, ReadError> {
    let subject = Some(BySubject::Keys(vec![SubjectKey::Vm(vm)]));
    let mut events = view.events(&EventQuery { subject, ..EventQuery::first(u32::MAX) })?;
    let created = events.iter().rposition(|event| BEGINNINGS.contains(&event.command.as_str())).unwrap_or(0);
    Ok(events.split_off(created))
}

/// See [`View::was_deleted`].
pub(in crate::state) fn was_deleted(view: View<'_>, vm: VmId) -> Result<bool, ReadError> {
    Ok(events(view, vm)?.iter().any(|event| DELETIONS.contains(&event.command.as_str())))
}

/// See [`View::was_deleted_for_good`].
pub(in crate::state) fn was_deleted_for_good(view: View<'_>, vm: VmId) -> Result<bool, ReadError> {
    let is_it =
        |event: &Event| event.command == "delete_vm" && event.changes.iter().any(|change| change.field == "now");
    Ok(view.vm(vm)?.is_none() && events(view, vm)?.iter().any(is_it))
}

/// See [`View::was_disk_removed`]. Events do not contain the generation that they resulted in, so it is counted back
/// from the current one.
pub(in crate::state) fn was_removed(
    view: View<'_>,
    vm: VmId,
    disk: &DiskName,
    born: Generation,
) -> Result<bool, ReadError> {
    let Some(record) = view.vm(vm)? else { return was_deleted(view, vm) };
    let (mut generation, mut removed) = (record.generation, false);
    for event in events(view, vm)?.iter().rev() {
        if BEGINNINGS.contains(&event.command.as_str()) {
            return Ok(removed);
        }
        for change in about(event, disk) {
            match (&change.old, &change.new) {
                (Some(_), None) => removed = true,
                (None, Some(_)) if generation == born => return Ok(removed),
                // Another disk with this name was added and removed. A disk that was created with the VM is older
                // than all of those.
                (None, Some(_)) => removed &= born == Generation::FIRST,
                _ => {}
            }
        }
        let jump = event.changes.iter().find(|change| change.field == "generation");
        if let Some(before) = jump.and_then(|change| change.old.as_ref()?.to_string().parse().ok()) {
            generation = Generation(before);
        } else if moves_generation(event) {
            generation = Generation(generation.0.saturating_sub(1));
        }
        if generation < born {
            return Ok(false);
        }
    }
    Ok(removed && born == Generation::FIRST)
}

/// See [`View::was_disk_used`].
pub(in crate::state) fn was_used(view: View<'_>, vm: VmId, disk: Option<&DiskName>) -> Result<bool, ReadError> {
    let came = |event: &Event| match disk {
        Some(disk) => about(event, disk).any(|change| change.old.is_none()),
        None => event.changes.iter().any(|change| change.field == "disk_life"),
    };
    let events = events(view, vm)?;
    let since = events.iter().rposition(came).unwrap_or(0);
    Ok(events
        .iter()
        .skip(since)
        .any(|event| event.kind == EventKind::Started || HAD_DISKS.contains(&event.command.as_str())))
}

fn about<'a>(event: &'a Event, disk: &DiskName) -> impl Iterator<Item = &'a Change> + use<'a> {
    let field = format!("disks.{disk}");
    event.changes.iter().filter(move |change| change.field == field)
}

/// Whether the event increased the VM's generation. Repeated commands do not, and neither do observations of a node,
/// unless they changed the desired state.
fn moves_generation(event: &Event) -> bool {
    match event.kind {
        EventKind::Changed => event.changes.iter().any(|change| !BESIDE_THE_RECORD.contains(&change.field.as_str())),
        EventKind::Stopped => event.changes.iter().any(|change| change.field == "desired"),
        _ => false,
    }
}
