//! Compares the ledger with the files, the guests and the API.

use super::{
    daemon::KEEP_DELETED,
    ledger::{Content, Disks, Ledger, Promised, SEALED, TEMPLATE, content, host_of, sealed},
    stored::{self, Stored},
    user::{InDoubt, User},
};
use crate::sim::{clock, panics};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use std::{fs, time::Duration};
use waifud_api::{
    backup::Backup,
    snapshot::{Snapshot, VmDisks},
    vm::Vm,
};
use waifud_hypervisor::DomainState;
use waifud_model::{ids::VmId, observed::VmState, vm::Phase};
use waifud_storage::volumes::{SnapshotKind, fake_files::SECTOR};

/// The rest of that time is for the command.
const UNDONE_WITHIN: Duration = KEEP_DELETED.saturating_sub(Duration::from_mins(2));
/// The paths of the two kinds of schedules.
pub(super) const SCHEDULES: [&str; 2] = ["snapshot-schedules", "backup-schedules"];
const LOOK_AGAIN: Duration = Duration::from_millis(300);

impl User {
    pub(super) fn let_guests_write(&mut self) -> Result<()> {
        for (id, vm) in self.ledger.vms.iter_mut().filter(|(_, vm)| vm.is_settled && vm.deleted.is_none()) {
            let names: Vec<_> = vm.disks().keys().cloned().collect();
            let (disk, sector, mark) =
                (self.rng.pick(&names).cloned().flatten(), self.rng.within(1..5), self.rng.number());
            let seals = disk.is_none() && vm.shown.hardware.tpm && sealed(vm.disks()).is_none();
            let (data, sector) = (mark.to_be_bytes().repeat(SECTOR / 8), if seals { SEALED } else { sector });
            let mut hosts = self.cluster.hosts.iter();
            if let Some(host) = hosts.find(|host| host.hypervisor.write_disk(*id, disk.as_ref(), sector, data.clone()))
            {
                if seals {
                    let tpm = host.hypervisor.firmware_of(*id).tpm;
                    tpm.parent().into_iter().try_for_each(fs::create_dir_all)?;
                    fs::write(tpm, mark.to_be_bytes())?;
                }
                vm.change(|disks| disks.entry(disk).or_default().extend([(sector, mark)]));
            }
        }
        Ok(())
    }

    /// Checks that all promised bytes are stored, and that guests read the right ones. It needs no daemon.
    pub(super) fn check(&mut self) -> Result<()> {
        if let Some(panic) = panics::take() {
            bail!("a panic: {panic}");
        }
        let now = self.cluster.uptime;
        self.ledger.vms.retain(|_, vm| vm.deleted.as_ref().is_none_or(|deletion| now - deletion.at < UNDONE_WITHIN));
        let stored = self.cluster.hosts.iter().map(|host| Stored::read(&host.dir)).collect::<Result<Vec<_>>>()?;
        for (id, vm) in self.ledger.vms.iter().filter(|(id, _)| self.at_risk != Some(**id)) {
            let here = has_all(&stored[vm.host], vm, *id);
            if !vm.is_moving || stored.iter().all(|stored| has_all(stored, vm, *id).is_err()) {
                here?;
            }
            self.check_guest(vm, *id)?;
        }
        let lost = self.ledger.detached.iter().find(|(at, disk)| !has(&stored[*at], disk));
        ensure!(lost.is_none(), "no file has this detached disk: {lost:x?}");
        let Ledger { vms, removed, full, .. } = &mut self.ledger;
        let is_live = |id: VmId| vms.get(&id).is_some_and(|vm| vm.deleted.is_none());
        removed.retain(|(id, at, _)| is_live(*id) && now - *at < UNDONE_WITHIN && full.is_empty());
        for (id, _, disk) in removed.iter().filter(|(id, ..)| self.at_risk != Some(*id)) {
            ensure!(
                stored.iter().any(|stored| has(stored, disk)),
                "no file has this removed disk of VM {id}: {disk:x?}"
            );
        }
        for (id, disks) in &self.ledger.backups {
            let found = stored::backup(&self.cluster.network.target, id);
            ensure!(found.as_ref() == Some(disks), "backup {id} has {found:x?}, not {disks:x?}");
        }
        // The comparison would hide a wrong range, because it has everything read.
        ensure!(!self.cluster.network.target.has_corrected(), "a backup has missed a write");
        Ok(())
    }

