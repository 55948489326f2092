//! A short run in which one VM with a schedule is changed, disturbed and backed up again and again. Its backups are then
//! copied and booted. At last, a restore over it is undone.

use super::{cluster::Cluster, faults::Fault, replicas::VERBS, user::User};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value::Null, json};
use std::time::Duration;
use waifud_model::ids::VmId;
use waifud_tasks::{Kind, Outcome};

const COMMANDS: u32 = 4;
/// Schedules are looked at once a minute.
const PATIENCE: Duration = Duration::from_mins(5);

pub(super) fn steps(user: &mut User) -> Result<()> {
    user.create()?;
    let id = user.any(&user.ledger.live())?;
    stop_during_a_merge(user, id)?;
    schedule_during_a_move_that_loses_the_quorum(user, id)?;
    if user.rng.permille(300) {
        user.insist(&format!("PUT vms/{id}/replica?every=10"), &Null)?;
    }
    for _ in 0..COMMANDS {
        user.cluster.tally.steps += 1;
        user.let_guests_write()?;
        user.any(&VERBS)?(user, id)?;
        user.repair()?;
        if !user.ledger.live().contains(&id) {
            return Ok(());
        }
        user.let_guests_write()?;
        if user.rng.permille(500) {
            user.arm(user.ledger.vms[&id].host);
        }
        user.back_up(id)?;
        user.repair()?;
        user.let_guests_write()?;
        if user.rng.permille(300) {
            user.wait(Duration::from_hours(1))?;
        }
    }
    user.back_up(id)?;
    let before = user.cluster.network.target.skipped();
    user.back_up(id)?;
    let has_data = user.vm(id)?.disks().values().any(|disk| disk.len() > 1);
    ensure!(
        user.cluster.network.target.skipped() > before || !has_data,
        "a backup of the unchanged VM {id} has read everything"
    );
    user.copy_and_boot(id)?;
    restore_and_undo(user, id)
}

fn restore_and_undo(user: &mut User, id: VmId) -> Result<()> {
    let backup = user.any_backup().context("the ledger has no backup")?;
    let Some(restored) = user.restore_backup(&backup, "over=true")? else { return Ok(()) };
    user.let_guests_write()?;
    if user.rng.permille(500) {
        user.arm(user.ledger.vms[&id].host);
    }
    user.undo_restore(restored)?;
    user.repair()
}

/// How the tasks of this kind have ended on a host; none for those that run.
fn outcomes(cluster: &Cluster, at: usize, kind: Kind) -> Vec<Option<Outcome>> {
    let tasks = cluster.daemons[at].iter().flat_map(|daemon| daemon.vms.tasks().records());
    tasks.filter(|task| task.kind == kind).map(|task| task.end.map(|end| end.outcome)).collect()
}

/// The merge must begin again, and not count as failed.
fn stop_during_a_merge(user: &mut User, id: VmId) -> Result<()> {
    let at = user.vm(id)?.host;
    let merges = |cluster: &Cluster| outcomes(cluster, at, Kind::Merge);
    user.insist(&format!("POST vms/{id}/snapshots?snapshot=merged"), &Null)?;
    user.insist(&format!("DELETE vms/{id}/snapshots/merged"), &Null)?;
    ensure!(user.cluster.run_until(PATIENCE, |cluster| merges(cluster) == [None]), "no merge begins");
    // The fake's shutdown takes longer than its merge.
    user.cluster.run_for(Duration::from_millis(100));
    user.cluster.hosts[at].hypervisor.power_off_inside(id);
    user.cluster.run_until(PATIENCE, |cluster| merges(cluster).contains(&Some(Outcome::Done)));
    let found = merges(&user.cluster);
    let is_repeated =
        found.len() == 2 && [Outcome::Interrupted, Outcome::Done].map(Some).iter().all(|end| found.contains(end));
    ensure!(is_repeated, "after a stop, the merges of VM {id} have ended as {found:?}");
    user.insist(&format!("POST vms/{id}/start"), &Null)?;
    user.settle(id)
}

/// The record then still has the move, which must not hold up the first backup.
fn schedule_during_a_move_that_loses_the_quorum(user: &mut User, id: VmId) -> Result<()> {
    let at = user.vm(id)?.host;
    let backups = |cluster: &Cluster| outcomes(cluster, at, Kind::Backup);
    user.vm(id)?.is_moving = true;
    user.insist(&format!("POST vms/{id}/migrate?to=n{}", (at + 1) % 3 + 1), &Null)?;
    user.schedule_backups(id)?;
    user.cluster.run_for(Duration::from_millis(200));
    let before = backups(&user.cluster);
    user.keep_away(Fault::Isolation, at)?;
    let is_made = user.cluster.run_until(PATIENCE, |cluster| backups(cluster).contains(&Some(Outcome::Done)));
    ensure!(before.is_empty() && is_made, "VM {id} gets no scheduled backup after its move has failed");
    ensure!(outcomes(&user.cluster, at, Kind::Migration) == [None], "the move of VM {id} has ended without a quorum");
    user.repair()
}

impl User {
    pub(super) fn schedule_backups(&mut self, id: VmId) -> Result<()> {
        let schedule = json!({ "vm": self.vm(id)?.shown.name, "every": "1h", "keep": "4h" });
        self.insist("PUT backup-schedules?replace=true", &schedule).map(drop)
    }
}
