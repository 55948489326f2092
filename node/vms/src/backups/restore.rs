//! Writes the disks of a backup into this node's pools, and checks backups.
//!
//! The disks belong to a VM that the cluster does not know yet. A note names that VM until they are complete, so that
//! half-written disks are removed after a crash instead of being offered for adoption.

use super::{
    Backups, Error, Repository, Result, blocking,
    catalog::{self, Manifest},
    control::controlled,
};
use crate::jobs::Pair;
use std::{fs, path::Path, time::Duration};
use waifud_backup::BackupError;
use waifud_common::{causes::chain, files};
use waifud_model::{
    backup::{Backup, BackupCommand, Damage, Target, Verdict},
    command::Actor,
    digest::Sha256,
    ids::VmId,
    name::{PoolName, TargetName, VmName},
    node::Arch,
    size::ByteSize,
    storage::DiskSet,
    vm::Vm,
};
use waifud_storage::volumes::{DomainNote, VolumeError, Volumes as _, Which};
use waifud_tasks::{Kind, Object, Task};

/// How often a restore checks that its pool still has the reserve that running guests need.
const ROOM_AGAIN: Duration = Duration::from_millis(250);

/// The VMs that have a note in this directory: those of restores and boot tests that have not ended.
pub fn unfinished(dir: &Path) -> Vec<VmId> {
    let entries = files::if_exists(fs::read_dir(dir)).unwrap_or_else(|error| {
        tracing::warn!(%error, dir = %dir.display(), "could not look for interrupted restores");
        None
    });
    entries.into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
}

const CLOSED_WITHIN: Duration = Duration::from_secs(5);

struct NewDisk<'a> {
    vm: VmId,
    which: &'a Which,
    pool: &'a PoolName,
    size: ByteSize,
}

impl Backups {
    /// The VM in a backup, and the architecture of its node.
    pub async fn describe(&self, backup: &Backup) -> Result<(Vm, Arch)> {
        let repository = self.repository(&self.target(&backup.target).await?).await?;
        let id = backup.id.to_string();
        let bytes = self.noting_damage(backup, blocking(move || repository.read(&id, catalog::MANIFEST)).await).await?;
        Manifest::parse(&bytes.ok_or(Error::Manifest(None))?).map(|manifest| (manifest.vm, manifest.arch))
    }

    /// Creates all disks of `vm` from a backup, or none.
    pub async fn restore(&self, task: &Task, backup: &Backup, vm: &Vm) -> Result<()> {
        let written = async {
            self.write_disks(task, backup, vm).await?;
            // The guest keeps the traits of its former domain. That domain may exist again, and must not be taken over.
            if vm.spec.hardware.imported.is_some() {
                self.node.jobs.pools.set_domain_note(vm.id, DomainNote::Imported, String::new()).await?;
            }
            self.note(vm.id, false).await
        };
        let written = written.await;
        if written.is_err() {
            self.discard(vm.id).await;
        }
        written
    }

    /// Reads all data of a backup, and records the result. Without `by`, this is the weekly check.
    pub async fn verify(&self, backup: &Backup, by: Option<Actor>) -> Result<()> {
        let target = self.target(&backup.target).await?;
        let is_weekly = by.is_none();
        let task = self.node.jobs.tasks.begin(Kind::Verify, Object::Backup(backup.id), "read all data", by);
        task.finish(self.read_all(&task, backup, &target, is_weekly).await)
    }

    async fn read_all(&self, task: &Task, backup: &Backup, target: &Target, is_weekly: bool) -> Result<()> {
        let known = self.targets.of(&target.name);
        let _turn = if is_weekly { Some(task.cancellable(known.turn.lock()).await?) } else { None };
        let repository = task.cancellable(self.when_free(target)).await??;
        let id = backup.id.to_string();
        let read = controlled(task, if is_weekly { target.rate } else { None }, move |control| {
            repository.verify(&id, control)
        })
        .await;
        self.noting_damage(backup, read).await?;
        self.note_proof(backup.id, Verdict::Verified).await
    }

    /// Records a passed check, which clears the backup's damage. No check can show why a backup differs, so that stays.
    pub(super) async fn note_proof(&self, id: Sha256, verdict: Verdict) -> Result<()> {
        let proof =
            self.node.consensus.read(move |view| view.backup(id)).await?.map(|now| now.proof).unwrap_or_default();
        if proof.damage != Some(Damage::Differs) {
            self.propose(BackupCommand::Verify(id, verdict)).await?;
        }
        if proof.differs() {
            return Err(BackupError::Damaged(format!("the backup can be restored, but {}", Damage::Differs)).into());
        }
        Ok(())
    }

