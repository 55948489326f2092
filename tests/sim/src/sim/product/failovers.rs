//! Two VMs of one group are on Ceph, with automatic failover. The node of the first is lost or emptied, and comes back.
//!
//! At every moment, no guest writes after a later one has, and only one answers at a VM's address. In the end each VM runs once,
//! on a node with libvirt and apart from the other if that is possible. Programs get one message about the node and one about
//! the failover, and people one about both.

use super::{
    cluster::Cluster,
    daemon::Daemon,
    user::{TEMPLATES, User},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use waifud_api::vm::{Vm, VmCreated};
use waifud_hypervisor::DomainState;
use waifud_model::{
    backup::{BackupCommand, Notify},
    command::Command,
    digest::Blake3,
};

/// Long enough for the alert about a silent node.
const AWAY_FOR: Duration = Duration::from_secs(160);
const SETTLES_WITHIN: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Power,
    /// It reaches neither Ceph nor the other nodes.
    Network,
    /// Its guests stand still, and go on later as if nothing had happened.
    Freeze,
    /// Its guests go on, and must not be replaced.
    Daemon,
    Evacuation,
}

struct Guests {
    vms: Vec<Vm>,
    /// For each VM, the newest client that has written.
    writers: [usize; 2],
    /// No node can cut off the guests of a host that has stood still.
    frozen: Option<usize>,
}

impl Guests {
    fn hosts_of(&self, cluster: &Cluster, vm: usize) -> Vec<usize> {
        let runs = |at: &usize| cluster.hosts[*at].hypervisor.state(self.vms[vm].id) == Some(DomainState::Running);
        (0..cluster.hosts.len()).filter(runs).collect()
    }

    fn writing_host(&self, cluster: &Cluster, vm: usize) -> Option<usize> {
        cluster.hosts.iter().position(|host| host.hypervisor.ceph_writer(self.vms[vm].id).is_some())
    }

    fn are_settled(&self, cluster: &Cluster) -> bool {
        (0..self.vms.len())
            .all(|vm| self.writing_host(cluster, vm).is_some_and(|at| self.hosts_of(cluster, vm) == [at]))
    }

    fn check(&mut self, cluster: &Cluster) -> Result<()> {
        for (number, Vm { id, name, mac, .. }) in self.vms.iter().enumerate() {
            for writer in cluster.hosts.iter().filter_map(|host| host.hypervisor.ceph_writer(*id)) {
                ensure!(writer >= self.writers[number], "a replaced guest of {name} has written");
                self.writers[number] = writer;
            }
            let mut answering = self.hosts_of(cluster, number);
            answering.retain(|at| Some(*at) != self.frozen && !cluster.hosts[*at].network.cut_off.lock().contains(mac));
            ensure!(answering.len() < 2, "two guests answer at the address of {name}");
        }
        Ok(())
    }

    /// Checks every moment until the condition holds or the time is over. Returns whether it holds.
    fn watch(
        &mut self,
        cluster: &mut Cluster,
        most: Duration,
        until: impl Fn(&Self, &Cluster) -> bool,
    ) -> Result<bool> {
        let mut checked = Ok(());
        let holds = cluster.run_until(most, |cluster| {
            checked = self.check(cluster);
            checked.is_err() || until(self, cluster)
        });
        checked.map(|()| holds)
    }

    fn settle(&mut self, cluster: &mut Cluster) -> Result<()> {
        let is_settled = self.watch(cluster, SETTLES_WITHIN, Self::are_settled)?;
        ensure!(is_settled, "the VMs run on the hosts {:?}", [0, 1].map(|vm| self.hosts_of(cluster, vm)));
        Ok(())
    }
}

