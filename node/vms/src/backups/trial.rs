//! Proves a backup: restores it under an id of its own, boots it without network, and removes it again.

use super::{Backups, Error, Result};
use crate::reconcile::Files;
use std::{path::Path, time::Duration};
use tokio::time::Instant;
use waifud_hypervisor::{Drive, ExtraDisk, TrialState};
use waifud_model::{
    backup::{Backup, Verdict},
    command::Actor,
    vm::Vm,
};
use waifud_net::Attachment;
use waifud_storage::volumes::{VolumeError, Volumes as _};
use waifud_tasks::{Kind, Object, Task};

/// Without a network, cloud-init and systemd each wait for minutes before a guest is up.
const ANSWERS_WITHIN: Duration = Duration::from_mins(15);
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// What getty prints.
const LOGIN: &str = "login:";
/// How many characters of the console's last line an error shows.
const SHOWN: usize = 120;

impl Backups {
    /// Boots `vm` from a backup until its agent answers or its console asks for a login, or shows `expect`.
    pub async fn boot(&self, backup: &Backup, vm: &Vm, expect: Option<&str>, by: Actor) -> Result<()> {
        let task = self.node.jobs.tasks.begin(Kind::Verify, Object::Backup(backup.id), "restore and boot", Some(by));
        let booted = self.try_boot(&task, backup, vm, expect).await;
        self.discard(vm.id).await;
        task.finish(match booted {
            Ok(()) => self.note_proof(backup.id, Verdict::Booted).await,
            failed => failed,
        })
    }

    async fn try_boot(&self, task: &Task, backup: &Backup, vm: &Vm, expect: Option<&str>) -> Result<()> {
        self.write_disks(task, backup, vm).await?;
        let jobs = &self.node.jobs;
        let missing = || VolumeError::NoDisk(vm.id.to_string());
        let root = jobs.pools.find(vm.id, vm.disk_life).await?.ok_or_else(missing)?;
        let mut disks = Vec::new();
        for disk in &vm.spec.hardware.disks {
            let volume = jobs.pools.find_data(vm.id, &disk.into()).await?.ok_or_else(missing)?;
            disks.push(ExtraDisk { slot: disk.slot, serial: disk.name.clone(), disk: volume.into() });
        }
        let files = Files {
            root,
            disks,
            cd: None,
            drive: Drive::Virtio,
            seed: None,
            drivers_cd: None,
            devices: Default::default(),
        };
        let unconnected = Attachment { network: String::new(), filter: String::new(), mtu: 0 };
        let spec = self.node.domains.domain(vm, files, unconnected);
        let log = spec.serial_log.clone();
        tokio::fs::write(&log, "").await.map_err(|error| Error::File(log.clone(), error))?;
        jobs.install_firmware(vm).await.map_err(|error| Error::NoAnswer(error.to_string()))?;
        task.log("booting the guest");
        jobs.hypervisor.begin_trial(spec).await?;
        task.cancellable(self.answer(vm, &log, expect)).await?
    }

    async fn answer(&self, vm: &Vm, log: &Path, expect: Option<&str>) -> Result<()> {
        let began = Instant::now();
        loop {
            let state = self.node.jobs.hypervisor.trial_state(vm.id).await?;
            let printed = tokio::fs::read(log).await.map_err(|error| Error::File(log.to_owned(), error))?;
            let printed = String::from_utf8_lossy(&printed);
            if printed.contains(expect.unwrap_or(LOGIN)) || (expect.is_none() && state == TrialState::HasAgent) {
                return Ok(());
            }
            if state == TrialState::Off || began.elapsed() > ANSWERS_WITHIN {
                let last = printed.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
                let last: String = last.chars().filter(|character| !character.is_control()).take(SHOWN).collect();
                let why = if state == TrialState::Off { "it switched itself off" } else { "it had 15 minutes" };
                return Err(Error::NoAnswer(format!("{why}; the last line on its serial console is {last:?}")));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}
