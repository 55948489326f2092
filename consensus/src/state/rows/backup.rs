//! Backups as rows, and the names of the other records about them.

use super::{super::stop::Stop, Cells, ReadError, named::Named};
use rusqlite::{Connection, Row, params};
use waifud_model::{
    backup::{Backup, BackupSchedule, FailedBackup, Notify, Target},
    digest::Sha256,
    ids::VmId,
    name::TargetName,
    storage::ScheduleTarget,
};

impl Named for Target {
    const TABLE: &'static str = "backup_targets";

    fn name(&self) -> String {
        self.name.to_string()
    }
}

impl Named for BackupSchedule {
    const TABLE: &'static str = "backup_schedules";

    fn name(&self) -> String {
        schedule_name(&self.target, self.vms.as_ref())
    }
}

impl Named for FailedBackup {
    const TABLE: &'static str = "backup_failures";

    fn name(&self) -> String {
        failure_name(&self.target, self.vm)
    }
}

impl Named for Notify {
    const TABLE: &'static str = "notify";

    fn name(&self) -> String {
        String::new()
    }
}

pub(in crate::state) fn schedule_name(target: &TargetName, vms: Option<&ScheduleTarget>) -> String {
    vms.map_or_else(|| target.to_string(), |vms| format!("{target} {vms}"))
}

pub(in crate::state) fn failure_name(target: &TargetName, vm: Option<VmId>) -> String {
    format!("{target} {}", key(vm))
}

pub(in crate::state) fn key(guest: Option<VmId>) -> String {
    guest.map(|guest| guest.to_string()).unwrap_or_default()
}

pub(in crate::state) fn read(row: &Row<'_>) -> Result<Backup, ReadError> {
    Cells::of("backups", row).packed()
}

pub(in crate::state) fn put(db: &Connection, backup: &Backup) -> Result<(), Stop> {
    db.prepare_cached("INSERT OR REPLACE INTO backups (id, guest, record) VALUES (?1, ?2, ?3)")?.execute(params![
        backup.id.0,
        key(backup.guest()),
        rmp_serde::to_vec_named(backup)?
    ])?;
    Ok(())
}

pub(in crate::state) fn delete(db: &Connection, id: Sha256) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM backups WHERE id = ?1")?.execute([id.0])?;
    Ok(())
}
