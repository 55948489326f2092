//! A VM on NFS has automatic failover, and its guest writes numbered sectors. Its host or the server is lost, and comes back.
//!
//! Each host reaches the share by a link, which is removed to cut it off. When a new guest has booted, the old one no longer answers.
//! In the end one guest runs, and has every sector that any guest has written. It is the first one if that never lost its locks.

use super::{
    cluster::Cluster,
    daemon::{Daemon, SHARE},
    user::{InDoubt, TEMPLATES, User},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::{fs, os::unix::fs::symlink, time::Duration};
use waifud_api::vm::{Vm, VmCreated};
use waifud_hypervisor::DomainState;
use waifud_model::{
    backup::{BackupCommand, Notify},
    command::Command,
};
use waifud_storage::volumes::fake_files::SECTOR;

const HOSTS: [usize; 3] = [0, 1, 2];
const WRITES_EVERY: Duration = Duration::from_secs(2);
/// No guest has its network sooner. The old host may hear of a failover only when the new guest has been started.
const BOOTS_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Power,
    /// It reaches neither the server nor the other nodes.
    Network,
    Freeze,
    /// It reaches only the other nodes.
    Share,
    /// The same, but it is back before another host takes the VM.
    Locks,
    /// Its guest goes on, and must not be replaced.
    Daemon,
    Server,
}

struct Guest {
    vm: Vm,
    written: u64,
    /// No node can cut off the guests of a host that has stood still.
    frozen: Option<usize>,
}

fn content(sector: u64) -> Vec<u8> {
    sector.to_be_bytes().repeat(SECTOR / 8)
}

fn connect(cluster: &Cluster, at: usize, is_up: bool) -> Result<()> {
    let link = cluster.hosts[at].dir.join(SHARE);
    match (link.exists(), is_up) {
        (false, true) => symlink("../server", link)?,
        (true, false) => fs::remove_file(link)?,
        _ => {}
    }
    Ok(())
}

fn restart(cluster: &mut Cluster, at: usize) -> Result<()> {
    cluster.daemons[at] = None;
    cluster.daemons[at] = Some(Daemon::start(&cluster.hosts[at], &cluster.network)?);
    Ok(())
}

impl Guest {
    fn hosts(&self, cluster: &Cluster) -> Vec<usize> {
        let runs = |at: &usize| cluster.hosts[*at].hypervisor.state(self.vm.id) == Some(DomainState::Running);
        HOSTS.into_iter().filter(runs).collect()
    }

    /// Lets each guest write that reaches the server.
    fn run_for(&mut self, cluster: &mut Cluster, time: Duration) -> Result<()> {
        let end = cluster.uptime + time;
        while cluster.uptime < end {
            let answers = |cluster: &Cluster, at: &usize| {
                Some(*at) != self.frozen && !cluster.hosts[*at].network.cut_off.lock().contains(&self.vm.mac)
            };
            let is_twice = |cluster: &Cluster| self.hosts(cluster).iter().filter(|at| answers(cluster, at)).count() > 1;
            if cluster.run_until(WRITES_EVERY, is_twice) {
                ensure!(
                    cluster.run_until(BOOTS_AFTER, |cluster| !is_twice(cluster)),
                    "two guests answer at the VM's address"
                );
            }
            ensure!(cluster.alarm.is_none(), "{:?}", cluster.alarm);
            for host in cluster.hosts.iter().filter(|host| host.dir.join(SHARE).exists()) {
                self.written +=
                    u64::from(host.hypervisor.write_disk(self.vm.id, None, self.written, content(self.written)));
            }
        }
        Ok(())
    }
}

