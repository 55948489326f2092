//! A VM with a replica and automatic failover goes through ordinary events and losses, on hosts whose clocks drift.
//!
//! At every moment, at most one guest is on the network. An ordinary event cuts no guest off. After a loss one guest answers again,
//! has lost no more than the limit, and the rest is in a snapshot.

use super::{
    cluster::{Cluster, TICK},
    daemon::{Daemon, POOLS},
    ledger::{content, host_of},
    stored::{Stored, unmounted},
    user::{TEMPLATES, User},
};
use crate::sim::{Planted, clock, fabric::Quality};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value::Null, json};
use std::{fs, time::Duration};
use waifud_api::vm::{Vm, VmCreated};
use waifud_consensus::recover::Files;
use waifud_hypervisor::DomainState;
use waifud_model::{
    backup::{BackupCommand, Notify},
    command::Command,
    lease::{LASTS, PROMISED},
};
use waifud_storage::volumes::fake_files::SECTOR;

const MAX_LOSS: Duration = Duration::from_secs(50);
/// The guest writes the time to this sector.
const STAMP: u64 = 1;
const WRITES_EVERY: Duration = Duration::from_secs(1);
const BOOTS_WITHIN: Duration = Duration::from_mins(10);
const MINUTE: Duration = Duration::from_mins(1);

/// The hosts of the VM and of its replica, and the third one.
type Roles = [usize; 3];
type Event = fn(&mut Run<'_>, Roles) -> Result<()>;

struct Run<'a> {
    user: &'a mut User,
    vm: Vm,
    /// The host whose guest was last on the network, and the last stamp that it wrote then.
    last: (usize, u64),
    /// The stamp that the last failover may have lost.
    lost: Option<u64>,
    /// Whether a guest must be on the network all the time.
    is_ordinary: bool,
    /// A person has asked for the next failover.
    is_asked_for: bool,
}

pub(super) fn steps(user: &mut User) -> Result<()> {
    let notify = Notify { webhook: Some("http://alerts.invalid/".to_owned()), ..Notify::default() };
    user.cluster.propose(Command::Backup(BackupCommand::SetNotify(notify.into())))?;
    // Until all nodes have recorded their pools.
    user.cluster.run_for(Duration::from_secs(5));
    let vm = json!({ "name": "db", "template": TEMPLATES[0], "disk": "64M", "pool": POOLS[1].0 });
    let vm = serde_json::from_value::<VmCreated>(user.insist("POST vms", &vm)?)?.vm;
    user.insist("PUT vms/db/replica?every=10", &Null)?;
    user.insist("PATCH vms/db", &json!({ "failover": "automatic", "max_loss": format!("{}s", MAX_LOSS.as_secs()) }))?;
    for at in 0..3 {
        user.cluster.ticks[at] = TICK + Duration::from_millis(user.rng.within(0..5)) - Duration::from_millis(2);
    }
    let mut run = Run { last: (host_of(&vm), 0), user, vm, lost: None, is_ordinary: false, is_asked_for: false };
    let ordinary: [(&str, Event); 5] = [
        ("a daemon restarts", |run, roles| run.restart(roles)),
        ("a daemon is stopped", |run, roles| run.stop(roles)),
        ("the other nodes die", |run, roles| run.others_die(roles)),
        ("the firewall is reloaded", |run, roles| run.reload(roles)),
        ("the disks change", |run, roles| run.change_disks(roles)),
    ];
    let others: [(&str, Event); 10] = [
        ("the owner is lost", |run, roles| run.lose_owner(roles)),
        ("the owner is lost", |run, roles| run.lose_owner(roles)),
        ("a person fails it over", |run, roles| run.fail_over(roles)),
        ("the link between the hosts is cut", |run, roles| run.cut_link(roles)),
        ("the switch restarts", |run, roles| run.restart_switch(roles)),
        ("all lose power", |run, roles| run.cut_all_power(roles)),
        ("the owner loses its pool", |run, roles| run.lose_pool(roles)),
        ("it moves", |run, roles| run.migrate(roles)),
        ("faults come at random", |run, roles| run.random_faults(roles)),
        ("an older state comes back", |run, roles| run.older_state(roles)),
    ];
    // Only these events meet the planted bugs.
    let rounds = if run.cluster().planted.is_some() { vec![&others[1..3]] } else { vec![&ordinary[..], &others] };
    for events in rounds {
        let roles = run.heal()?;
        let (name, event) = run.user.any(events)?;
        run.user.cluster.tally.steps += 1;
        run.pass(0..10_000)?;
        run.user.cluster.trace.line(format_args!("{name}; the owner, the replica and the third are {roles:?}"));
        run.is_ordinary = events.len() == ordinary.len();
        event(&mut run, roles).context(name)?;
    }
    Ok(())
}

