//! The commands that the user gives, and what each of them promises. There are few names, so that they are used again.

use super::{
    daemon::POOLS,
    inspect::SCHEDULES,
    ledger::{Content, Deletion, Disks, TEMPLATE, content},
    stored::Stored,
    user::{
        InDoubt::{Leave, Repeat, RepeatDeletion},
        TEMPLATES, User,
    },
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, Value::Null, json};
use std::time::Duration;
use waifud_api::{
    disk::{HostDisk, HostDisks},
    forward::Forward,
    vm::{Vm, VmCreated},
};
use waifud_model::{digest::Blake3, ids::VmId, size::ByteSize};

const NAMES: [&str; 4] = ["db", "web", "mail", "shop"];
const DISKS: [&str; 2] = ["data", "logs"];
const SNAPSHOTS: [&str; 3] = ["s1", "s2", "s3"];
/// With this many VMs, the user deletes one.
const VMS_MAX: usize = 5;

pub(super) type Verb = fn(&mut User, VmId) -> Result<()>;

/// The commands about a VM, and how often each is given.
const VERBS: [(u64, Verb); 26] = [
    (3, |user, _| user.create()),
    (5, User::switch_power),
    (10, User::take_snapshot),
    (7, User::delete_snapshot),
    (7, User::restore_snapshot),
    (3, User::reinit),
    (3, User::resize),
    (1, |user, id| user.patch(id, &json!({ "upgrade_hardware": true })).map(drop)),
    (6, User::add_disk),
    (4, User::take_disk_away),
    (3, User::attach_any),
    (8, User::move_disk),
    (12, User::migrate),
    (2, User::evacuate),
    (3, User::copy_any),
    (3, User::rename),
    (5, User::delete),
    (6, |user, _| user.undelete_any()),
    (8, User::back_up),
    (6, |user, _| user.restore_any_backup()),
    (1, |user, _| user.verify_backup()),
    (2, |user, _| user.delete_backup()),
    (8, User::change_schedule),
    (3, User::change_label),
    (4, User::change_forward),
    (1, |user, _| user.delete_template()),
];

pub(super) fn from_template(name: &str) -> Content {
    content([(TEMPLATE, &Blake3::of(name.as_bytes()).0.to_vec())])
}

impl User {
    /// Gives a random command. A third of them are hit by a fault, or the work that follows from them is.
    pub(super) fn give_command(&mut self) -> Result<()> {
        let live = self.ledger.live();
        let Some(id) = self.rng.pick(&live).copied().filter(|_| live.len() > 1) else { return self.create() };
        let weighted: Vec<_> = VERBS.iter().flat_map(|(weight, verb)| (0..*weight).map(|_| *verb)).collect();
        let verb = self.rng.pick(&weighted).copied().filter(|_| live.len() < VMS_MAX).unwrap_or(Self::delete);
        let verb = if self.ledger.vms[&id].is_moving { Self::disturb_move } else { verb };
        if self.rng.permille(330) {
            self.arm(self.ledger.vms[&id].host);
        }
        verb(self, id)?;
        self.at_risk = None;
        if self.ledger.live().contains(&id) {
            self.settle(id)?;
        }
        if self.armed.is_some() {
            self.cluster.run_for(Duration::from_millis(1500));
            self.strike()?;
            self.disarm();
        }
        Ok(())
    }

    pub(super) fn any<T: Clone>(&mut self, from: &[T]) -> Result<T> {
        self.rng.pick(from).cloned().context("there is nothing to choose from")
    }

