//! Proves a backup: restores it under an id of its own, boots it without network, and removes it again.
//!
//! The cluster records the result. The picture of the screen stays on this node, for as long as a result names it.

use super::{Backups, Error, Result, blocking};
use crate::reconcile::Files;
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use waifud_backup::BackupError;
use waifud_common::{causes::chain, files};
use waifud_control::ports::Awaited;
use waifud_hypervisor::{Drive, ExtraDisk, TrialState};
use waifud_model::{
    backup::{Backup, BackupCommand, BootOutcome, Verdict},
    command::Actor,
    digest::Sha256,
    vm::Vm,
};
use waifud_net::Attachment;
use waifud_storage::volumes::{VolumeError, Volumes as _};
use waifud_tasks::{Kind, Object, Task};

/// A restore may take an hour, and a second for each so many bytes. One that hangs would hold up all other tests.
const RESTORES_WITHIN: Duration = Duration::from_hours(1);
const SLOWEST_RATE: u64 = 1 << 20;
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// How often the task gets the console's new lines, and a picture is taken. A guest that has switched itself off has no screen.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// What getty prints.
const LOGIN: &str = "login:";
/// How many lines of the console the task gets at a time, and how many characters of each.
const LINES: usize = 6;
const SHOWN: usize = 120;

impl Backups {
    /// Boots `vm` from a backup until its agent answers or its console asks for a login, or shows the awaited text.
    pub async fn boot(&self, backup: &Backup, vm: &Vm, awaited: &Awaited, by: Actor) -> Result<()> {
        let task = self.node.jobs.tasks.begin(Kind::Verify, Object::Backup(backup.id), "restore and boot", Some(by));
        let tested = self.test(&task, backup, vm, awaited).await;
        // Viewers see the error of a task, and may not see what a guest prints.
        if let Err(Error::NoAnswer { why, .. }) = &tested {
            task.end(Some(why.clone()));
            return tested;
        }
        task.finish(tested)
    }

    /// The picture of the last test of a backup on this node.
    pub async fn screen(&self, backup: Sha256) -> Result<Option<Vec<u8>>> {
        let path = self.screen_file(backup);
        files::if_exists(tokio::fs::read(&path).await).map_err(|error| Error::File(path, error))
    }

    async fn test(&self, task: &Task, backup: &Backup, vm: &Vm, awaited: &Awaited) -> Result<()> {
        if self.booting.try_lock().is_err() {
            task.log("waiting for another boot test on this node".to_owned());
        }
        let _alone = task.cancellable(self.booting.lock()).await?;
        let mut screen = None;
        let booted = self.try_boot(task, backup, vm, awaited, &mut screen).await;
        self.discard(vm.id).await;
        let outcome = match &booted {
            Ok(()) => BootOutcome::Passed,
            // What the guest has printed stays out of the cluster's state.
            Err(Error::NoAnswer { why, .. }) => BootOutcome::Failed(why.clone()),
            Err(error @ Error::Repository(BackupError::Damaged(_))) => BootOutcome::Failed(chain(error)),
            Err(_) => return booted,
        };
        if self.is_fifth()
            && let Err(error) = self.record_test(task, backup.id, outcome, screen).await
        {
            task.log(format!("could not record the result: {}", chain(&error)));
            return booted.and(Err(error));
        }
        booted?;
        self.note_proof(backup.id, Verdict::Booted).await
    }

    async fn try_boot(
        &self,
        task: &Task,
        backup: &Backup,
        vm: &Vm,
        awaited: &Awaited,
        screen: &mut Option<Vec<u8>>,
    ) -> Result<()> {
        let limit = RESTORES_WITHIN + Duration::from_secs(backup.size.as_bytes() / SLOWEST_RATE);
        let written = timeout(limit, self.write_disks(task, backup, vm)).await;
        written.map_err(|_| Error::SlowRestore(limit.as_secs() / 60))??;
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
        jobs.install_firmware(vm).await.map_err(|error| Error::Firmware(error.to_string()))?;
        task.log(format!("booting the guest, for at most {}", span(awaited.within)));
        jobs.hypervisor.begin_trial(spec).await?;
        task.cancellable(self.answer(task, vm, &log, awaited, screen)).await?
    }

