//! The user's commands for backups, and what each of them promises.

use super::{
    stored,
    user::{
        InDoubt::{Leave, Repeat, RepeatDeletion},
        User,
    },
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value::Null, json};
use std::{collections::BTreeSet, time::Duration};
use waifud_api::{
    backup::{Backup, BackupStatus, Restored},
    vm::Vm,
};
use waifud_backup::fake::FakeTarget;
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

    /// Despite a fault, each scheduled backup gets one copy with its bytes, and a boot test passes. A copy is then restored while
    /// the first target is away.
    pub(super) fn copy_and_boot(&mut self, id: VmId) -> Result<()> {
        let (near, far) = (self.cluster.network.target.clone(), self.cluster.network.target.second());
        let name = self.vm(id)?.shown.name.clone();
        self.insist("PUT backup-targets/far", &json!({ "access": { "location": FakeTarget::SECOND } }))?;
        self.insist(
            "PUT backup-schedules",
            &json!({ "vm": name, "target": "nas", "copy_to": "far", "boot_test": "sun" }),
        )?;
        let at = self.rng.within(0..3) as usize;
        self.arm(at);
        self.cluster.run_for(Duration::from_secs(5));
        self.strike()?;
        self.repair()?;
        // A test that the fault has interrupted would wait for half an hour.
        self.insist("PUT backup-schedules", &json!({ "vm": name, "target": "nas", "boot_test": "sat" }))?;
        let mut gap = None;
        for _ in 0..60 {
            gap = self.gap_in_proof(id)?;
            if gap.is_none() {
                break;
            }
            self.cluster.run_for(Duration::from_secs(10));
        }
        ensure!(gap.is_none(), "VM {id} lacks {}", gap.unwrap_or_default());

        let backup = self.any_backup().context("the ledger has no backup")?;
        let copy: Backup = serde_json::from_value(self.insist(&format!("POST backups/{backup}/copy?to=far"), &Null)?)?;
        ensure!(
            stored::backup(&far, &copy.id.to_string()).as_ref() == self.ledger.backups.get(&backup),
            "{copy:?} differs"
        );
        near.set_away(true);
        let query = format!("to={}", self.any_name()?);
        let restored = self.restore_backup(&backup, &query);
        near.set_away(false);
        ensure!(
            restored?.is_some() || self.refusal["code"] != "backup_failed",
            "no copy is restored: {}",
            self.refusal
        );
        self.insist("DELETE backup-targets/far", &Null).map(drop)
    }

    fn gap_in_proof(&mut self, id: VmId) -> Result<Option<String>> {
        let name = self.vm(id)?.shown.name.clone();
        let (near, far) = (self.cluster.network.target.clone(), self.cluster.network.target.second());
        let all: Vec<Backup> = self.list(&format!("backups?vm={name}"))?;
        let mut copied = BTreeSet::new();
        for (copy, original) in all.iter().filter_map(|copy| Some((copy, copy.copy_of?))) {
            ensure!(copied.insert(original), "backup {original} was copied twice");
            let bytes = stored::backup(&near, &original.to_string());
            ensure!(bytes.is_none() || bytes == stored::backup(&far, &copy.id.to_string()), "{copy:?} differs");
        }
        let newest = all.iter().rfind(|backup| backup.scheduled && backup.copy_of.is_none());
        if newest.is_none_or(|newest| !copied.contains(&newest.id)) {
            return Ok(Some(format!("a copy of {newest:?}")));
        }
        let statuses: Vec<BackupStatus> = self.list("backup-status")?;
        let test =
            statuses.into_iter().find(|status| status.vm.as_ref() == Some(&name)).and_then(|status| status.boot_test);
        Ok(test
            .as_ref()
            .is_none_or(|test| test.result != "passed")
            .then(|| format!("a boot test that passed: {test:?}")))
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
