//! The commands that move VMs to other nodes. Guests go on writing meanwhile.

use super::{
    daemon::POOLS,
    user::{InDoubt::Repeat, User},
};
use anyhow::{Result, ensure};
use serde_json::Value::Null;
use std::time::Duration;
use waifud_api::vm::Vm;
use waifud_hypervisor::fake::HypervisorOp;
use waifud_model::ids::VmId;

const MOVES: u32 = 2;

/// Shorter than each step of the fake's move.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A short run with one VM, so that many seeds can try moves.
pub(super) fn steps(user: &mut User) -> Result<()> {
    user.create()?;
    let id = user.any(&user.ledger.live())?;
    for prepare in [User::add_disk, User::take_snapshot, User::switch_power] {
        user.let_guests_write()?;
        if user.rng.permille(500) {
            prepare(user, id)?;
            user.settle(id)?;
        }
    }
    for _ in 0..MOVES {
        if user.ledger.live().contains(&id) {
            user.cluster.tally.steps += 1;
            if user.rng.permille(600) {
                user.arm(user.ledger.vms[&id].host);
            }
            user.migrate(id)?;
            user.repair()?;
        }
    }
    if user.ledger.live().contains(&id) && user.rng.permille(300) {
        user.move_where_it_cannot_start(id)?;
    }
    if user.ledger.live().contains(&id) && user.rng.permille(200) {
        user.move_a_guest_that_stays_on(id)?;
    }
    Ok(())
}

impl User {
    /// The VM must return, with all that its guest has written.
    fn move_where_it_cannot_start(&mut self, id: VmId) -> Result<()> {
        self.insist(&format!("POST vms/{id}/start"), &Null)?;
        self.settle(id)?;
        let from = self.vm(id)?.host;
        let to = (from + 1) % 3;
        self.cluster.hosts[to].hypervisor.faults.fail(HypervisorOp::Start, u32::MAX);
        self.vm(id)?.is_moving = true;
        self.insist(&format!("POST vms/{id}/migrate?to=n{}&restart=true", to + 1), &Null)?;
        self.settle(id)?;
        self.cluster.hosts[to].hypervisor.faults.heal();
        ensure!(self.vm(id)?.host == from, "VM {id} has not returned from a node where it cannot start");
        Ok(())
    }

    /// The move must fail, and not cut the guest's power.
    fn move_a_guest_that_stays_on(&mut self, id: VmId) -> Result<()> {
        self.insist(&format!("POST vms/{id}/start"), &Null)?;
        self.settle(id)?;
        let from = self.vm(id)?.host;
        self.cluster.hosts[from].hypervisor.ignore_shutdown(id);
        self.vm(id)?.is_moving = true;
        self.insist(&format!("POST vms/{id}/migrate?to=n{}&restart=true", (from + 1) % 3 + 1), &Null)?;
        for _ in 0..70 {
            self.cluster.run_for(Duration::from_secs(5));
            ensure!(self.cluster.hosts[from].hypervisor.active().contains(&id), "the guest of {id} was forced off");
        }
        self.settle(id)?;
        self.cluster.hosts[from].hypervisor.heed_shutdowns();
        Ok(())
    }

    pub(super) fn migrate(&mut self, id: VmId) -> Result<()> {
        let from = self.vm(id)?.host;
        let to = (from + self.rng.within(1..3) as usize) % 3;
        let mut line = format!("POST vms/{id}/migrate?to=n{}&restart={}", to + 1, self.rng.permille(200));
        if self.rng.permille(250) {
            line = format!("{line}&pool={}", self.any(&POOLS)?.0);
        }
        if self.armed.is_some() && self.rng.permille(500) {
            self.disarm();
            self.arm(to);
        }
        self.vm(id)?.is_moving = true;
        let is_calm = !self.is_broken && self.armed.is_none();
        let is_begun = self.command(&line, &Null, Repeat)?.is_some();
        let disturbed = Some(self.rng.within(0..30)).filter(|look| *look < 12 && is_begun);
        for look in 0..12 {
            if disturbed == Some(look) {
                self.disturb_move(id)?;
            }
            self.watch()?;
        }
        if is_begun && is_calm && disturbed.is_none() {
            self.settle(id)?;
            ensure!(self.vm(id)?.host == to, "VM {id} has not moved, although nothing was wrong");
        }
        Ok(())
    }

    pub(super) fn watch(&mut self) -> Result<()> {
        self.let_guests_write()?;
        self.cluster.run_for(LOOK_EVERY);
        self.strike()?;
        self.check()
    }

    /// What may happen to a VM while it moves.
    pub(super) fn disturb_move(&mut self, id: VmId) -> Result<()> {
        match self.rng.within(0..10) {
            0..2 => self.command(&format!("DELETE vms/{id}/migration"), &Null, Repeat).map(drop),
            2..4 => self.switch_power(id),
            4 => self.delete_vm(id, true),
            _ => self.cause_fault(),
        }
    }

    /// Empties the node of a VM, and restores it.
    pub(super) fn evacuate(&mut self, id: VmId) -> Result<()> {
        let node = format!("n{}", self.vm(id)?.host + 1);
        let leaving: Vec<_> = self
            .ledger
            .live()
            .into_iter()
            .filter(|other| self.ledger.vms[other].may_be_on(self.ledger.vms[&id].host))
            .collect();
        leaving.iter().try_for_each(|id| self.vm(*id).map(|vm| vm.is_moving = true))?;
        let parallel = self.rng.within(1..4);
        if self.command(&format!("POST nodes/{node}/evacuate?parallel={parallel}"), &Null, Repeat)?.is_none() {
            return Ok(());
        }
        (0..15).try_for_each(|_| self.watch())?;
        self.end_faults()?;
        self.until_none(&format!("{node} to be empty"), |vm| vm.node.as_str() == node)?;
        self.insist(&format!("POST nodes/{node}/restore"), &Null)?;
        if self.rng.permille(500) {
            let at = self.rng.within(0..3) as usize;
            self.arm(at);
        }
        (0..15).try_for_each(|_| self.watch())?;
        self.end_faults()?;
        self.until_none(&format!("the VMs of {node} to return"), |vm| vm.status.home.is_some())?;
        leaving.into_iter().try_for_each(|id| self.settle(id))
    }

    pub(super) fn until_none(&mut self, what: &str, is_due: impl Fn(&Vm) -> bool) -> Result<()> {
        self.until(what, |user| {
            user.watch()?;
            let due = user.list::<Vec<Vm>>("vms")?.into_iter().find(&is_due);
            user.refusal = serde_json::to_value(&due)?;
            Ok(due.is_none())
        })
        .map(drop)
    }
}
