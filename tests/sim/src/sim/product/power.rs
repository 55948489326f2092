//! The hosts reboot or are updated in turn, and then the cluster shuts down, while guests write and faults strike.
//!
//! A host is updated only after the earlier ones are done, and none after one that has failed.
//! A host goes down only once for each request, and in a reboot only without guests and after the earlier one is back. In a shutdown,
//! a guest outlives those that start after it. In the end each VM is where and as it was, with all that its guest has written.

use super::{
    daemon::Daemon,
    faults::Fault,
    user::{InDoubt::Repeat, User},
};
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value::Null, json};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    time::Duration,
};
use waifud_api::{power::Reboot, vm::Vm};
use waifud_control::ports::{HostSwitch, Switch};
use waifud_model::{
    backup::{BackupCommand, Notify},
    command::Command,
    ids::{TaskId, VmId},
    name::NodeName,
    observed::VmState,
    reboot::PATIENCE,
    vm::Desired,
};

/// The number of a host's boot, and what its daemon has asked of this one.
#[derive(Debug, Default)]
pub(super) struct Button {
    state: Mutex<(u32, Option<Switch>)>,
    /// A program of the host refuses a shutdown, unless that is forced.
    is_inhibited: AtomicBool,
    /// How often its daemon has looked at the upgrade, which ends at the third look, and brings a kernel.
    upgrade_looks: AtomicU32,
    has_broken_package: AtomicBool,
}

impl Button {
    pub(super) fn next_boot(&self) {
        let mut state = self.state.lock();
        *state = (state.0 + 1, None);
    }

    fn asked(&self) -> Option<Switch> {
        self.state.lock().1
    }
}

#[async_trait]
impl HostSwitch for Button {
    fn boot(&self) -> String {
        self.state.lock().0.to_string()
    }

    fn allows(&self, _: Switch) -> bool {
        true
    }

    async fn needs_reboot(&self) -> Option<String> {
        (self.upgrade_looks.load(Relaxed) > 0).then(|| "it has a new kernel".to_owned())
    }

    fn can_update(&self) -> bool {
        true
    }

    async fn update(&self, _: TaskId) -> Result<bool, String> {
        let has_ended = self.upgrade_looks.fetch_add(1, Relaxed) >= 2;
        if has_ended && self.has_broken_package.load(Relaxed) {
            Err("apt has failed".to_owned())
        } else {
            Ok(has_ended)
        }
    }

    async fn switch(&self, switch: Switch) -> Result<(), String> {
        if switch == Switch::PowerOff && self.is_inhibited.load(Relaxed) {
            return Err("it is inhibited".to_owned());
        }
        self.state.lock().1 = Some(switch);
        Ok(())
    }
}

pub(super) fn steps(user: &mut User) -> Result<()> {
    let notify = Notify { webhook: Some("http://alerts.invalid/".to_owned()), ..Notify::default() };
    user.cluster.propose(Command::Backup(BackupCommand::SetNotify(notify.into())))?;
    while user.ledger.live().len() < 3 {
        user.create()?;
    }
    let ids = user.ledger.live();
    for id in &ids {
        user.settle(*id)?;
        user.let_guests_write()?;
        let prepare = user.any(&[User::add_disk, User::take_snapshot, User::take_snapshot, User::switch_power])?;
        prepare(user, *id)?;
        user.settle(*id)?;
    }
    let first: Vm = user.list(&format!("vms/{}", ids[0]))?;
    ensure!(user.patch(ids[1], &json!({ "start_after": first.name }))?, "the start order is refused");
    ensure!(user.patch(ids[2], &json!({ "autostart": false }))?, "the setting is refused");
    let before = places(user)?;
    reboot(user)?;
    ensure!(
        places(user)?.values().map(|(node, _)| node).eq(before.values().map(|(node, _)| node)),
        "a VM has not returned"
    );
    let before = places(user)?;
    shut_down(user, [ids[0], ids[1]])?;
    ensure!(places(user)? == before, "the shutdown has changed the place or the power of a VM");
    lose_a_cordoned_node(user)
}