    async fn answer(
        &self,
        task: &Task,
        vm: &Vm,
        log: &Path,
        awaited: &Awaited,
        screen: &mut Option<Vec<u8>>,
    ) -> Result<()> {
        let hypervisor = &self.node.jobs.hypervisor;
        let began = Instant::now();
        let mut report_at = began;
        let mut reported = Vec::new();
        let expect = awaited.text.as_deref();
        loop {
            let state = hypervisor.trial_state(vm.id).await?;
            let printed = tokio::fs::read(log).await.map_err(|error| Error::File(log.to_owned(), error))?;
            let printed = String::from_utf8_lossy(&printed);
            let has_answered =
                printed.contains(expect.unwrap_or(LOGIN)) || (expect.is_none() && state == TrialState::HasAgent);
            let is_over = has_answered || state == TrialState::Off || began.elapsed() >= awaited.within;
            if is_over || Instant::now() >= report_at {
                report_at = Instant::now() + REPORT_EVERY;
                let lines = last_lines(&printed);
                lines
                    .iter()
                    .filter(|line| !reported.contains(*line))
                    .for_each(|line| task.log(format!("console: {line}")));
                reported = lines;
                if state != TrialState::Off {
                    match hypervisor.trial_screen(vm.id).await {
                        Ok(picture) => *screen = Some(picture),
                        Err(error) => task.log(chain(&error)),
                    }
                }
            }
            if has_answered {
                return Ok(());
            }
            if is_over {
                let within = span(awaited.within);
                let why = match expect {
                    _ if state == TrialState::Off => "the guest switched itself off".to_owned(),
                    Some(text) => format!("the guest did not print {text:?} within {within}"),
                    None => format!(
                        "the guest showed neither its agent nor a login on its serial console within {within}. If it has \
                         booted, install the guest agent in it"
                    ),
                };
                return Err(Error::NoAnswer { why, last_line: reported.pop().unwrap_or_default() });
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// A picture that cannot be saved does not hold up the result.
    async fn record_test(
        &self,
        task: &Task,
        backup: Sha256,
        outcome: BootOutcome,
        screen: Option<Vec<u8>>,
    ) -> Result<()> {
        let all = self.node.consensus.read(|view| view.backups()).await?;
        let tests = all.iter().filter_map(|backup| backup.proof.boot_test.as_ref());
        let named: BTreeSet<_> = tests.map(|test| self.screen_file(test.backup)).collect();
        let (dir, file) = (self.node.screens.clone(), self.screen_file(backup));
        let save = move || -> io::Result<bool> {
            files::private_dir(&dir)?;
            for entry in fs::read_dir(&dir)? {
                let old = entry?.path();
                if !named.contains(&old) {
                    files::remove(&old)?;
                }
            }
            screen.map_or(Ok(false), |picture| files::replace(&file, &picture).map(|()| true))
        };
        let has_screen = blocking(move || Ok(save())).await?.unwrap_or_else(|error| {
            task.log(format!("could not save the picture of the screen: {error}"));
            false
        });
        self.propose(BackupCommand::BootTest { backup, outcome, has_screen }).await
    }

    fn screen_file(&self, backup: Sha256) -> PathBuf {
        self.node.screens.join(format!("{backup}.png"))
    }
}

fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 120.. if seconds % 60 == 0 => format!("{} minutes", seconds / 60),
        seconds => format!("{seconds} s"),
    }
}

/// The last lines that are not empty, without control characters.
fn last_lines(printed: &str) -> Vec<String> {
    let plain = |line: &str| line.chars().filter(|character| !character.is_control()).take(SHOWN).collect::<String>();
    let mut lines: Vec<_> =
        printed.lines().rev().map(plain).filter(|line| !line.trim().is_empty()).take(LINES).collect();
    lines.reverse();
    lines
}
