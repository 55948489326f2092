//! A short run in which one VM with a schedule is changed, disturbed and backed up again and again.

use super::{replicas::VERBS, user::User};
use anyhow::{Result, ensure};
use serde_json::{Value::Null, json};
use std::time::Duration;
use waifud_model::ids::VmId;

const COMMANDS: u32 = 4;

pub(super) fn steps(user: &mut User) -> Result<()> {
    user.create()?;
    let id = user.any(&user.ledger.live())?;
    user.schedule_backups(id)?;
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
    Ok(())
}

impl User {
    pub(super) fn schedule_backups(&mut self, id: VmId) -> Result<()> {
        let schedule = json!({ "vm": self.vm(id)?.shown.name, "every": "1h", "keep": "4h" });
        self.insist("PUT backup-schedules", &schedule).map(drop)
    }
}
