//! The end of a run: the user gets back everything that was promised, through the API, and a guest reads it.

use super::user::User;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use waifud_api::{forward::Forward, vm::VmCreated};
use waifud_model::ids::VmId;

impl User {
    pub(super) fn redeem_all(&mut self) -> Result<()> {
        self.cluster.trace.line(format_args!("all promises are redeemed"));
        self.repair()?;
        // Without schedules, the copies cause no work.
        for path in super::inspect::SCHEDULES {
            self.insist(&format!("PUT {path}"), &json!({ "labels": { "env": "prod" } }))?;
        }
        while let Some(id) = self.ledger.deleted().pop() {
            let name = self.unused_name();
            // Disks in a pool that was away are set aside a little after its return.
            self.until(&format!("VM {id} to be undeleted"), |user| user.undelete(id, &name))?;
        }
        for id in self.ledger.live() {
            self.read(id)?;
            for (name, disks) in self.vm(id)?.snapshots.clone() {
                let to = self.unused_name();
                let copy = self.copy(id, Some((name.clone(), disks)), &to)?;
                self.read(
                    copy.with_context(|| format!("snapshot {name} of VM {id} cannot be copied: {}", self.refusal))?,
                )?;
            }
        }
        for backup in Vec::from_iter(self.ledger.backups.keys().cloned()) {
            let query = format!("to={}", self.unused_name());
            let restored = self.restore_backup(&backup, &query)?;
            self.read(restored.with_context(|| format!("backup {backup} cannot be restored: {}", self.refusal))?)?;
        }
        if !self.ledger.detached.is_empty() {
            self.add_template("spare")?;
        }
        while let Some((host, disk)) = self.ledger.detached.first().cloned() {
            let path = self.find_detached(0)?.with_context(|| format!("the detached disk {disk:x?} is not listed"))?;
            let line = format!("POST {path}/copy?to={}", self.unused_name());
            let made = serde_json::from_value(self.insist(&line, &Value::Null)?)?;
            let made = self.ledger.add(made, [(None, disk.clone())].into());
            self.read(made)?;

            let vm =
                json!({ "name": self.unused_name(), "template": "spare", "node": self.cluster.hosts[host].node.name });
            let VmCreated { vm, .. } = serde_json::from_value(self.insist("POST vms", &vm)?)?;
            let id = self.ledger.add(vm, [(None, super::verbs::from_template("spare"))].into());
            ensure!(self.attach(0, id, "found")?, "the detached disk {disk:x?} cannot be attached: {}", self.refusal);
            self.read(id)?;
        }
        self.check_forwards()?;
        self.check()
    }

    /// No forward has outlived its VM, and none has come back to a port that was taken meanwhile.
    fn check_forwards(&mut self) -> Result<()> {
        let forwards: Vec<Forward> = self.get("net/forwards")?.context("the forwards cannot be listed")?;
        for (at, forward) in forwards.iter().enumerate() {
            ensure!(forward.vm.is_some(), "the forward {} has no VM", forward.opening);
            let overlaps = |other: &Forward| other.ports.zip(forward.ports).is_some_and(|(a, b)| a.overlaps(b));
            ensure!(!forwards[..at].iter().any(overlaps), "{} is forwarded twice", forward.opening);
        }
        Ok(())
    }

    fn unused_name(&mut self) -> String {
        format!("found-{}", self.cluster.tally.writes)
    }

    /// Starts a VM. Its guest must then have the disks of the ledger.
    fn read(&mut self, id: VmId) -> Result<()> {
        let hypervisor = self.cluster.hosts[self.ledger.vms[&id].host].hypervisor.clone();
        if !self.vm(id)?.is_settled || !hypervisor.active().contains(&id) {
            self.insist(&format!("POST vms/{id}/start"), &Value::Null)?;
            self.settle(id)?;
        }
        ensure!(hypervisor.active().contains(&id), "VM {id} is shown as running, but its guest is off");
        self.cluster.tally.redeemed += 1;
        Ok(())
    }
}