    /// Leaves the note, whether it succeeds or not.
    pub(super) async fn write_disks(&self, task: &Task, backup: &Backup, vm: &Vm) -> Result<()> {
        let repository = task.cancellable(self.when_free(&self.target(&backup.target).await?)).await??;
        let pools = &self.node.jobs.pools;
        self.note(vm.id, true).await?;
        for (which, pool, size) in Which::all(&DiskSet::of(vm)) {
            task.log(format!("writing disk {}", which.name().map_or("root", |name| name.as_str())));
            let written = tokio::select! {
                written = self.write_disk(task, &repository, backup, NewDisk { vm: vm.id, which: &which, pool: &pool, size }) => written,
                full = self.until_full(&pool) => Err(full),
            };
            self.noting_damage(backup, written).await?;
        }
        let id = backup.id.to_string();
        let read = move || {
            let part = |name| repository.read(&id, name).map(Option::unwrap_or_default);
            Ok(Pair { variables: part(catalog::VARIABLES)?, tpm: part(catalog::TPM)? }.pack())
        };
        let packed = blocking(read).await?;
        if !packed.is_empty() {
            pools.set_waiting_variables(vm.id, 1, Some(packed)).await?;
        }
        Ok(())
    }

    async fn write_disk(
        &self,
        task: &Task,
        repository: &Repository,
        backup: &Backup,
        NewDisk { vm, which, pool, size }: NewDisk<'_>,
    ) -> Result<()> {
        let mut disk = self.node.jobs.pools.create_open(vm, which, pool, size).await?;
        let repository = repository.clone();
        let id = backup.id.to_string();
        let file = catalog::disk_file(which.name());
        let unwritten = |error| BackupError::Source(format!("could not write a disk: {error}"));
        let disk = controlled(task, None, move |control| {
            repository.restore(&id, &file, &mut |offset, data| disk.write_all_at(data, offset), control)?;
            disk.flush().map_err(unwritten)?;
            Ok(disk)
        });
        Ok(disk.await?.close().await.map_err(unwritten)?)
    }

    async fn until_full(&self, pool: &PoolName) -> Error {
        loop {
            tokio::time::sleep(ROOM_AGAIN).await;
            let status = self.node.jobs.pools.status(pool).await;
            if let Err(error) = status.and_then(|status| status.check_room(ByteSize::ZERO)) {
                return error.into();
            }
        }
    }

    /// Records and notifies if the result shows that the backup is damaged.
    pub(super) async fn noting_damage<T>(&self, backup: &Backup, result: Result<T>) -> Result<T> {
        if let Err(error @ Error::Repository(BackupError::Damaged(_) | BackupError::NoBackup(_))) = &result {
            let id = backup.id;
            // It may have expired meanwhile.
            if self.node.consensus.read(move |view| view.backup(id)).await?.is_some_and(|now| now.is_usable()) {
                self.note_damage(
                    id,
                    backup.of.as_ref().map(|of| &of.name),
                    &backup.target,
                    Damage::Broken(chain(error)),
                )
                .await;
            }
        }
        result
    }

    pub(super) async fn note_damage(&self, id: Sha256, vm: Option<&VmName>, target: &TargetName, why: Damage) {
        self.notify("is damaged", vm, target, &why.to_string()).await;
        if let Err(error) = self.propose(BackupCommand::Verify(id, Verdict::Damaged(why))).await {
            tracing::warn!(%id, error = chain(&error), "could not record that a backup is damaged");
        }
    }

    async fn note(&self, vm: VmId, is_unfinished: bool) -> Result<()> {
        let dir = self.node.unfinished.clone();
        let path = dir.join(vm.to_string());
        let note = path.clone();
        let change = move || match is_unfinished {
            true => files::private_dir(&dir).and_then(|()| files::replace(&note, b"")),
            false => files::remove(&note).and_then(|removed| if removed { files::sync(&dir) } else { Ok(()) }),
        };
        let changed = tokio::task::spawn_blocking(change).await.map_err(std::io::Error::from).flatten();
        changed.map_err(|error| Error::File(path, error))
    }

    /// Removes everything of a VM that has a note. If that fails, upkeep tries again.
    pub(super) async fn discard(&self, vm: VmId) {
        let removed = async {
            // Only a test creates the log. Without it, libvirt is not needed.
            let logs = self.node.domains.logs();
            if logs.path(vm).exists() {
                self.node.jobs.hypervisor.end_trial(vm).await?;
                logs.remove(vm).map_err(|error| Error::File(logs.path(vm), error))?;
            }
            // The program that wrote a disk ends a moment after the failure.
            let until = tokio::time::Instant::now() + CLOSED_WITHIN;
            while let Err(error) = self.node.jobs.pools.remove(vm).await {
                if !matches!(error, VolumeError::InUse { .. }) || tokio::time::Instant::now() > until {
                    return Err(error.into());
                }
                tokio::time::sleep(CLOSED_WITHIN / 50).await;
            }
            self.note(vm, false).await
        };
        if let Err(error) = removed.await {
            tracing::warn!(%vm, error = chain(&error), "could not remove the disks of an unfinished restore yet");
            self.leftovers.lock().push(vm);
            self.due.send_replace(());
        }
    }

    /// Removes what interrupted restores and tests have left.
    pub(super) async fn discard_leftovers(&self) -> Result<()> {
        let leftovers = self.leftovers.lock().clone();
        for vm in leftovers {
            // The data directory may have been put back to an earlier day, when this restore was still running.
            let is_recorded = self.node.consensus.read(move |view| view.vm(vm)).await?.is_some();
            self.leftovers.lock().retain(|other| *other != vm);
            if is_recorded { self.note(vm, false).await? } else { self.discard(vm).await }
        }
        Ok(())
    }
}