impl Run<'_> {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.user.cluster
    }

    fn on_the_network(&self) -> Vec<usize> {
        let hosts = self.user.cluster.hosts.iter().enumerate();
        let runs = hosts.filter(|(_, host)| host.hypervisor.state(self.vm.id) == Some(DomainState::Running));
        runs.filter(|(_, host)| host.network.leases.lock().lets_pass(self.vm.mac)).map(|(at, _)| at).collect()
    }

    /// Checks every moment until the condition holds or the time is over. Returns whether it holds.
    fn watch(&mut self, most: Duration, until: impl Fn(&Self) -> bool) -> Result<bool> {
        let end = self.user.cluster.uptime + most;
        while !until(self) && self.user.cluster.uptime < end {
            self.cluster().run_for(TICK);
            match self.on_the_network()[..] {
                [] => ensure!(!self.is_ordinary, "the guest is cut off"),
                [at] => self.write(at)?,
                _ => bail!("two guests are on the network"),
            }
        }
        Ok(until(self))
    }

    fn pass(&mut self, millis: std::ops::Range<u64>) -> Result<()> {
        let time = self.user.rng.millis(millis);
        self.watch(time, |_| false).map(drop)
    }

    fn write(&mut self, at: usize) -> Result<()> {
        let (hypervisor, now) = (&self.user.cluster.hosts[at].hypervisor, clock::now().0);
        let (before, told) = self.last;
        if at != before {
            ensure!(!self.is_ordinary, "the VM has failed over");
            let root = hypervisor.read_disks(self.vm.id)?.remove(&None).context("the new guest has no disk")?;
            let has = content(root.sectors.iter().map(|(at, data)| (*at, data))).get(&STAMP).copied().unwrap_or(0);
            // A slow clock makes a lease longer.
            let most = (MAX_LOSS + WRITES_EVERY + LASTS / 8).as_millis() as u64;
            ensure!(self.is_asked_for || told.saturating_sub(has) <= most, "the failover has lost {} ms", told - has);
            (self.lost, self.last) = (Some(told).filter(|told| *told > has), (at, has));
        }
        let is_due = now >= self.last.1 + WRITES_EVERY.as_millis() as u64;
        if is_due && hypervisor.write_disk(self.vm.id, None, STAMP, now.to_be_bytes().repeat(SECTOR / 8)) {
            self.last.1 = now;
        }
        Ok(())
    }

    fn start(&mut self, at: usize) -> Result<()> {
        let Cluster { daemons, hosts, network, .. } = self.cluster();
        if daemons[at].is_none() {
            daemons[at] = Some(Daemon::start(&hosts[at], network)?);
        }
        self.cluster().thaw(at);
        Ok(())
    }

    fn crash(&mut self, at: usize) {
        self.cluster().thaw(at);
        self.cluster().daemons[at] = None;
        self.cluster().tally.crashes += 1;
    }

    fn cut_power(&mut self, at: usize) {
        self.crash(at);
        self.cluster().hosts[at].reboot();
    }

    fn cut(&mut self, pairs: &[(usize, usize)]) {
        let Cluster { hosts, network, .. } = self.cluster();
        pairs.iter().for_each(|(from, to)| network.fabric.cut(hosts[*from].node.id, hosts[*to].node.id));
    }

    fn isolate(&mut self, at: usize) {
        (0..3).filter(|other| *other != at).for_each(|other| self.cut(&[(at, other), (other, at)]));
    }

    /// Ends all faults, and waits until the VM is ready to fail over, and has its lost writes back.
    fn heal(&mut self) -> Result<Roles> {
        self.cluster().network.fabric.reconnect_all();
        self.cluster().network.fabric.set_quality(Quality::GOOD);
        (0..3).try_for_each(|at| self.start(at))?;
        for _ in 0..60 {
            self.pass(2000..3000)?;
            let Some(vm) = self.user.get::<Vm>("vms/db")? else { continue };
            self.user.refusal = serde_json::to_value(&vm.status)?;
            let owner = host_of(&vm);
            let replica = host_of(&Vm { node: vm.status.replica.clone().context("no replica")?.node, ..vm.clone() });
            let is_protected = vm.status.protection.is_some_and(|protection| protection.protected);
            let is_fresh =
                vm.status.replica.and_then(|of| of.at).is_some_and(|at| clock::now() < at.0.plus(MAX_LOSS / 5));
            if is_protected && is_fresh && self.on_the_network() == [owner] && self.has_lost_writes(owner)? {
                self.is_ordinary = false;
                return Ok([owner, replica, 3 - owner - replica]);
            }
        }
        bail!("the VM is not ready again, or lacks the write {:?}: {}", self.lost, self.user.refusal)
    }

    fn has_lost_writes(&self, at: usize) -> Result<bool> {
        let Some(lost) = self.lost else { return Ok(true) };
        let stored = Stored::read(&self.user.cluster.hosts[at].dir)?;
        let mut kept = stored.snapshots.iter().filter(|((_, name), _)| name.starts_with("lost-"));
        Ok(kept.any(|(_, (_, disks))| disks.get(&None).is_some_and(|root| root.get(&STAMP) == Some(&lost))))
    }

    fn expect_on(&mut self, at: usize, within: Duration) -> Result<()> {
        ensure!(self.watch(within, |run| run.on_the_network() == [at])?, "no guest answers on n{}", at + 1);
        Ok(())
    }

    fn restart(&mut self, roles: Roles) -> Result<()> {
        let at = self.user.any(&roles)?;
        if self.user.rng.permille(500) {
            self.crash(at)
        } else {
            self.cluster().freeze(at)
        }
        self.pass(0..14_000)?;
        self.start(at)?;
        self.pass(20_000..25_000)
    }

    fn stop(&mut self, [owner, replica, third]: Roles) -> Result<()> {
        let stopped =
            self.user.any(&[vec![owner], vec![replica], vec![replica, third], vec![owner, replica, third]])?;
        stopped.iter().try_for_each(|at| self.user.cluster.daemon(*at).map(Daemon::ask_to_stop))?;
        for at in stopped {
            let has_ended = |run: &Self| run.user.cluster.daemon(at).is_ok_and(Daemon::has_stopped);
            ensure!(self.watch(LASTS, has_ended)?, "the daemon does not stop");
            self.crash(at);
        }
        self.pass(35_000..40_000)
    }

    fn others_die(&mut self, [_, replica, third]: Roles) -> Result<()> {
        for at in self.user.any(&[&[replica][..], &[third, replica], &[replica, third]])? {
            self.cut_power(*at);
            self.pass(22_000..25_000)?;
        }
        Ok(())
    }

    fn reload(&mut self, [owner, ..]: Roles) -> Result<()> {
        *self.cluster().hosts[owner].network.leases.lock() = Default::default();
        // A renewal that was under way gives the card a ticket that is gone. Its frames are dropped during the next renewal.
        self.is_ordinary = false;
        if self.watch(Duration::from_secs(3), |run| run.on_the_network().is_empty())? {
            let is_back = self.watch(Duration::from_millis(200), |run| !run.on_the_network().is_empty())?;
            ensure!(is_back, "the guest stays cut off");
        }
        self.is_ordinary = true;
        self.pass(3000..4000)
    }

    fn change_disks(&mut self, _: Roles) -> Result<()> {
        self.user.insist("PATCH vms/db", &json!({ "disks": { "data": "8M" } }))?;
        // Until the record shows that the lease has ended.
        self.pass(5000..6000)
    }

    fn migrate(&mut self, [_, replica, third]: Roles) -> Result<()> {
        let to = self.user.any(&[replica, third])?;
        self.user.insist(&format!("POST vms/db/migrate?to=n{}", to + 1), &Null)?;
        self.expect_on(to, MINUTE)?;
        let roles = self.heal()?;
        self.lose_owner(roles)
    }

    fn lose_owner(&mut self, [owner, replica, _]: Roles) -> Result<()> {
        match self.user.rng.within(0..4) {
            0 => self.cut_power(owner),
            1 => self.crash(owner),
            2 => self.cluster().freeze(owner),
            _ => self.isolate(owner),
        }
        if self.cluster().planted == Some(Planted::LeaseEndedAlone) {
            self.pass(7000..8000)?;
            fs::remove_dir_all(self.cluster().hosts[owner].dir.join("leases"))?;
        }
        self.expect_on(replica, Duration::from_secs(45))?;
        let text = format!("Running again: db on n{} (lost at most", replica + 1);
        let told = |run: &Self| {
            let sent = run.user.cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
            sent.filter(|notice| notice.subject.contains(&text)).count()
        };
        ensure!(self.watch(MINUTE, |run| told(run) > 0)?, "nobody is told that the VM runs again");
        self.heal()?;
        ensure!(told(self) == 1, "people are told {} times", told(self));
        Ok(())
    }

    fn fail_over(&mut self, [owner, replica, _]: Roles) -> Result<()> {
        self.isolate(owner);
        self.is_asked_for = true;
        self.pass(3000..6000)?;
        let _request = self.cluster().send(replica, "POST vms/db/failover?force=true", &Null, 1)?;
        let planted = self.cluster().planted;
        if planted == Some(Planted::NoWaitForLease) {
            self.pass(1000..2000)?;
            self.cluster().daemon(replica)?.skip(PROMISED);
        }
        if self.user.rng.permille(500) {
            self.pass(2000..5000)?;
            self.crash(replica);
            self.start(replica)?;
            if planted == Some(Planted::ForgottenPromise) {
                self.cluster().daemon(replica)?.skip(PROMISED);
            }
        }
        // If the request has failed in an election, the failover is automatic. After a restart, that takes long.
        if !self.watch(MINUTE, |run| run.on_the_network() == [replica])? {
            self.cluster().skip(BOOTS_WITHIN);
        }
        self.expect_on(replica, MINUTE)?;
        self.heal().map(drop)
    }

    fn cut_link(&mut self, [owner, replica, _]: Roles) -> Result<()> {
        let pairs = [(owner, replica), (replica, owner)];
        let cut = self.user.any(&[&pairs[..], &pairs[..1], &pairs[1..]])?;
        self.cut(cut);
        self.watch(MINUTE, |_| false)?;
        ensure!(self.on_the_network().len() == 1, "no guest is on the network after a minute");
        self.heal().map(drop)
    }

    fn restart_switch(&mut self, [owner, ..]: Roles) -> Result<()> {
        (0..3).for_each(|at| self.isolate(at));
        self.pass(0..50_000)?;
        self.cluster().network.fabric.reconnect_all();
        self.pass(20_000..21_000)?;
        ensure!(self.on_the_network() == [owner] && self.heal()?[0] == owner, "the guest does not just go on");
        Ok(())
    }

    fn cut_all_power(&mut self, [owner, replica, third]: Roles) -> Result<()> {
        (0..3).for_each(|at| self.cut_power(at));
        [replica, third].into_iter().try_for_each(|at| self.start(at))?;
        self.pass(5000..6000)?;
        self.cluster().skip(BOOTS_WITHIN - MINUTE * 2);
        self.pass(40_000..45_000)?;
        if self.user.rng.permille(500) {
            self.cluster().skip(MINUTE * 2);
            self.expect_on(replica, MINUTE)?;
            return self.heal().map(drop);
        }
        ensure!(self.heal()?[0] == owner, "a host that boots within ten minutes has lost its VM");
        Ok(())
    }

    fn lose_pool(&mut self, [owner, replica, _]: Roles) -> Result<()> {
        self.cut_power(owner);
        let pool = self.cluster().hosts[owner].dir.join(POOLS[1].1);
        fs::rename(&pool, unmounted(&pool))?;
        self.start(owner)?;
        self.expect_on(replica, MINUTE * 2)?;
        fs::rename(unmounted(&pool), &pool)?;
        self.heal().map(drop)
    }

    /// Frozen nodes and slow messages make proposals and renewals late.
    fn random_faults(&mut self, [owner, replica, _]: Roles) -> Result<()> {
        self.cluster().network.fabric.set_quality(Quality { loss: 30, twice: 10, late: 100, micros: 50_000 });
        self.cut(&[(owner, replica), (owner, 3 - owner - replica)]);
        self.pass(20_000..32_000)?;
        for _ in 0..10 {
            let at = self.user.rng.within(0..3) as usize;
            match self.user.rng.within(0..8) {
                0 => self.crash(at),
                1 => self.cluster().freeze(at),
                2 => self.isolate(at),
                3 | 4 => self.cluster().network.fabric.reconnect_all(),
                _ => (0..3).try_for_each(|at| self.start(at))?,
            }
            self.pass(0..8000)?;
        }
        self.heal().map(drop)
    }

    /// The replica's node gets a state that holds a lease, which the owner has given back since.
    fn older_state(&mut self, [_, replica, third]: Roles) -> Result<()> {
        let saved = self.user.save_state()?;
        if self.user.rng.permille(500) {
            self.cut_power(replica);
            self.pass(15_000..20_000)?;
            self.isolate(replica);
            let host = &self.user.cluster.hosts[replica];
            let files = Files::claim(&host.raft())?;
            let recovery = files.take_over(host.node.id, 1, clock::now(), Vec::new());
            tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(recovery)?;
        } else {
            self.user.insist("PATCH vms/db", &json!({ "failover": "manual" }))?;
            self.pass(8000..10_000)?;
            (0..3).for_each(|at| self.crash(at));
            self.user.put_back_state(saved)?;
        }
        [replica, third].into_iter().try_for_each(|at| self.start(at))?;
        self.pass(5000..6000)?;
        self.cluster().skip(BOOTS_WITHIN);
        self.is_ordinary = true;
        self.pass(45_000..50_000)
    }
}