    fn check_guest(&self, vm: &Promised, id: VmId) -> Result<()> {
        let hypervisors = self.cluster.hosts.iter().map(|host| &host.hypervisor).enumerate();
        let runners: Vec<_> = hypervisors.filter(|(_, on)| on.state(id) == Some(DomainState::Running)).collect();
        ensure!(runners.len() < 2, "VM {id} runs twice");
        for (at, hypervisor) in runners {
            ensure!(vm.may_be_on(at), "VM {id} runs on n{}, which does not own it", at + 1);
            let disks = hypervisor.read_disks(id)?.into_iter();
            let read: Disks =
                disks.map(|(name, disk)| (name, content(disk.sectors.iter().map(|(at, data)| (*at, data))))).collect();
            let is_right = !vm.is_settled || read.is_empty() || read == *vm.disks();
            ensure!(is_right, "the guest of VM {id} reads {read:x?}, not {:x?}", vm.disks());
            if let Some(key) = sealed(&read).filter(|_| vm.is_settled) {
                let tpm = fs::read(hypervisor.firmware_of(id).tpm).unwrap_or_default();
                ensure!(tpm == key.to_be_bytes(), "the TPM of VM {id} has {tpm:x?}, and its disk needs {key:x}");
            }
        }
        Ok(())
    }

