//! What goes wrong between commands or in the middle of one, and its repair. An older state of the cluster is put back.

use super::{
    daemon::{Daemon, POOLS, RESERVE},
    ledger::host_of,
    stored::{list, unmounted},
    user::User,
};
use crate::sim::power::Unsynced;
use Fault::*;
use anyhow::Result;
use serde_json::Value;
use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};
use waifud_api::{disk::Unrecorded, vm::Vm};
use waifud_hypervisor::fake::HypervisorOp;
use waifud_model::{command::Command, labels::LabelPatch};
use waifud_tasks::Kind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The daemon is killed. Its guests go on, and it may stay away.
    Crash,
    PowerCut,
    /// The machine boots without its second pool.
    PoolAway,
    /// The other nodes cannot be reached, so there is no quorum here.
    Isolation,
    LibvirtAway,
    /// Some calls to libvirt fail.
    LibvirtErrors,
    GuestsCrash,
    PoolFull,
    TargetAway,
    TargetFull,
}

/// Crashes are the most frequent.
const FAULTS: [Fault; 16] = [
    Crash,
    Crash,
    Crash,
    Crash,
    Crash,
    PowerCut,
    PowerCut,
    PoolAway,
    Isolation,
    LibvirtAway,
    LibvirtErrors,
    GuestsCrash,
    PoolFull,
    PoolFull,
    TargetAway,
    TargetFull,
];

/// The files of all replicas at one moment.
pub(super) type SavedState = BTreeMap<PathBuf, Vec<u8>>;

impl User {
    fn any_fault(&mut self) -> Fault {
        self.rng.pick(&FAULTS).copied().unwrap_or(Crash)
    }

    pub(super) fn cause_fault(&mut self) -> Result<()> {
        let (fault, at) = (self.any_fault(), self.rng.within(0..3) as usize);
        self.inflict(fault, at)
    }

    /// Makes a fault strike a host after some of its next accesses to files.
    pub(super) fn arm(&mut self, at: usize) {
        self.armed = Some(self.any_fault());
        let most = 8 << self.rng.within(2..7);
        let accesses = self.rng.within(0..most);
        self.cluster.daemons[at].iter().for_each(|daemon| daemon.process.set_alarm(Some(accesses)));
    }

    /// Inflicts the armed fault if its time has come, and returns whether it has.
    pub(super) fn strike(&mut self) -> Result<bool> {
        let Some((at, fault)) = self.cluster.alarm.take().zip(self.armed) else { return Ok(false) };
        self.disarm();
        self.inflict(fault, at).map(|()| true)
    }

    pub(super) fn disarm(&mut self) {
        (self.armed, self.cluster.alarm) = (None, None);
        self.cluster.daemons.iter().flatten().for_each(|daemon| daemon.process.set_alarm(None));
    }

    /// Inflicts a fault after which the node stays away until all faults end.
    pub(super) fn keep_away(&mut self, fault: Fault, at: usize) -> Result<()> {
        self.inflict(fault, at)?;
        self.cluster.daemons[at] = self.cluster.daemons[at].take().filter(|_| fault == Isolation);
        Ok(())
    }

    fn inflict(&mut self, fault: Fault, at: usize) -> Result<()> {
        self.is_broken = true;
        self.cluster.trace.line(format_args!("{fault:?} on n{}", at + 1));
        let (host, network) = (&self.cluster.hosts[at], &self.cluster.network);
        match fault {
            Crash | PowerCut | PoolAway => return self.stop(at, fault),
            Isolation => {
                for other in self.cluster.hosts.iter().filter(|other| other.node.id != host.node.id) {
                    network.fabric.cut(host.node.id, other.node.id);
                    network.fabric.cut(other.node.id, host.node.id);
                }
            }
            LibvirtAway => host.hypervisor.set_down(true),
            LibvirtErrors => host.hypervisor.faults.fail(HypervisorOp::Disks, self.rng.within(1..4) as u32),
            GuestsCrash => host.hypervisor.active().into_iter().for_each(|vm| host.hypervisor.crash(vm)),
            PoolFull => {
                let dir = host.dir.join(POOLS[self.rng.within(0..2) as usize].1);
                if dir.exists() {
                    host.files.fill(&dir, self.rng.within(0..3 * RESERVE.as_bytes()))?;
                }
                // The manual says that a full pool keeps no deleted VMs.
                self.ledger.full.insert(at);
                self.ledger.removed.clear();
                self.ledger.vms.retain(|_, vm| !vm.may_be_on(at) || vm.deleted.is_none());
            }
            TargetAway => network.target.set_away(true),
            TargetFull => network.target.set_full(true),
        }
        self.check()
    }

