//! VMs under one safety rule, on hosts that die, flap, return and fill. The rule is the last command.
//!
//! No VM has two guests on the network. A failover loses no more than the limit, and what it has lost stays stored. A replica is
//! replaced while its host is off, unless the third one is full. When the faults end, all VMs are safe, and the cluster comes to rest.

use super::{
    cluster::{Cluster, TICK},
    daemon::{Daemon, KEEP_DELETED, POOLS, RESERVE},
    ledger::{content, host_of},
    stored::Stored,
    user::{TEMPLATES, User},
};
use crate::sim::clock;
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;
use std::time::Duration;
use waifud_api::{
    safety::{SafetyState, VmSafety},
    vm::{Vm, VmCreated},
};
use waifud_hypervisor::DomainState;
use waifud_storage::volumes::fake_files::SECTOR;

const HEAL_AFTER: Duration = Duration::from_secs(30);
const MAX_LOSS: Duration = Duration::from_secs(50);
/// A guest writes the time to this sector.
const STAMP: u64 = 1;
const WRITES_EVERY: Duration = Duration::from_secs(2);
const EVENTS: u32 = 3;

struct Guest {
    vm: Vm,
    /// The host on which it was last on the network, and the last stamp that it wrote there.
    last: (usize, u64),
    /// The last stamp before each failover that has lost it.
    lost: Vec<u64>,
}

struct Run<'a> {
    user: &'a mut User,
    guests: Vec<Guest>,
}