    /// Waits until `condition` holds. Without a fault it must, in time; with one, returns false after a short while.
    pub(super) fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> Result<bool>) -> Result<bool> {
        for round in 1..=150 {
            if condition(self)? {
                return Ok(true);
            }
            if self.is_broken && round > 10 {
                return Ok(false);
            }
            // Schedules are looked at once a minute, and work that has failed waits for up to some minutes.
            self.cluster.run_for(if round > 15 { 10 * LOOK_AGAIN } else { LOOK_AGAIN });
            self.strike()?;
        }
        bail!("waited in vain for {what}; last seen: {}", self.refusal)
    }

    /// Waits as `waifuctl` does for a change of a VM. When the API says that it is done, it must be.
    pub(super) fn settle(&mut self, id: VmId) -> Result<()> {
        let is_settled = self.until(&format!("VM {id} to settle"), |user| {
            let Some(vm) = user.get::<Vm>(&format!("vms/{id}"))? else { return Ok(false) };
            user.refusal = serde_json::to_value(&vm.status)?;
            let is_settled = !vm.status.pending
                && vm.status.state == VmState::of(vm.desired)
                && vm.status.silent.is_none()
                && vm.status.migration.is_none();
            // The guest has refused a change.
            let must_reboot = is_settled && !vm.status.waits.is_empty();
            user.vm(id)?.shown = vm;
            if must_reboot {
                user.command(&format!("POST vms/{id}/reboot"), &Value::Null, InDoubt::Repeat)?;
            }
            Ok(is_settled && !must_reboot)
        })?;
        if !is_settled {
            return Ok(());
        }
        let vm = self.vm(id)?;
        (vm.is_settled, vm.had_disks, vm.is_restoring) = (true, true, false);
        if std::mem::take(&mut vm.is_moving) {
            vm.host = host_of(&vm.shown);
        }
        let vm = &self.ledger.vms[&id];
        for (name, disk) in self.cluster.hosts[vm.host].hypervisor.read_disks(id)? {
            let size = name.as_ref().map_or(Some(vm.shown.disk), |name| vm.shown.hardware.disks.get(name).copied());
            ensure!(
                size.is_some_and(|size| size.as_bytes() == disk.size),
                "disk {name:?} of VM {id} has {} bytes, not {size:?}",
                disk.size
            );
        }
        self.check()?;
        self.read_snapshots(id).map(drop)
    }

    /// Checks the list of a VM's snapshots, and enters the new ones.
    pub(super) fn read_snapshots(&mut self, id: VmId) -> Result<Vec<Snapshot>> {
        let Some(listed) = self.get::<Vec<Snapshot>>(&format!("vms/{id}/snapshots"))? else { return Ok(Vec::new()) };
        let stored = Stored::read(&self.cluster.hosts[self.ledger.vms[&id].host].dir)?;
        let (is_broken, lacked_pool) = (self.is_broken, self.ledger.lacked_pool.contains(&self.ledger.vms[&id].host));
        let vm = self.vm(id)?;
        for Snapshot { name, kind, .. } in listed.iter().filter(|snapshot| snapshot.complete) {
            // It may have expired a moment ago.
            let Some((_, disks)) = stored.snapshots.get(&(id, name.to_string())).filter(|_| kind != "temporary") else {
                continue;
            };
            ensure!(vm.states.contains(disks), "snapshot {name} of VM {id} has what its disks never had: {disks:x?}");
            vm.replaced.take_if(|replaced| replaced == disks && kind == "safety");
            if kind != "scheduled" {
                vm.snapshots.entry(name.to_string()).or_insert_with(|| disks.clone());
            }
        }
        if !is_broken {
            let is_listed =
                |name: &&String| listed.iter().any(|listed| listed.complete && listed.name.as_str() == *name);
            let missing = vm.snapshots.keys().find(|name| !is_listed(name));
            ensure!(missing.is_none(), "snapshot {missing:?} of VM {id} is not listed");
            let is_kept = |disk| lacked_pool && stored.disks.iter().any(|(_, kept)| kept == disk);
            ensure!(
                vm.replaced.iter().flat_map(Disks::values).all(is_kept) || !vm.is_settled,
                "no snapshot has what VM {id} had before: {:x?}",
                vm.replaced
            );
        }
        Ok(listed)
    }

    /// Without a fault, all VMs and backups must be listed, and all changes must get done.
    pub(super) fn inspect_all(&mut self) -> Result<()> {
        let live = self.ledger.live();
        self.until(&format!("the list of VMs to be {live:?}"), |user| {
            let all = user.get::<Vec<Vm>>("vms")?.unwrap_or_default();
            let mut ids: Vec<_> = all.iter().map(|vm| vm.id).collect();
            ids.sort();
            user.refusal = all.iter().map(|vm| format!("{} {} {:?}", vm.id, vm.name, vm.status)).collect();
            Ok(ids == live && all.iter().all(|vm| vm.phase == Phase::Live))
        })?;
        for id in live {
            self.settle(id)?;
            self.until(&format!("the disks of VM {id} to reach their pools"), |user| {
                let Some(found) = user.get::<VmDisks>(&format!("vms/{id}/disks"))? else { return Ok(false) };
                user.refusal = serde_json::to_value(&found)?;
                let hardware = &user.vm(id)?.shown.hardware;
                let wanted = |name: Option<_>| {
                    name.map_or(hardware.pool.clone(), |name| {
                        hardware.disk_pools.get(name).cloned().unwrap_or_default()
                    })
                };
                Ok(found.problem.is_none() && found.disks.iter().all(|disk| disk.pool == wanted(disk.name.as_ref())))
            })?;
        }
        self.until("all backups to be listed", |user| {
            let listed = user.get::<Vec<Backup>>("backups")?.unwrap_or_default();
            let is_listed = |id: &String| listed.iter().any(|backup| backup.id.to_string() == *id && !backup.deleting);
            if user.ledger.made_in_trouble.iter().any(|id| user.ledger.backups.contains_key(id) && !is_listed(id)) {
                user.command("POST backup-targets/nas/prune", &Value::Null, InDoubt::Leave)?;
            }
            let mut vms = user.ledger.vms.iter().filter(|(_, vm)| vm.deleted.is_none());
            let short = vms.find(|(_, vm)| scheduled_backups(&listed, &vm.shown).count() < vm.scheduled[1]);
            user.refusal = format!("too few scheduled ones of {:?}", short.map(|(id, _)| id)).into();
            Ok(user.ledger.backups.keys().all(is_listed) && short.is_none())
        })?;
        Ok(())
    }

    /// How many scheduled snapshots and backups a VM's own schedules keep, and how many all that cover it.
    pub(super) fn rules(&mut self, id: VmId) -> Result<Option<[[Option<usize>; 2]; 2]>> {
        let Some(vm) = self.get::<Vm>(&format!("vms/{id}"))? else { return Ok(None) };
        let mut rules = [[None; 2]; 2];
        for (kind, path) in SCHEDULES.into_iter().enumerate() {
            let Some(all) = self.get::<Vec<Value>>(path)? else { return Ok(None) };
            for schedule in all {
                let keep = schedule["keep"].as_str().and_then(|keep| keep.strip_suffix('h')?.parse().ok());
                let is_own = schedule["vm"] == vm.name.as_str();
                rules[0][kind] = rules[0][kind].max(keep.filter(|_| is_own));
                let covers = is_own || (schedule["vm"].is_null() && !vm.labels.is_empty() && !vm.passive);
                rules[1][kind] = rules[1][kind].max(keep.filter(|_| covers));
            }
        }
        Ok(Some(rules))
    }

    /// Lets time pass without a fault. Each schedule must then make a snapshot or a backup of what its VM has.
    pub(super) fn wait(&mut self, time: Duration) -> Result<()> {
        self.repair()?;
        // Safety snapshots and larger rules last for a week.
        if clock::elapsed() + time > Duration::from_hours(6 * 24) {
            return Ok(());
        }
        self.cluster.trace.line(format_args!("{time:?} pass"));
        clock::advance(time);
        let began = clock::now();
        self.end_faults()?;
        self.check()?;
        for id in self.ledger.live() {
            let [_, [snapshots, backups]] = self.rules(id)?.context("the schedules are not listed")?;
            let mut counts = [0; 2];
            self.until(&format!("the schedules of VM {id}"), |user| {
                let mut taken = user.read_snapshots(id)?;
                taken.retain(|snapshot| snapshot.kind == "scheduled");
                let listed = user.get::<Vec<Backup>>("backups")?.unwrap_or_default();
                let (vm, target) = (&user.ledger.vms[&id], &user.cluster.network.target);
                let is_new = |backup: &Backup| {
                    backup.created_at.0 >= began
                        && stored::backup(target, &backup.id.to_string()).as_ref() == Some(vm.disks())
                };
                counts = [taken.len(), scheduled_backups(&listed, &vm.shown).count()];
                Ok((snapshots.is_none() || taken.iter().any(|snapshot| snapshot.created_at.0 >= began))
                    && (backups.is_none() || scheduled_backups(&listed, &vm.shown).any(is_new)))
            })?;
            for ((least, count), keep) in self.vm(id)?.scheduled.iter_mut().zip(counts).zip([snapshots, backups]) {
                *least = count.min(keep.unwrap_or(0)).max(*least);
            }
        }
        Ok(())
    }
}

