//! The user's commands for backups, and what each of them promises.

use super::{
    stored,
    user::{
        InDoubt::{Leave, Repeat, RepeatDeletion},
        User,
    },
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value::Null;
use waifud_api::{
    backup::{Backup, Restored},
    vm::Vm,
};
use waifud_model::ids::VmId;

impl User {
    pub(super) fn back_up(&mut self, id: VmId) -> Result<()> {
        let since = self.vm(id)?.states.len() - 1;
        let Some(answer) = self.command(&format!("POST vms/{id}/backups"), &Null, Leave)? else { return Ok(()) };
        let backup: Backup = serde_json::from_value(answer)?;
        let found = stored::backup(&self.cluster.network.target, &backup.id.to_string());
        let disks = found.as_ref().filter(|disks| self.ledger.vms[&id].states[since..].contains(disks));
        self.ledger
            .backups
            .insert(backup.id.to_string(), disks.with_context(|| format!("the new backup has {found:x?}"))?.clone());
        self.ledger.made_in_trouble.extend(self.is_broken.then(|| backup.id.to_string()));
        if !self.is_broken
            && let Some((vm, listed)) =
                self.get::<Vm>(&format!("vms/{id}"))?.zip(self.get::<Backup>(&format!("backups/{}", backup.id))?)
        {
            ensure!(listed.vm == Some(vm.name) && !listed.former, "the backup of VM {id} is listed as {listed:?}");
        }
        Ok(())
    }

    pub(super) fn any_backup(&mut self) -> Option<String> {
        self.rng.pick(&Vec::from_iter(self.ledger.backups.keys())).copied().cloned()
    }

    pub(super) fn restore_any_backup(&mut self) -> Result<()> {
        let query = if self.rng.permille(650) { "over=true".to_owned() } else { format!("to={}", self.any_name()?) };
        let Some(backup) = self.any_backup() else { return Ok(()) };
        match self.restore_backup(&backup, &query)? {
            Some(id) if self.rng.permille(400) => self.undo_restore(id),
            _ => Ok(()),
        }
    }

    /// Each of the two VMs keeps its disks. The one that comes back gets its name and its scheduled backups again.
    pub(super) fn undo_restore(&mut self, id: VmId) -> Result<()> {
        let Some(answer) = self.command(&format!("POST vms/{id}/undo-restore"), &Null, Repeat)? else { return Ok(()) };
        let Restored { vm: back, replaced, .. } = serde_json::from_value(answer)?;
        let aside = self.vm(id)?;
        ensure!(back.name == aside.shown.name, "the undo has brought back {}, not {}", back.name, aside.shown.name);
        aside.shown.name = replaced.context("the undo names no VM that it has set aside")?;
        let backups = std::mem::take(&mut aside.scheduled[1]);
        let promised = self.vm(back.id)?;
        (promised.shown.name, promised.scheduled[1]) = (back.name, backups);
        self.settle(id)?;
        self.settle(back.id)
    }

    /// Returns the new VM.
    pub(super) fn restore_backup(&mut self, backup: &str, query: &str) -> Result<Option<VmId>> {
        let Some(answer) = self.command(&format!("POST backups/{backup}/restore?{query}"), &Null, Repeat)? else {
            return Ok(None);
        };
        let Restored { vm, replaced, .. } = serde_json::from_value(answer)?;
        // The new VM may continue the guest of a replaced or deleted one, with its schedules and backups.
        let mut backups = 0;
        for old in self.ledger.vms.values_mut().filter(|_| query.starts_with("over")) {
            if let Some(deletion) = &mut old.deleted {
                (deletion.schedules, old.scheduled[1]) = (None, 0);
            } else if old.shown.name == vm.name {
                backups = std::mem::take(&mut old.scheduled[1]);
                old.shown.name = replaced.clone().unwrap_or(old.shown.name.clone());
            }
        }
        let id = self.enter(vm, self.ledger.backups[backup].clone())?;
        self.vm(id)?.scheduled[1] = backups;
        Ok(Some(id))
    }

    pub(super) fn verify_backup(&mut self) -> Result<()> {
        let Some(backup) = self.any_backup() else { return Ok(()) };
        let line = format!("POST backups/{backup}/verify?boot={}", self.rng.permille(500));
        let is_done = self.command(&line, &Null, Leave)?.is_some();
        ensure!(is_done || self.is_broken || self.refusal["status"] == 404, "{line} fails: {}", self.refusal);
        Ok(())
    }

    pub(super) fn delete_backup(&mut self) -> Result<()> {
        let Some((backup, disks)) = self.any_backup().and_then(|backup| self.ledger.backups.remove_entry(&backup))
        else {
            return Ok(());
        };
        if self.command(&format!("DELETE backups/{backup}"), &Null, RepeatDeletion)?.is_none() {
            self.ledger.backups.insert(backup, disks);
        }
        self.command("POST backup-targets/nas/prune", &Null, Leave).map(drop)
    }
}