/// A VM's host, and that of its replica if that is complete.
type Places = (usize, Option<usize>);
type Event = fn(&mut Run<'_>, usize) -> Result<()>;

pub(super) fn steps(user: &mut User) -> Result<()> {
    // Until all nodes have recorded their pools.
    user.cluster.run_for(Duration::from_secs(5));
    user.insist("PATCH cluster/settings", &json!({ "heal_after": HEAL_AFTER.as_secs() }))?;
    let mut run = Run { user, guests: Vec::new() };
    run.create("earlier")?;
    let max_loss = format!("{}s", MAX_LOSS.as_secs());
    let rule = json!({ "all": true, "replica": "10s", "failover": "automatic", "max_loss": max_loss });
    run.user.insist("PUT objects/safety_rule/@all", &rule)?;
    run.create("later")?;
    let events: [(&str, Event); 4] = [
        ("is off for long", |run, at| run.stay_off(at)),
        ("is off for long", |run, at| run.stay_off(at)),
        ("flaps", |run, at| run.flap(at)),
        ("is off, and the others are full", |run, at| run.stay_off_beside_full(at)),
    ];
    for _ in 0..EVENTS {
        run.end_faults()?;
        if run.user.list::<Vec<VmSafety>>("safety")?.iter().any(|line| !line.automatic) {
            break;
        }
        let ((name, event), at) = (run.user.any(&events)?, run.user.rng.within(0..3) as usize);
        run.user.cluster.tally.steps += 1;
        run.user.cluster.trace.line(format_args!("n{} {name}", at + 1));
        event(&mut run, at).context(name)?;
    }
    run.end_faults()?;
    run.rest()
}

impl Run<'_> {
    fn create(&mut self, name: &str) -> Result<()> {
        let vm = json!({ "name": name, "template": TEMPLATES[0], "disk": "64M", "pool": POOLS[1].0 });
        let vm = serde_json::from_value::<VmCreated>(self.user.insist("POST vms", &vm)?)?.vm;
        self.guests.push(Guest { last: (host_of(&vm), 0), vm, lost: Vec::new() });
        Ok(())
    }

    /// Lets the guests write, and checks every moment.
    fn pass(&mut self, time: Duration) -> Result<()> {
        let cluster = &mut self.user.cluster;
        let end = cluster.uptime + time;
        while cluster.uptime < end {
            cluster.run_for(TICK);
            self.guests.iter_mut().try_for_each(|guest| guest.write(cluster))?;
        }
        Ok(())
    }

    /// Waits until `lack` finds nothing.
    fn until(&mut self, lack: impl Fn(&mut Self) -> Result<Option<String>>) -> Result<()> {
        for _ in 0..60 {
            self.pass(Duration::from_secs(3))?;
            if lack(self)?.is_none() {
                return Ok(());
            }
        }
        lack(self)?.map_or(Ok(()), |lack| bail!("after three minutes, {lack}"))
    }

    fn cut_power(&mut self, at: usize) {
        let cluster = &mut self.user.cluster;
        cluster.daemons[at] = None;
        cluster.hosts[at].reboot();
        cluster.tally.crashes += 1;
    }

    fn start(&mut self, at: usize) -> Result<()> {
        let Cluster { daemons, hosts, network, .. } = &mut self.user.cluster;
        if daemons[at].is_none() {
            daemons[at] = Some(Daemon::start(&hosts[at], network)?);
        }
        Ok(())
    }

    /// Also waits until all VMs are safe, and have lost nothing for good.
    fn end_faults(&mut self) -> Result<()> {
        for at in 0..3 {
            self.user.cluster.hosts[at].files.make_room();
            self.start(at)?;
        }
        // The leases on a node that has just started are not taken over for ten minutes, unless they are renewed.
        self.pass(Duration::from_secs(10))?;
        self.until(|run| {
            let Some(lines) = run.user.get::<Vec<VmSafety>>("safety")? else { return Ok(Some("no answer".to_owned())) };
            // Three failovers within an hour are the most, which a VM must say.
            let is_well = |line: &&VmSafety| {
                (line.state == SafetyState::Safe && line.automatic)
                    || line.to_do.iter().any(|it| it.contains("history"))
            };
            Ok(lines.iter().find(|line| !is_well(line)).map(|line| format!("{} is not safe: {:?}", line.vm, line.why)))
        })?;
        self.check_lost_writes()
    }

    fn check_lost_writes(&self) -> Result<()> {
        let stored = self.user.cluster.hosts.iter().map(|host| Stored::read(&host.dir)).collect::<Result<Vec<_>>>()?;
        for (Guest { vm, .. }, lost) in
            self.guests.iter().flat_map(|guest| guest.lost.iter().map(move |lost| (guest, lost)))
        {
            let is_kept = stored.iter().flat_map(|host| &host.files).any(|file| file.get(&STAMP) == Some(lost));
            ensure!(is_kept, "the write {lost} of {}, which a failover has lost, is stored nowhere", vm.name);
        }
        Ok(())
    }

    fn places(&mut self) -> Result<Vec<Places>> {
        let place = |vm: Vm| {
            let replica =
                vm.status.replica.clone().filter(|replica| replica.at.is_some() && replica.next_node.is_none());
            (host_of(&vm), replica.map(|replica| host_of(&Vm { node: replica.node, ..vm })))
        };
        Ok(self.user.list::<Vec<Vm>>("vms")?.into_iter().map(place).collect())
    }

    fn stay_off(&mut self, at: usize) -> Result<()> {
        let before = self.places()?;
        self.cut_power(at);
        self.pass(HEAL_AFTER - Duration::from_secs(5))?;
        let is_kept = |(old, new): (&Places, &Places)| old.0 == at || old == new;
        ensure!(before.iter().zip(&self.places()?).all(is_kept), "a replica is replaced too early");
        // The nodes that are left may crash while they copy.
        self.pass(Duration::from_secs(10))?;
        if self.user.rng.permille(500) && self.guests.iter().all(|guest| guest.last.0 != at) {
            let (other, time) = ((at + self.user.rng.within(1..3) as usize) % 3, self.user.rng.millis(0..8000));
            self.pass(time)?;
            self.user.cluster.daemons[other] = None;
            self.start(other)?;
        }
        self.until(|run| {
            let places = run.places()?;
            let is_healed =
                places.iter().all(|(owner, replica)| *owner != at && replica.is_some_and(|host| host != at));
            let all_run = run.guests.iter().all(|guest| guest.last.0 != at);
            Ok((!is_healed || !all_run).then(|| format!("the VMs and their replicas are on {places:?}")))
        })
    }

    fn flap(&mut self, at: usize) -> Result<()> {
        for _ in 0..4 {
            self.cut_power(at);
            let [off, on] = [20_000..70_000, 0..8000].map(|range| self.user.rng.millis(range));
            self.pass(off)?;
            self.start(at)?;
            self.pass(on)?;
        }
        Ok(())
    }

    /// Hosts without a VM get less room than a replica needs above the reserve.
    fn stay_off_beside_full(&mut self, at: usize) -> Result<()> {
        let places = self.places()?;
        let Some(full) =
            (0..3).find(|host| *host != at && places.iter().all(|it| it.0 != *host && it.1 != Some(*host)))
        else {
            return self.stay_off(at);
        };
        let host = &self.user.cluster.hosts[full];
        host.files.fill(&host.dir.join(POOLS[1].1), RESERVE.as_bytes() + 1)?;
        self.cut_power(at);
        self.pass(4 * HEAL_AFTER)?;
        for vm in self.user.list::<Vec<Vm>>("vms")? {
            let nodes = vm.status.replica.iter().flat_map(|replica| [Some(&replica.node), replica.next_node.as_ref()]);
            ensure!(
                nodes.flatten().all(|node| *node != self.user.cluster.hosts[full].node.name),
                "a replica takes the reserve"
            );
        }
        let lines = self.user.list::<Vec<VmSafety>>("safety")?;
        let says_why =
            |line: &VmSafety| line.state == SafetyState::Short && line.why.iter().any(|why| why.contains("reserve"));
        ensure!(lines.iter().all(says_why), "a VM does not say why it has no replica: {lines:?}");
        Ok(())
    }

    /// Nothing changes any more, and what expires takes no lost write along.
    fn rest(&mut self) -> Result<()> {
        self.pass(2 * HEAL_AFTER)?;
        let index = |run: &Self| run.user.cluster.daemon(0).map(|daemon| daemon.consensus.applied().borrow().index);
        let before = index(self)?;
        self.pass(KEEP_DELETED / 4)?;
        ensure!(index(self)? == before, "the cluster does not come to rest");
        self.user.cluster.skip(2 * KEEP_DELETED);
        self.user.cluster.run_for(Duration::from_secs(5));
        self.check_lost_writes()
    }
}