fn scheduled_backups<'a>(all: &'a [Backup], vm: &'a Vm) -> impl Iterator<Item = &'a Backup> {
    all.iter()
        .filter(|backup| backup.scheduled && !backup.deleting && !backup.former && backup.vm.as_ref() == Some(&vm.name))
}

fn has(stored: &Stored, disk: &Content) -> bool {
    disk.keys().all(|at| *at == TEMPLATE) || stored.files.contains(disk)
}

/// Checks that a host has all disks and snapshots of a VM.
fn has_all(stored: &Stored, vm: &Promised, id: VmId) -> Result<()> {
    let lost = vm.disks().iter().chain(vm.replaced.iter().flatten()).find(|(_, disk)| !has(stored, disk));
    ensure!(lost.is_none(), "no file has this disk of VM {id}: {lost:x?}");
    for (name, disks) in &vm.snapshots {
        let found = stored.snapshots.get(&(id, name.clone())).map(|(_, disks)| disks);
        ensure!(found == Some(disks), "snapshot {name} of VM {id} has {found:x?}, not {disks:x?}");
    }
    let scheduled =
        stored.snapshots.iter().filter(|((of, _), (kind, _))| *of == id && *kind == SnapshotKind::Scheduled);
    ensure!(scheduled.count() >= vm.scheduled[0], "scheduled snapshots of VM {id} have expired early");
    Ok(())
}
