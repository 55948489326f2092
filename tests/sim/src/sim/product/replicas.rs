//! A short run in which one VM with a replica is changed and disturbed, and then loses its node.

use super::{
    faults::Fault,
    ledger::{Disks, content, host_of},
    stored::Stored,
    user::{InDoubt::Repeat, User},
    verbs::Verb,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value::Null;
use std::time::Duration;
use waifud_api::vm::Vm;
use waifud_model::ids::VmId;
use waifud_storage::volumes::SnapshotKind;

const COMMANDS: u32 = 4;

pub(super) const VERBS: [Verb; 13] = [
    User::take_snapshot,
    User::take_snapshot,
    User::restore_snapshot,
    User::delete_snapshot,
    User::restore_snapshot,
    User::reinit,
    User::resize,
    User::add_disk,
    User::move_disk,
    User::back_up,
    User::switch_power,
    User::migrate,
    User::migrate,
];

pub(super) fn steps(user: &mut User) -> Result<()> {
    user.create()?;
    let id = user.any(&user.ledger.live())?;
    user.let_guests_write()?;
    // So that there is something to restore.
    user.take_snapshot(id)?;
    user.repair()?;
    user.let_guests_write()?;
    user.insist(&format!("PUT vms/{id}/replica?every=10"), &Null)?;
    if user.rng.permille(300) {
        user.schedule_backups(id)?;
    }
    let mut promised = user.await_round(id)?;
    for _ in 0..COMMANDS {
        user.cluster.tally.steps += 1;
        user.let_guests_write()?;
        user.any(&VERBS)?(user, id)?;
        user.repair()?;
        if !user.ledger.live().contains(&id) {
            return Ok(());
        }
        user.disturb_round(id, promised)?;
        if user.rng.permille(500) {
            promised = user.await_round(id)?;
        }
    }
    user.await_round(id).and_then(|promised| user.lose_owner(id, promised))
}

impl User {
    fn replica_host(&mut self, id: VmId) -> Result<usize> {
        let vm = self.vm(id)?.shown.clone();
        Ok(host_of(&Vm { node: vm.status.replica.clone().context("the VM has no replica")?.node, ..vm }))
    }

    /// Whether the replica has all disks as they were at one moment since the state with this number.
    fn has_moment(&mut self, id: VmId, since: usize) -> Result<bool> {
        let host = self.replica_host(id)?;
        let (stored, vm) = (Stored::read(&self.cluster.hosts[host].dir)?, &self.ledger.vms[&id]);
        let mut points = stored.snapshots.values().filter(|(kind, _)| matches!(kind, SnapshotKind::Point { .. }));
        Ok(points.any(|(_, disks)| vm.states[since..].contains(disks)))
    }

    /// Waits until the replica has the present disks and all snapshots, and returns the number of that state.
    fn await_round(&mut self, id: VmId) -> Result<usize> {
        self.repair()?;
        let (began, now) = (crate::sim::clock::now(), self.vm(id)?.states.len() - 1);
        self.insist(&format!("PUT vms/{id}/replica?compare=true"), &Null)?;
        self.until("a round", |user| {
            let replica = user.get::<Vm>(&format!("vms/{id}"))?.and_then(|vm| vm.status.replica);
            user.refusal = serde_json::to_value(&replica)?;
            Ok(replica.and_then(|replica| replica.at).is_some_and(|at| at.0 > began))
        })?;
        ensure!(self.has_moment(id, now)?, "the replica of VM {id} is said to be fresh, and lacks a write");
        // The comparison would hide a wrong round, because it has that repaired.
        let events = self.get::<serde_json::Value>("events?limit=1000")?.unwrap_or_default().to_string();
        ensure!(!events.contains("differed from its disks"), "a round has left the replica of VM {id} wrong");
        let host = self.replica_host(id)?;
        let stored = Stored::read(&self.cluster.hosts[host].dir)?;
        for (name, disks) in &self.ledger.vms[&id].snapshots {
            let found = stored.snapshots.get(&(id, name.clone())).map(|(_, disks)| disks);
            ensure!(found == Some(disks), "on the replica, snapshot {name} of VM {id} has {found:x?}, not {disks:x?}");
        }
        Ok(now)
    }

    /// Lets a fault strike either node during a round. The replica must have a whole moment all the time.
    fn disturb_round(&mut self, id: VmId, promised: usize) -> Result<()> {
        let hosts = [self.vm(id)?.host, self.replica_host(id)?];
        self.let_guests_write()?;
        self.insist(&format!("PUT vms/{id}/replica?compare=true"), &Null)?;
        let host = self.any(&hosts)?;
        self.arm(host);
        for _ in 0..10 {
            self.watch()?;
            ensure!(self.has_moment(id, promised)?, "the replica of VM {id} has no moment of its disks");
        }
        self.repair()
    }

    fn lose_owner(&mut self, id: VmId, promised: usize) -> Result<()> {
        self.insist(&format!("POST vms/{id}/start"), &Null)?;
        self.settle(id)?;
        if self.rng.permille(400) {
            self.let_guests_write()?;
            self.take_snapshot(id)?;
        }
        (0..self.rng.within(0..8)).try_for_each(|_| self.watch())?;
        let (old, new) = (self.vm(id)?.host, self.replica_host(id)?);
        let fault = self.any(&[Fault::Isolation, Fault::Crash, Fault::PowerCut])?;
        self.keep_away(fault, old)?;
        self.let_guests_write()?;
        // Until its node returns, the old guest may run too.
        self.at_risk = Some(id);
        self.vm(id)?.is_settled = false;
        self.cluster.run_for(Duration::from_secs(5));
        if self.rng.permille(300) {
            self.arm(new);
        }
        while self.command(&format!("POST vms/{id}/failover?force=true"), &Null, Repeat)?.is_none() {
            ensure!(self.is_broken, "the failover is refused: {}", self.refusal);
            self.end_faults()?;
        }
        self.cluster.run_for(Duration::from_secs(2));
        self.strike()?;
        self.end_faults()?;
        let hypervisor = self.cluster.hosts[new].hypervisor.clone();
        self.until("the replica to start", |_| Ok(!hypervisor.read_disks(id)?.is_empty()))?;
        let read = hypervisor.read_disks(id)?.into_iter();
        let disks: Disks =
            read.map(|(name, disk)| (name, content(disk.sectors.iter().map(|(at, data)| (*at, data))))).collect();
        let vm = self.vm(id)?;
        ensure!(vm.states[promised..].contains(&disks), "after the failover, VM {id} has {disks:x?}");
        let lost = vm.disks().clone();
        vm.states.push(disks);
        vm.host = new;
        let dir = self.cluster.hosts[new].dir.clone();
        self.until("the lost writes to be listed", |user| {
            let stored = Stored::read(&dir)?;
            let has = |name: &String| stored.snapshots.contains_key(&(id, name.clone()));
            let mut kept = stored.snapshots.iter().filter(|((_, name), _)| name.starts_with("lost-"));
            Ok(kept.any(|(_, (_, disks))| *disks == lost) && user.ledger.vms[&id].snapshots.keys().all(has))
        })?;
        self.at_risk = None;
        self.repair()?;
        self.let_guests_write()?;
        self.await_round(id).map(drop)
    }
}