    /// Mostly one that no VM has.
    pub(super) fn any_name(&mut self) -> Result<&'static str> {
        let is_free =
            |name: &&str| self.ledger.vms.values().all(|vm| vm.deleted.is_some() || vm.shown.name.as_str() != *name);
        let free: Vec<_> = NAMES.into_iter().filter(is_free).collect();
        if free.is_empty() || self.rng.permille(100) { self.any(&NAMES) } else { self.any(&free) }
    }

    fn any_disk(&mut self, id: VmId) -> Result<Option<waifud_model::name::DiskName>> {
        self.any(&self.ledger.vms[&id].disks().keys().cloned().collect::<Vec<_>>())
    }

    pub(super) fn patch(&mut self, id: VmId, change: &Value) -> Result<bool> {
        Ok(self.command(&format!("PATCH vms/{id}"), change, Repeat)?.is_some())
    }

    /// Begins a command that gives a VM other disks. Returns whether its guest had those of the ledger.
    fn unsettle(&mut self, id: VmId) -> Result<bool> {
        let vm = self.vm(id)?;
        vm.replaced = None;
        Ok(std::mem::take(&mut vm.is_settled))
    }

    pub(super) fn enter(&mut self, shown: Vm, disks: Disks) -> Result<VmId> {
        let id = self.ledger.add(shown, disks);
        self.settle(id).map(|()| id)
    }

    pub(super) fn create(&mut self) -> Result<()> {
        let (name, template, (pool, _)) = (self.any_name()?, self.any(&TEMPLATES)?, self.any(&POOLS)?);
        let mut vm = json!({ "name": name, "template": template, "disk": "64M", "pool": pool, "tpm": true });
        // Most VMs share a node, so that they can exchange disks.
        if self.rng.permille(600) {
            vm["node"] = "n2".into();
        }
        // Few addresses, so that they are often taken, or were those of a deleted VM.
        if self.rng.permille(200) {
            vm["address"] = self.any(&["10.77.0.2", "10.77.1.3", "10.77.9.9"])?.into();
        }
        match self.command("POST vms", &vm, Repeat)? {
            Some(answer) => self
                .enter(serde_json::from_value::<VmCreated>(answer)?.vm, [(None, from_template(template))].into())
                .map(drop),
            None if self.refusal["code"] == "no_such_template" && !self.is_broken => {
                self.disarm();
                self.add_template(template)
            }
            None => Ok(()),
        }
    }

    pub(super) fn switch_power(&mut self, id: VmId) -> Result<()> {
        let verb = self.any(&["start", "start", "stop", "stop", "reboot"])?;
        self.command(&format!("POST vms/{id}/{verb}"), &Null, Repeat).map(drop)
    }

    pub(super) fn take_snapshot(&mut self, id: VmId) -> Result<()> {
        let (name, since) = (self.any(&SNAPSHOTS)?, self.vm(id)?.states.len() - 1);
        if self.command(&format!("POST vms/{id}/snapshots?snapshot={name}"), &Null, Leave)?.is_some() {
            let stored = Stored::read(&self.cluster.hosts[self.ledger.vms[&id].host].dir)?;
            let (vm, found) = (self.vm(id)?, stored.snapshots.get(&(id, name.to_owned())).map(|(_, disks)| disks));
            let disks = found.filter(|disks| vm.states[since..].contains(disks));
            vm.snapshots
                .insert(name.to_owned(), disks.with_context(|| format!("the new snapshot has {found:x?}"))?.clone());
        }
        Ok(())
    }

    fn any_snapshot(&mut self, id: VmId) -> Option<(String, Disks)> {
        self.rng.pick(&Vec::from_iter(self.ledger.vms[&id].snapshots.clone())).cloned()
    }

    pub(super) fn delete_snapshot(&mut self, id: VmId) -> Result<()> {
        let Some((name, _)) = self.any_snapshot(id) else { return self.take_snapshot(id) };
        self.at_risk = Some(id);
        if self.command(&format!("DELETE vms/{id}/snapshots/{name}"), &Null, RepeatDeletion)?.is_some() {
            self.vm(id)?.snapshots.remove(&name);
        }
        Ok(())
    }

    /// Gives a command after which the VM has the disks `new`, and a snapshot of the present ones.
    fn replace(&mut self, id: VmId, line: &str, new: Disks) -> Result<()> {
        let was_settled = self.unsettle(id)?;
        if self.command(line, &Null, Repeat)?.is_some() {
            let vm = self.vm(id)?;
            let (host, old) = (vm.host, vm.disks().clone());
            vm.replaced = was_settled.then(|| old.clone());
            vm.is_restoring = true;
            vm.states.push(new.clone());
            let added =
                old.into_iter().filter(|(name, disk)| !new.contains_key(name) && !disk.is_empty() && was_settled);
            self.ledger.detached.extend(added.map(|(_, disk)| (host, disk)));
        }
        Ok(())
    }

    pub(super) fn restore_snapshot(&mut self, id: VmId) -> Result<()> {
        let Some((name, disks)) = self.any_snapshot(id) else { return self.take_snapshot(id) };
        self.replace(id, &format!("POST vms/{id}/snapshots/{name}/restore"), disks)
    }

    pub(super) fn reinit(&mut self, id: VmId) -> Result<()> {
        let (template, mut disks) = (self.any(&TEMPLATES)?, self.vm(id)?.disks().clone());
        disks.insert(None, from_template(template));
        self.replace(id, &format!("POST vms/{id}/reinit?template={template}"), disks)
    }

    pub(super) fn resize(&mut self, id: VmId) -> Result<()> {
        let size = ByteSize::mib(64 + self.cluster.tally.steps);
        let change =
            self.any_disk(id)?.map_or(json!({ "disk": size }), |name| json!({ "disks": { name.as_str(): size } }));
        self.patch(id, &change).map(drop)
    }

    pub(super) fn add_disk(&mut self, id: VmId) -> Result<()> {
        let (name, (pool, _)) = (self.any(&DISKS)?, self.any(&POOLS)?);
        let disk = Some(name.parse()?);
        if !self.vm(id)?.disks().contains_key(&disk) {
            self.unsettle(id)?;
            if self.patch(id, &json!({ "disks": { name: "8M" }, "disk_pools": { name: pool } }))? {
                self.vm(id)?.change(|disks| drop(disks.insert(disk, Content::new())));
            }
        }
        Ok(())
    }

    /// Detaches a disk, or deletes it.
    fn take_disk_away(&mut self, id: VmId) -> Result<()> {
        let Some(name) = self.vm(id)?.disks().keys().last().cloned().flatten() else { return self.add_disk(id) };
        self.unsettle(id)?;
        let is_kept = self.rng.permille(650);
        self.at_risk = (!is_kept).then_some(id);
        let (began, was_full) = (self.cluster.uptime, !self.ledger.full.is_empty());
        let is_done = match is_kept {
            true => self.command(&format!("POST vms/{id}/disks/{name}/detach"), &Null, Repeat)?.is_some(),
            false => self.patch(id, &json!({ "disks": { name.as_str(): null } }))?,
        };
        if is_done {
            let (vm, mut taken) = (self.vm(id)?, None);
            vm.change(|disks| taken = disks.remove(&Some(name)));
            let lasts = !is_kept && !vm.is_restoring && !was_full;
            let (host, is_kept) = (vm.host, is_kept && !vm.is_restoring);
            self.ledger.removed.extend(taken.clone().filter(|_| lasts).map(|disk| (id, began, disk)));
            self.ledger.detached.extend(taken.filter(|disk| is_kept && !disk.is_empty()).map(|disk| (host, disk)));
        }
        Ok(())
    }

    fn attach_any(&mut self, id: VmId) -> Result<()> {
        let (name, host) = (self.any(&DISKS)?, self.vm(id)?.host);
        let Some(at) = self.ledger.detached.iter().position(|(on, _)| *on == host) else {
            return self.take_disk_away(id);
        };
        self.attach(at, id, name).map(drop)
    }

    /// The API's path of one of the ledger's detached disks.
    pub(super) fn find_detached(&mut self, at: usize) -> Result<Option<String>> {
        let (host, disk) = self.ledger.detached[at].clone();
        let listed = self.get::<HostDisks>("disks")?.map(|all| all.disks).unwrap_or_default();
        let stored = Stored::read(&self.cluster.hosts[host].dir)?;
        let fits = |found: &&HostDisk| {
            found.standing == HostDisk::UNCLAIMED && stored.disks.contains(&(found.file.clone(), disk.clone()))
        };
        self.refusal = "it is not listed as unclaimed".into();
        Ok(listed.iter().find(fits).map(|HostDisk { node, file, .. }| format!("disks/{node}/{file}")))
    }

    /// Attaches one of the ledger's detached disks, and returns whether that was done.
    pub(super) fn attach(&mut self, at: usize, id: VmId, name: &str) -> Result<bool> {
        let Some(path) = self.find_detached(at)? else { return Ok(false) };
        self.unsettle(id)?;
        let is_done = self.command(&format!("POST {path}/attach?vm={id}&disk={name}"), &Null, Repeat)?.is_some();
        if is_done {
            let (_, disk) = self.ledger.detached.remove(at);
            let name = Some(name.parse()?);
            self.vm(id)?.change(|disks| drop(disks.insert(name, disk)));
        }
        Ok(is_done)
    }

    pub(super) fn move_disk(&mut self, id: VmId) -> Result<()> {
        let (pool, _) = self.any(&POOLS)?;
        let change =
            self.any_disk(id)?.map_or(json!({ "pool": pool }), |name| json!({ "disk_pools": { name.as_str(): pool } }));
        self.patch(id, &change).map(drop)
    }

    fn copy_any(&mut self, id: VmId) -> Result<()> {
        let (name, snapshot) = (self.any_name()?, self.any_snapshot(id).filter(|_| self.rng.permille(500)));
        self.copy(id, snapshot, name).map(drop)
    }

    /// Copies a VM or one of its snapshots, and returns the new VM.
    pub(super) fn copy(&mut self, id: VmId, snapshot: Option<(String, Disks)>, to: &str) -> Result<Option<VmId>> {
        let vm = self.vm(id)?;
        let (from, disks) =
            snapshot.map_or((String::new(), vm.disks().clone()), |(name, disks)| (format!("&snapshot={name}"), disks));
        // So the guest writes nothing until it is known which attempt has made the copy.
        vm.is_settled = false;
        let answer = self.command(&format!("POST vms/{id}/copy?to={to}{from}"), &Null, Repeat)?;
        answer.map(|answer| self.enter(serde_json::from_value(answer)?, disks)).transpose()
    }

    fn rename(&mut self, id: VmId) -> Result<()> {
        let name = json!({ "name": self.any_name()? });
        self.command(&format!("POST vms/{id}/rename"), &name, Repeat).map(drop)
    }

    fn delete(&mut self, id: VmId) -> Result<()> {
        let now = self.rng.permille(250);
        self.delete_vm(id, now)
    }

    pub(super) fn delete_vm(&mut self, id: VmId, now: bool) -> Result<()> {
        let schedules = self.rules(id)?.map(|[own, _]| own);
        let was_settled = std::mem::take(&mut self.vm(id)?.is_settled);
        self.at_risk = Some(id);
        let at = self.cluster.uptime;
        let was_full = self.ledger.full.clone();
        if self.command(&format!("DELETE vms/{id}?now={now}"), &Null, RepeatDeletion)?.is_some() {
            self.vm(id)?.deleted = Some(Deletion { at, was_settled, schedules });
            let vm = &self.ledger.vms[&id];
            if now || !vm.had_disks || was_full.union(&self.ledger.full).any(|host| *host == vm.host) {
                self.ledger.vms.remove(&id);
            }
        }
        self.at_risk = None;
        Ok(())
    }

    fn undelete_any(&mut self) -> Result<()> {
        let (name, id) = (self.any_name()?, self.rng.pick(&self.ledger.deleted()).copied());
        id.map(|id| self.undelete(id, name)).transpose().map(drop)
    }

    /// Returns whether it was done.
    pub(super) fn undelete(&mut self, id: VmId, name: &str) -> Result<bool> {
        let Some(answer) = self.command(&format!("POST vms/{id}/undelete?as={name}"), &Null, Repeat)? else {
            return Ok(false);
        };
        // A pool may have filled up meanwhile, so that nothing was promised any more.
        let Some(vm) = self.ledger.vms.get_mut(&id) else {
            return self.insist(&format!("DELETE vms/{id}?now=true"), &Null).map(|_| false);
        };
        vm.shown = serde_json::from_value(answer)?;
        let before = vm.deleted.take().and_then(|deletion| deletion.schedules);
        if let Some((before, [now, _])) = before.zip(self.rules(id)?) {
            ensure!(now == before, "VM {id} had the schedules {before:?}, and is back with {now:?}");
        }
        self.settle(id).map(|()| true)
    }

    fn change_schedule(&mut self, id: VmId) -> Result<()> {
        let mut schedule = match self.any(&["", "1h", "2h", "4h", "4h"])? {
            "" => json!({}),
            keep => json!({ "every": "1h", "keep": keep }),
        };
        match self.rng.permille(650) {
            true => schedule["vm"] = self.vm(id)?.shown.name.as_str().into(),
            false => schedule["labels"] = json!({ "env": "prod" }),
        }
        let path = self.any(&SCHEDULES)?;
        match self.rng.permille(500) {
            true => self.command(&format!("PUT {path}?replace=true"), &schedule, Repeat).map(drop),
            false => self.apply_schedule(path.replace("-schedules", "_schedule"), schedule),
        }
    }

    /// Sends a schedule as `apply` does. The same batch then has nothing left to change.
    fn apply_schedule(&mut self, kind: String, mut schedule: Value) -> Result<()> {
        let mut name = schedule["vm"].as_str().unwrap_or("env=prod").to_owned();
        if kind.starts_with("backup") {
            (schedule["target"], name) = ("nas".into(), format!("nas:{name}"));
        }
        let batch = if schedule["keep"].is_null() { json!({ "delete": [name] }) } else { json!({ "put": [schedule] }) };
        let line = format!("POST objects/{kind}?exact=true");
        let is_made = self.command(&line, &batch, Repeat)?.is_some_and(|done| done["changes"][0]["problem"].is_null());
        if is_made && let Some(again) = self.command(&line, &batch, Repeat)? {
            let change = &again["changes"][0];
            ensure!(
                change["action"] == "unchanged" || change["problem"]["status"] == 404,
                "{batch} is not kept: {change}"
            );
        }
        Ok(())
    }

    fn change_label(&mut self, id: VmId) -> Result<()> {
        let label = self.any(&[Some("prod"), Some("prod"), None])?;
        self.patch(id, &json!({ "labels": { "env": label }, "confirm_losses": true })).map(drop)
    }

    /// Few ports, so that they are often taken, or were those of a deleted VM.
    fn change_forward(&mut self, id: VmId) -> Result<()> {
        let ports = self.any(&["80", "80-81", "81:22", "80/udp"])?;
        let present: Vec<Forward> = self.get("net/forwards")?.unwrap_or_default();
        if let Some(old) = self.rng.pick(&present).filter(|_| self.rng.permille(300)) {
            return self.command(&format!("DELETE net/forwards/{}", old.id), &Null, RepeatDeletion).map(drop);
        }
        let line = format!("POST net/forwards?replace={}", self.rng.permille(300));
        self.command(&line, &json!({ "vm": id, "ports": ports }), Repeat).map(drop)
    }

    fn delete_template(&mut self) -> Result<()> {
        let name = self.any(&TEMPLATES)?;
        if self.command(&format!("DELETE templates/{name}"), &Null, RepeatDeletion)?.is_some() {
            // A VM that was deleted before its node had recreated it would come back with an empty root disk.
            self.ledger.vms.retain(|_, vm| vm.deleted.is_none() || !vm.is_restoring);
        }
        Ok(())
    }
}