/// Waits until the VMs are as they should be.
fn places(user: &mut User) -> Result<BTreeMap<VmId, (NodeName, Desired)>> {
    let is_unsettled = |vm: &Vm| (vm.desired == Desired::Running) != (vm.status.state == VmState::Running);
    user.until_none("the VMs to settle", |vm| {
        vm.status.home.is_some() || vm.status.migration.is_some() || is_unsettled(vm)
    })?;
    user.ledger.live().into_iter().try_for_each(|id| user.settle(id))?;
    Ok(user.list::<Vec<Vm>>("vms")?.into_iter().map(|vm| (vm.id, (vm.node, vm.desired))).collect())
}

fn go_down(user: &mut User, at: usize) {
    user.cluster.trace.line(format_args!("n{} goes down", at + 1));
    user.cluster.daemons[at] = None;
    user.cluster.hosts[at].reboot();
}

fn boot(user: &mut User, at: usize) -> Result<()> {
    user.cluster.daemons[at] = Some(Daemon::start(&user.cluster.hosts[at], &user.cluster.network)?);
    Ok(())
}

fn reboot(user: &mut User) -> Result<()> {
    user.cluster.tally.steps += 1;
    let updates = user.rng.permille(500);
    let broken = Some(user.rng.within(0..9) as usize).filter(|at| updates && *at < 3);
    broken.inspect(|at| user.cluster.hosts[*at].button.has_broken_package.store(true, Relaxed));
    user.insist(if updates { "POST cluster/update?reboot_if_needed=true" } else { "POST cluster/reboot" }, &Null)?;
    let (has_faults, stays_away) = (user.rng.permille(500), user.rng.within(0..60) as usize);
    let mut rebooted = Vec::new();
    for _ in 0..2000 {
        user.ledger.vms.values_mut().for_each(|vm| vm.is_moving = true);
        if has_faults && user.rng.permille(40) {
            let at = user.rng.within(0..3) as usize;
            user.arm(at);
        }
        (0..3).try_for_each(|_| user.watch())?;
        if user.is_broken {
            user.end_faults()?;
        }
        let upgraded = user.cluster.hosts.iter().rposition(|host| host.button.upgrade_looks.load(Relaxed) > 0);
        ensure!(upgraded <= broken.or(Some(2)).filter(|_| updates), "the host {upgraded:?} is updated");
        ensure!(has_faults || upgraded <= Some(rebooted.len()), "the host {upgraded:?} is updated too early");
        if let Some(at) = user.cluster.hosts.iter().position(|host| host.button.asked() == Some(Switch::Reboot)) {
            ensure!(rebooted.iter().all(|earlier| *earlier < at), "n{} reboots after the hosts {rebooted:?}", at + 1);
            ensure!(user.cluster.hosts[at].hypervisor.active().is_empty(), "n{} reboots with a guest", at + 1);
            rebooted.push(at);
            user.disarm();
            go_down(user, at);
            let away = if at == stays_away { PATIENCE + Duration::from_mins(3) } else { user.rng.millis(500..15_000) };
            user.cluster.run_for(away);
            boot(user, at)?;
        }
        let Some(Reboot { hosts, stopped, .. }) = user.get("cluster/reboot")? else { continue };
        if stopped.is_some() || hosts.last().is_some_and(|host| host.phase == "done") {
            let is_lost = rebooted.contains(&stays_away);
            ensure!(
                has_faults
                    || is_lost
                    || (stopped.is_some() == broken.is_some() && rebooted.iter().copied().eq(0..broken.unwrap_or(3))),
                "it has ended early: {stopped:?}"
            );
            ensure!(
                !is_lost || (stopped.is_some() && rebooted.last() == Some(&stays_away)),
                "it goes on after a lost host"
            );
            let mut sent = user.cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
            ensure!(sent.any(|notice| notice.body.contains("has not returned from")) == is_lost, "the alert is wrong");
            user.end_faults()?;
            // As the doctor advises for a VM whose moves have failed three times.
            return (1..=3).try_for_each(|node| user.insist(&format!("POST nodes/n{node}/restore"), &Null).map(drop));
        }
    }
    anyhow::bail!("the reboot does not end")
}