    fn stop(&mut self, at: usize, fault: Fault) -> Result<()> {
        let cluster = &mut self.cluster;
        if let Some(daemon) = cluster.daemons[at].take() {
            cluster.tally.crashes += 1;
            for task in daemon.vms.tasks().records().iter().filter(|task| task.end.is_none()) {
                cluster.trace.line(format_args!("  inside a task: {} {}", task.kind.name(), task.detail));
                let kinds = [Kind::Snapshot, Kind::Merge, Kind::Move, Kind::Backup];
                kinds
                    .iter()
                    .position(|kind| *kind == task.kind || (*kind, task.kind) == (Kind::Move, Kind::Migration))
                    .into_iter()
                    .for_each(|at| cluster.tally.interrupted[at] += 1);
            }
            let unsynced = (fault != Crash).then(|| Unsynced::copy(&cluster.hosts[at].raft())).transpose()?;
            drop(daemon);
            unsynced.map(|unsynced| unsynced.restore_partly(self.rng.fork())).transpose()?;
        }
        // Guests go on without the daemon, perhaps until the power fails.
        if self.rng.permille(500) {
            cluster.hosts[at].hypervisor.let_jobs_run();
        }
        self.let_guests_write()?;
        let host = &self.cluster.hosts[at];
        if fault != Crash {
            host.reboot();
        }
        let pool = host.dir.join(POOLS[1].1);
        if fault == PoolAway && pool.exists() {
            fs::rename(&pool, unmounted(&pool))?;
            self.ledger.lacked_pool.insert(at);
        }
        self.check()?;
        if fault == PoolAway || self.rng.permille(700) { self.start(at) } else { Ok(()) }
    }

    fn start(&mut self, at: usize) -> Result<()> {
        if self.cluster.daemons[at].is_none() {
            self.cluster.trace.line(format_args!("n{} starts", at + 1));
            self.cluster.daemons[at] = Some(Daemon::start(&self.cluster.hosts[at], &self.cluster.network)?);
        }
        Ok(())
    }

    /// Repairs all faults. Afterwards the outcome of every earlier command is decided.
    pub(super) fn end_faults(&mut self) -> Result<()> {
        self.disarm();
        self.cluster.trace.line(format_args!("all faults end"));
        let network = &self.cluster.network;
        network.fabric.reconnect_all();
        network.target.set_away(false);
        network.target.set_full(false);
        for at in 0..self.cluster.hosts.len() {
            let host = &self.cluster.hosts[at];
            host.hypervisor.faults.heal();
            host.hypervisor.set_down(false);
            host.files.make_room();
            let pool = host.dir.join(POOLS[1].1);
            if unmounted(&pool).exists() {
                fs::rename(unmounted(&pool), pool)?;
            }
            self.start(at)?;
        }
        self.cluster.run_for(Duration::from_millis(2500));
        self.ledger.full.clear();
        self.is_broken = false;
        let node = self.cluster.hosts[0].node.id;
        self.cluster.propose(Command::SetNodeLabels { node, labels: LabelPatch::default() })
    }

    pub(super) fn repair(&mut self) -> Result<()> {
        self.end_faults()?;
        self.inspect_all()
    }

    pub(super) fn save_state(&self) -> Result<SavedState> {
        let mut paths = Vec::new();
        self.cluster.hosts.iter().try_for_each(|host| list(&host.raft(), &mut paths))?;
        paths.into_iter().map(|path| Ok((path.clone(), fs::read(path)?))).collect()
    }

    /// No daemon may run.
    pub(super) fn put_back_state(&mut self, saved: SavedState) -> Result<()> {
        self.cluster.hosts.iter().try_for_each(|host| fs::remove_dir_all(host.raft()))?;
        for (path, bytes) in saved {
            path.parent().map(fs::create_dir_all).transpose()?;
            fs::write(path, bytes)?;
        }
        self.cluster.index = 0;
        Ok(())
    }

    /// Copies the replicas of all nodes, or puts that copy back and does what the manual says for that case.
    pub(super) fn save_or_put_back_state(&mut self) -> Result<()> {
        self.repair()?;
        let Some(saved) = self.saved.take() else {
            self.cluster.trace.line(format_args!("the state is saved"));
            self.saved = Some(self.save_state()?);
            return Ok(());
        };
        self.cluster.trace.line(format_args!("the saved state is put back"));
        self.cluster.daemons.fill_with(|| None);
        // Disks in a pool that was away may not be set aside yet. Without the record of their deletion, they stay as unclaimed ones.
        let (now, lacked_pool) = (self.cluster.uptime, &self.ledger.lacked_pool);
        self.ledger.vms.retain(|_, vm| {
            let is_set_aside = |at| !lacked_pool.contains(&vm.host) || now - at > Duration::from_mins(1);
            vm.deleted.as_ref().is_none_or(|deletion| deletion.was_settled && is_set_aside(deletion.at))
        });
        self.put_back_state(saved)?;
        self.end_faults()?;
        self.cluster.run_for(Duration::from_secs(8));
        self.check()?;
        for vm in self.list::<Vec<Unrecorded>>("unrecorded")? {
            self.insist(&format!("POST vms/{}/adopt", vm.id), &Value::Null)?;
        }
        // VMs that were deleted since are listed again.
        for vm in self.list::<Vec<Vm>>("vms")? {
            // The manual says to delete those again that had moved before their deletion.
            self.ledger.vms.retain(|id, known| *id != vm.id || known.deleted.is_none() || known.host == host_of(&vm));
            match self.ledger.vms.get_mut(&vm.id) {
                Some(known) => (known.deleted, known.is_settled) = (None, false),
                None => {
                    self.insist(&format!("DELETE vms/{}?now=true", vm.id), &Value::Null)?;
                    // It has taken back its guest, with the backups, from any VM that had replaced it.
                    self.ledger.vms.values_mut().for_each(|vm| vm.scheduled[1] = 0);
                }
            }
        }
        self.ledger.vms.values_mut().flat_map(|vm| &mut vm.deleted).for_each(|deletion| deletion.schedules = None);
        self.inspect_all()
    }
}
