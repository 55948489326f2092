//! Reads backups, their targets and their schedules.

use super::{
    super::{
        read::ReadError,
        rows::{backup, named, vm},
    },
    View,
};
use rusqlite::Params;
use waifud_model::{
    backup::{Backup, BackupSchedule, FailedBackup, Lineage, Notify, Target},
    digest::Sha256,
    ids::VmId,
    name::TargetName,
    storage::ScheduleTarget,
    vm::{Mac, Vm},
};

impl View<'_> {
    /// The targets of backups, sorted by name.
    pub fn backup_targets(&self) -> Result<Vec<Target>, ReadError> {
        named::all(*self)
    }

    pub fn lineage(&self) -> Result<Lineage, ReadError> {
        Ok(named::one(*self, "")?.unwrap_or_default())
    }

    pub fn backup_target(&self, name: &TargetName) -> Result<Option<Target>, ReadError> {
        named::one(*self, name.as_str())
    }

    /// The schedules of backups, sorted by target.
    pub fn backup_schedules(&self) -> Result<Vec<BackupSchedule>, ReadError> {
        named::all(*self)
    }

    pub fn backup_schedule(
        &self,
        target: &TargetName,
        vms: Option<&ScheduleTarget>,
    ) -> Result<Option<BackupSchedule>, ReadError> {
        named::one(*self, &backup::schedule_name(target, vms))
    }

    /// The last attempts that failed, sorted by target.
    pub fn failed_backups(&self) -> Result<Vec<FailedBackup>, ReadError> {
        named::all(*self)
    }

    pub fn alerts(&self) -> Result<Vec<waifud_model::alert::Alert>, ReadError> {
        named::all(*self)
    }

    pub fn notify(&self) -> Result<Notify, ReadError> {
        Ok(named::one(*self, "")?.unwrap_or_default())
    }

    /// All backups, oldest first.
    pub fn backups(&self) -> Result<Vec<Backup>, ReadError> {
        self.backups_where("SELECT record FROM backups", [])
    }

    /// The backups of a [guest](Vm::guest_id), or of the cluster's state, oldest first.
    pub fn backups_of(&self, guest: Option<VmId>) -> Result<Vec<Backup>, ReadError> {
        self.backups_where("SELECT record FROM backups WHERE guest = ?1", [backup::key(guest)])
    }

    pub fn backup(&self, id: Sha256) -> Result<Option<Backup>, ReadError> {
        Ok(self.backups_where("SELECT record FROM backups WHERE id = ?1", [id.0])?.pop())
    }

    /// The VM that has a [guest](Vm::guest_id) now. Only a restored one has another id, and must be searched for.
    pub fn vm_of_guest(&self, guest: VmId) -> Result<Option<Vm>, ReadError> {
        match self.vm(guest)?.filter(|vm| vm.guest_id() == guest) {
            Some(vm) => Ok(Some(vm)),
            None => Ok(self.vms_brief()?.into_iter().map(|brief| brief.vm).find(|vm| vm.guest_id() == guest)),
        }
    }

    /// The VM whose card in the cluster's network has this MAC.
    pub fn vm_by_mac(&self, mac: Mac) -> Result<Option<Vm>, ReadError> {
        self.one(&format!("SELECT {} FROM vms WHERE mac = ?1", vm::COLUMNS), [mac.0], vm::read)
    }

    fn backups_where(&self, sql: &str, values: impl Params) -> Result<Vec<Backup>, ReadError> {
        let mut found = self.many(sql, values, backup::read)?;
        found.sort_by_key(Backup::rank);
        Ok(found)
    }
}