pub(super) fn steps(user: &mut User) -> Result<()> {
    let mut guests = prepare(user)?;
    let [owner, neighbour] = [0, 1].map(|vm| guests.hosts_of(&user.cluster, vm)[0]);
    ensure!(owner != neighbour, "the VMs of a group share a node");
    let empty = 3 - owner - neighbour;
    let lacks_libvirt = user.rng.permille(400);
    user.cluster.hosts[empty].hypervisor.set_down(lacks_libvirt);
    user.cluster.run_for(user.rng.millis(1000..9000));
    let losses = [Loss::Power, Loss::Network, Loss::Freeze, Loss::Daemon, Loss::Evacuation];
    let loss = *user.rng.pick(&losses).context("there is no loss")?;
    let is_failover = !matches!(loss, Loss::Daemon | Loss::Evacuation);
    if is_failover && user.rng.permille(600) {
        begin_a_start(user, &mut guests, owner)?;
    }
    user.cluster.trace.line(format_args!("{loss:?} of n{}; n{} lacks libvirt: {lacks_libvirt}", owner + 1, empty + 1));
    strike(user, loss, owner)?;
    guests.frozen = (loss == Loss::Freeze).then_some(owner);
    let expected = if loss == Loss::Daemon {
        owner
    } else if lacks_libvirt {
        neighbour
    } else {
        empty
    };
    // The new owner may crash at any step of the failover.
    let has_second_crash = is_failover && user.rng.permille(400);
    if has_second_crash {
        guests.watch(&mut user.cluster, user.rng.millis(29_000..42_000), |_, _| false)?;
        user.cluster.trace.line(format_args!("the daemon of n{} restarts", expected + 1));
        user.cluster.daemons[expected] = None;
        restart(&mut user.cluster, expected)?;
    }
    guests.watch(&mut user.cluster, AWAY_FOR, |_, _| false)?;
    let found = [0, 1].map(|vm| guests.writing_host(&user.cluster, vm));
    ensure!(
        found == [Some(expected), Some(neighbour)],
        "the VMs write on the hosts {found:?}, not {expected} and {neighbour}"
    );
    for (alert, is_due) in [("node_down", loss != Loss::Evacuation), ("failover", is_failover)] {
        let sent = user.cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
        let count = sent
            .filter(|notice| notice.fields["alerts"].as_array().is_some_and(|all| all.contains(&alert.into())))
            .count();
        ensure!(count == usize::from(is_due), "{count} messages about {alert} were sent");
    }
    let sent = user.cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
    let headline = format!("waifud: n{} is lost. Running again: db-1 on n{}.", owner + 1, expected + 1);
    let count = sent.filter(|notice| notice.subject == headline).count();
    ensure!(count == usize::from(is_failover), "people were told {count} times: {headline}");
    bring_back(user, &mut guests, owner)?;
    if loss == Loss::Evacuation {
        user.insist(&format!("POST nodes/n{}/restore", owner + 1), &Value::Null)?;
        let is_home = |guests: &Guests, cluster: &Cluster| guests.writing_host(cluster, 0) == Some(owner);
        ensure!(guests.watch(&mut user.cluster, SETTLES_WITHIN, is_home)?, "the VM does not return to its node");
    }
    Ok(())
}

fn prepare(user: &mut User) -> Result<Guests> {
    let template = TEMPLATES[0];
    let ceph = user.cluster.hosts[0].files.ceph.as_ref().context("there is no Ceph")?;
    ceph.add_template(format!("{}.raw", Blake3::of(template.as_bytes())));
    let notify = Notify { webhook: Some("http://alerts.invalid/".to_owned()), ..Notify::default() };
    user.cluster.propose(Command::Backup(BackupCommand::SetNotify(notify.into())))?;
    // Until all nodes have recorded their pools.
    user.cluster.run_for(Duration::from_secs(20));
    let mut guests = Guests { vms: Vec::new(), writers: [0; 2], frozen: None };
    for name in ["db-1", "db-2"] {
        let vm = json!({
            "name": name, "template": template, "disk": "64M", "pool": "ceph", "failover": "automatic",
            "labels": { "app": "db" }, "spread": "app",
        });
        guests.vms.push(serde_json::from_value::<VmCreated>(user.insist("POST vms", &vm)?)?.vm);
    }
    guests.settle(&mut user.cluster).map(|()| guests)
}

/// Returns while a new guest has its disk open, around the moment at which it is registered.
fn begin_a_start(user: &mut User, guests: &mut Guests, owner: usize) -> Result<()> {
    let vm = guests.vms[0].id;
    user.cluster.trace.line(format_args!("the guest crashes"));
    user.cluster.hosts[owner].hypervisor.crash(vm);
    guests.watch(&mut user.cluster, SETTLES_WITHIN, |_, cluster| {
        cluster.hosts[owner].hypervisor.active().contains(&vm)
    })?;
    guests.watch(&mut user.cluster, user.rng.millis(0..1200), |_, _| false).map(drop)
}

fn strike(user: &mut User, loss: Loss, at: usize) -> Result<()> {
    user.cluster.tally.steps += 1;
    if loss == Loss::Evacuation {
        return user.insist(&format!("POST nodes/n{}/evacuate", at + 1), &Value::Null).map(drop);
    }
    let Cluster { hosts, daemons, network, tally, .. } = &mut user.cluster;
    let host = &hosts[at];
    if loss != Loss::Daemon {
        host.files.ceph.iter().for_each(|ceph| ceph.cut());
    }
    if loss == Loss::Network {
        for other in hosts.iter().filter(|other| other.node.id != host.node.id) {
            network.fabric.cut(host.node.id, other.node.id);
            network.fabric.cut(other.node.id, host.node.id);
        }
    } else {
        daemons[at] = None;
        tally.crashes += 1;
    }
    if loss == Loss::Power {
        host.hypervisor.reboot_host();
    }
    Ok(())
}

fn restart(cluster: &mut Cluster, at: usize) -> Result<()> {
    if cluster.daemons[at].is_none() {
        cluster.daemons[at] = Some(Daemon::start(&cluster.hosts[at], &cluster.network)?);
    }
    Ok(())
}

/// A node that was cut off reaches Ceph before it reaches the others, and so still takes itself for the owner.
fn bring_back(user: &mut User, guests: &mut Guests, at: usize) -> Result<()> {
    let User { cluster, rng, .. } = user;
    cluster.trace.line(format_args!("n{} is back", at + 1));
    cluster.hosts[at].files.ceph.iter().for_each(|ceph| ceph.reconnect());
    restart(cluster, at)?;
    guests.watch(cluster, rng.millis(0..20_000), |_, _| false)?;
    cluster.network.fabric.reconnect_all();
    guests.watch(cluster, Duration::from_secs(20), |_, _| false)?;
    guests.settle(cluster)
}