fn shut_down(user: &mut User, [first, later]: [VmId; 2]) -> Result<()> {
    user.cluster.tally.steps += 1;
    // Until the nodes have heard each other again.
    user.cluster.run_for(Duration::from_secs(5));
    let is_on = |user: &User, vm| user.cluster.hosts.iter().any(|host| host.hypervisor.active().contains(&vm));
    let is_ordered = is_on(user, first);
    if user.rng.permille(300) {
        user.cluster
            .hosts
            .iter()
            .for_each(|host| host.hypervisor.active().into_iter().for_each(|vm| host.hypervisor.ignore_shutdown(vm)));
    }
    user.cluster.hosts[user.rng.within(0..3) as usize].button.is_inhibited.store(true, Relaxed);
    let begun = user.cluster.uptime;
    let answer = user.command("POST cluster/shutdown?within=30", &Null, Repeat)?.context("the shutdown is refused")?;
    ensure!(answer["left_out"] == json!([]), "the shutdown leaves nodes out: {answer}");
    let (crashes_at, is_cancelled) = (user.rng.within(0..20), user.rng.permille(150));
    for look in 0.. {
        user.cluster.run_for(Duration::from_millis(250));
        ensure!(!is_ordered || is_on(user, first) || !is_on(user, later), "the guests stop in the wrong order");
        ensure!(user.cluster.uptime - begun < Duration::from_secs(35), "the shutdown takes too long");
        for at in user.cluster.running() {
            if user.cluster.hosts[at].button.asked().is_some_and(|asked| asked != Switch::Reboot) {
                ensure!(user.ledger.live().iter().all(|vm| !is_on(user, *vm)), "n{} goes off before a guest", at + 1);
                go_down(user, at);
            }
        }
        let Some(at) = user.rng.pick(&user.cluster.running()).copied() else { break };
        if look == crashes_at && is_cancelled && user.cluster.running().len() == 3 {
            user.insist("DELETE cluster/shutdown", &Null)?;
            break;
        } else if look == crashes_at {
            user.keep_away(Fault::Crash, at)?;
            boot(user, at)?;
        }
    }
    user.cluster.hosts.iter().for_each(|host| host.hypervisor.heed_shutdowns());
    user.end_faults()
}

/// A cordon does not hide the loss of a node on which a VM should run.
fn lose_a_cordoned_node(user: &mut User) -> Result<()> {
    let Some(at) = user.cluster.hosts.iter().position(|host| !host.hypervisor.active().is_empty()) else {
        return Ok(());
    };
    user.cluster.tally.steps += 1;
    let subject = format!("waifud: node n{} does not answer", at + 1);
    let alerts = |user: &User| {
        let sent = user.cluster.hosts.iter().flat_map(|host| host.outbox.sent.lock().clone());
        sent.filter(|notice| notice.subject == subject).count()
    };
    // Until the alert of an earlier loss is over.
    if alerts(user) > 0 {
        user.cluster.run_for(Duration::from_mins(6));
    }
    let before = alerts(user);
    user.insist(&format!("POST nodes/n{}/cordon", at + 1), &Null)?;
    user.cluster.daemons[at] = None;
    user.cluster.run_for(Duration::from_mins(3));
    ensure!(alerts(user) == before + 1, "{} messages report a cordoned node's loss", alerts(user) - before);
    boot(user, at)?;
    user.end_faults()?;
    user.insist(&format!("POST nodes/n{}/uncordon", at + 1), &Null).map(drop)
}