pub(super) fn steps(user: &mut User) -> Result<()> {
    let mut guest = prepare(user)?;
    let owner = *guest.hosts(&user.cluster).first().context("the VM does not run")?;
    let losses = [Loss::Power, Loss::Network, Loss::Freeze, Loss::Share, Loss::Locks, Loss::Daemon, Loss::Server];
    let loss = *user.rng.pick(&losses).context("there is no loss")?;
    let User { cluster, rng, .. } = user;
    cluster.tally.steps += 1;
    cluster.trace.line(format_args!("{loss:?} of n{}", owner + 1));
    for at in HOSTS.into_iter().filter(|at| loss == Loss::Server || (*at == owner && loss != Loss::Daemon)) {
        connect(cluster, at, false)?;
    }
    if matches!(loss, Loss::Power | Loss::Freeze | Loss::Daemon) {
        cluster.daemons[owner] = None;
        guest.frozen = (loss != Loss::Daemon).then_some(owner);
    }
    let lost = cluster.hosts[owner].node.id;
    for other in cluster.hosts.iter().map(|host| host.node.id).filter(|other| loss == Loss::Network && *other != lost) {
        cluster.network.fabric.cut(lost, other);
        cluster.network.fabric.cut(other, lost);
    }

    // The server's lease.
    guest.run_for(cluster, rng.millis(10_000..if loss == Loss::Locks { 40_000 } else { 100_000 }))?;
    ensure!(guest.hosts(cluster) == [owner], "a guest has started while the old one had its locks");
    match loss {
        Loss::Daemon | Loss::Server => {}
        Loss::Power => cluster.hosts[owner].hypervisor.reboot_host(),
        _ => cluster.hosts[owner].hypervisor.drop_locks()?,
    }
    if loss != Loss::Locks {
        // The new owner may crash at any step of the failover.
        guest.run_for(cluster, rng.millis(0..30_000))?;
        restart(cluster, (owner + rng.within(1..3) as usize) % 3)?;
        guest.run_for(cluster, Duration::from_secs(if loss == Loss::Server { 720 } else { 120 }))?;
    }

    cluster.trace.line(format_args!("n{} is back", owner + 1));
    HOSTS.into_iter().try_for_each(|at| connect(cluster, at, true))?;
    if cluster.daemons[owner].is_none() {
        restart(cluster, owner)?;
    }
    guest.run_for(cluster, rng.millis(0..20_000))?;
    cluster.network.fabric.reconnect_all();
    guest.run_for(cluster, Duration::from_mins(1))?;
    check_end(cluster, &mut guest, loss, owner)
}

fn prepare(user: &mut User) -> Result<Guest> {
    fs::create_dir(user.cluster.hosts[0].dir.with_file_name("server"))?;
    for at in HOSTS {
        user.cluster.hosts[at].has_share = true;
        connect(&user.cluster, at, true)?;
        restart(&mut user.cluster, at)?;
    }
    user.cluster.run_for(Duration::from_secs(30));
    let notify = Notify { webhook: Some("http://alerts.invalid/".to_owned()), ..Notify::default() };
    user.cluster.propose(Command::Backup(BackupCommand::SetNotify(notify.into())))?;
    let vm = json!({ "name": "db", "template": TEMPLATES[0], "disk": "64M", "pool": SHARE, "failover": "automatic" });
    let vm = serde_json::from_value::<VmCreated>(user.insist("POST vms", &vm)?)?.vm;
    let mut guest = Guest { vm, written: 0, frozen: None };
    guest.run_for(&mut user.cluster, Duration::from_secs(20))?;
    user.command("POST vms/db/snapshots", &json!({ "name": "one" }), InDoubt::Leave)?
        .context("there is no snapshot")?;
    guest.run_for(&mut user.cluster, user.rng.millis(0..9000)).map(|()| guest)
}

fn check_end(cluster: &mut Cluster, guest: &mut Guest, loss: Loss, owner: usize) -> Result<()> {
    let before = guest.written;
    guest.run_for(cluster, WRITES_EVERY)?;
    let [at] = guest.hosts(cluster)[..] else { anyhow::bail!("the VM runs on the hosts {:?}", guest.hosts(cluster)) };
    ensure!(guest.written > before, "its guest does not write");
    ensure!((at == owner) == matches!(loss, Loss::Daemon | Loss::Server | Loss::Locks), "it runs on n{}", at + 1);
    let disks = cluster.hosts[at].hypervisor.read_disks(guest.vm.id)?;
    let missing = (0..guest.written).find(|sector| disks[&None].sectors.get(sector) != Some(&content(*sector)));
    ensure!(missing.is_none(), "sector {missing:?} was written, and is lost");
    let sent = cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
    let subjects = Vec::from_iter(sent.map(|notice| notice.subject).filter(|subject| subject.contains("unavailable")));
    ensure!(
        loss != Loss::Server || (1..=2).contains(&subjects.len()),
        "the messages about the server are {subjects:?}"
    );
    Ok(())
}