impl Guest {
    fn write(&mut self, cluster: &Cluster) -> Result<()> {
        let Vm { id, name, mac, .. } = &self.vm;
        let runs = cluster.hosts.iter().enumerate().filter(|(_, host)| {
            host.hypervisor.state(*id) == Some(DomainState::Running) && host.network.leases.lock().lets_pass(*mac)
        });
        let (at, host) = match Vec::from_iter(runs)[..] {
            [] => return Ok(()),
            [only] => only,
            _ => bail!("two guests of {name} are on the network"),
        };
        let (now, (before, written)) = (clock::now().0, self.last);
        if at != before {
            let root = host.hypervisor.read_disks(*id)?.remove(&None).context("the new guest has no disk")?;
            let has = content(root.sectors.iter().map(|(at, data)| (*at, data))).get(&STAMP).copied().unwrap_or(0);
            let lost = Duration::from_millis(written.saturating_sub(has));
            ensure!(lost <= MAX_LOSS + WRITES_EVERY, "the failover of {name} has lost {lost:?}");
            self.lost.extend((written > has).then_some(written));
            self.last = (at, has);
        }
        let is_due = now >= self.last.1 + WRITES_EVERY.as_millis() as u64;
        if is_due && host.hypervisor.write_disk(*id, None, STAMP, now.to_be_bytes().repeat(SECTOR / 8)) {
            self.last.1 = now;
        }
        Ok(())
    }
}
