//! Makes backups of VMs and of the cluster's state, and records them.

use super::{
    Backups, Error, Repository, Result,
    catalog::{self, Label, Manifest},
    control::controlled,
};
use crate::{
    jobs::{Moment, Pair},
    reconcile::ProposeFailure,
};
use std::{io, time::Duration};
use waifud_backup::{BackupError, CORRECTED, NewBackup, NewFile, ReadAt, Stored};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_model::{
    backup::{self, BackedUp, Backup, BackupCommand, Damage, FailedBackup, Target},
    command::Actor,
    digest::Sha256,
    ids::{Generation, VmId},
    labels::Labels,
    level,
    storage::DiskHistory,
    time::Timestamp,
    vm::Vm,
};
use waifud_storage::volumes::{OpenDisk, SnapshotDisk};
use waifud_tasks::{Kind, Object, Task};

/// How often a backup looks whether its target is still being pruned.
const PRUNED_AGAIN: Duration = Duration::from_secs(1);

fn is_corrected(stored: &Stored) -> bool {
    stored.tags.iter().any(|tag| tag == CORRECTED)
}

struct DiskReader(Box<dyn OpenDisk>);

impl ReadAt for DiskReader {
    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
}

impl Backups {
    /// Backs up a VM of this node, or the cluster's state. Without `by`, a schedule asks for it. Also returns whether the
    /// cluster has recorded the backup.
    pub async fn create(&self, vm: Option<&Vm>, target: &Target, by: Option<Actor>) -> Result<(Backup, bool)> {
        self.may_write(target)?;
        let object = vm.map_or(Object::Cluster, |vm| Object::Vm(vm.id));
        let scheduled = by.is_none();
        let task = self.node.jobs.tasks.begin(Kind::Backup, object, format!("to {}", target.name), by);
        task.finish(self.store(&task, vm, target, scheduled).await)
    }

    async fn store(&self, task: &Task, vm: Option<&Vm>, target: &Target, scheduled: bool) -> Result<(Backup, bool)> {
        let (stored, labels) = match vm {
            Some(vm) => self.store_vm(task, vm.id, target, scheduled).await?,
            None => (self.store_state(task, target, scheduled).await?, Labels::default()),
        };
        let mut backup = catalog::record(&stored, &target.name, false).ok_or(Error::Manifest(None))?;
        if let Some(of) = &mut backup.of {
            of.labels = (self.node.consensus.applied().borrow().level >= level::FIFTH).then_some(labels);
        }
        tracing::info!(name = stored.host, target = %target.name, id = stored.id, added = stored.added, "made a backup");
        task.log(format!("made backup {}", backup::short_id(backup.id)));
        self.unrecorded.lock().push(backup.clone());
        let is_recorded = self.record_all().await;
        Ok((backup, is_recorded))
    }

    /// Also returns the labels in its manifest.
    async fn store_vm(&self, task: &Task, vm: VmId, target: &Target, scheduled: bool) -> Result<(Stored, Labels)> {
        let known = self.targets.of(&target.name);
        let _turn = task.cancellable(known.turn.lock()).await?;
        let repository = task.cancellable(self.when_free(target)).await??;
        let (moment, _lease) = self.node.jobs.lend(vm, &target.name, task).await?;
        let name = moment.vm.name.clone();
        let guest = moment.vm.guest_id();
        let labels = moment.vm.spec.labels.clone();
        let snapshot = moment.snapshot.id;
        let parent = moment.parent;
        let stored = self.store_moment(task, moment, target, repository, scheduled).await?;
        if let Some(parent) = parent
            && is_corrected(&stored)
        {
            tracing::error!(%vm, backup = %parent, "{}", Damage::Differs);
            self.note_damage(parent, Some(&name), &target.name, Damage::Differs).await;
            for copy in self.known(Some(guest)).await?.iter().filter(|backup| backup.copy_of == Some(parent)) {
                self.note_damage(copy.id, Some(&name), &copy.target, Damage::Differs).await;
            }
        }
        let id = stored.id.parse().map_err(|_| Error::Manifest(None))?;
        if let Err(error) = self.node.jobs.set_checkpoint(vm, snapshot, &target.name, id).await {
            tracing::info!(%vm, error = chain(&error), "could not keep the snapshot of a backup for the next one");
        }
        Ok((stored, labels))
    }

    async fn store_moment(
        &self,
        task: &Task,
        Moment { vm, snapshot, disks, parent, variables }: Moment,
        target: &Target,
        repository: Repository,
        scheduled: bool,
    ) -> Result<Stored> {
        let vm = Vm {
            spec: snapshot.disks.applied(vm.spec.clone(), Generation::FIRST),
            instance: snapshot.disks.instance,
            history: DiskHistory {
                identity: vm.history.identity,
                highest_instance: vm.highest_instance(),
                ..DiskHistory::default()
            },
            ..vm
        };
        let disks: Vec<_> = disks.into_iter().map(|disk| (catalog::disk_file(disk.which.name()), disk)).collect();
        let of = BackedUp {
            vm: vm.id,
            guest: vm.guest_id(),
            name: vm.name.clone(),
            live: snapshot.live,
            frozen: snapshot.frozen,
            labels: None,
            by_scope: false,
        };
        let sizes = disks.iter().map(|(name, disk)| (name.clone(), disk.content.size())).collect();
        let mut new = self.describe_new(Some(of), sizes, snapshot.at, scheduled).await?;
        new.parent = parent.map(|id| id.to_string());
        let level = self.node.consensus.applied().borrow().level;
        let document = json(&waifud_control::view::backup::apply_document(&vm, self.node.name.clone(), level))?;
        new.files.push(NewFile::of_bytes(catalog::DOCUMENT, document));
        new.files.push(NewFile::of_bytes(catalog::MANIFEST, json(&Manifest::new(self.node.domains.arch, vm))?));
        let Pair { variables, tpm } = Pair::unpack(&variables);
        let parts =
            [(catalog::VARIABLES, variables), (catalog::TPM, tpm)].into_iter().filter(|(_, part)| !part.is_empty());
        new.files.extend(parts.map(|(name, part)| NewFile::of_bytes(name, part)));
        let knows_changes = disks.iter().all(|(_, disk)| disk.changed.is_some());
        let store = controlled(task, target.rate, move |control| {
            for (name, SnapshotDisk { mut content, changed, .. }) in disks {
                let unread = |error| BackupError::Source(format!("could not find the data of {name}: {error}"));
                let size = content.size();
                let data = content.data_ranges().map_err(unread)?;
                new.files.push(NewFile { name, size, data, changed, reader: Box::new(DiskReader(content)) });
            }
            let all: u64 = new.files.iter().flat_map(|file| &file.data).map(|range| range.end - range.start).sum();
            let stored = repository.store(new, control)?;
            let (read, _) = control.progress();
            let is_gone = |id: Sha256| repository.read(&id.to_string(), catalog::MANIFEST).is_err();
            let why = match parent {
                None => ", because it had no checkpoint for this target",
                Some(_) if is_corrected(&stored) => ", because the previous backup differs where no write was reported",
                Some(_) if !knows_changes => ", because a disk is new, was replaced, or was changed outside waifud",
                Some(id) if read >= all && is_gone(id) => ", because the previous backup is gone or damaged",
                Some(_) => "",
            };
            Ok((stored, [read, all].map(|bytes| bytes.div_ceil(1 << 20)), why))
        });
        let (stored, [read, all], why) = store.await?;
        task.log(format!("read {read} of {all} MiB{why}"));
        Ok(stored)
    }

    async fn store_state(&self, task: &Task, target: &Target, scheduled: bool) -> Result<Stored> {
        let repository = task.cancellable(self.when_free(target)).await??;
        let mut new = self.describe_new(None, Vec::new(), SystemClock.now(), scheduled).await?;
        let copy = self.node.consensus.backup(target.access.password.clone()).await?;
        new.files.push(NewFile::whole(catalog::STATE, copy.bytes, Box::new(copy.file)));
        controlled(task, None, move |control| repository.store(new, control)).await
    }

    /// A backup that has no files yet.
    async fn describe_new(
        &self,
        of: Option<BackedUp>,
        disks: Vec<(String, u64)>,
        at: Timestamp,
        scheduled: bool,
    ) -> Result<NewBackup> {
        let order = backup::next_order(&self.known(of.as_ref().map(|of| of.guest)).await?, at);
        let label = Label {
            cluster: self.node.cluster,
            history: self.history(),
            node: &self.node.name,
            order,
            scheduled,
            of,
            disks,
        };
        Ok(NewBackup { host: label.host(), time_ms: at.0, tags: label.tags(), files: Vec::new(), parent: None })
    }

    /// The repository, once no live node prunes it.
    pub(super) async fn when_free(&self, target: &Target) -> Result<Repository> {
        while self.target(&target.name).await?.pruning.claim.is_some_and(|holder| self.is_pruning(holder, target)) {
            tokio::time::sleep(PRUNED_AGAIN).await;
        }
        self.repository(target).await
    }

    /// Proposes the records that the cluster lacks. Returns whether it has all now.
    pub(super) async fn record_all(&self) -> bool {
        let _alone = self.recording.lock().await;
        let waiting = self.unrecorded.lock().clone();
        for backup in waiting {
            match self.propose(BackupCommand::Record(Box::new(backup.clone()))).await {
                Ok(()) => {}
                Err(error @ Error::Propose(ProposeFailure::Refused(_))) => {
                    tracing::warn!(id = %backup.id, error = chain(&error), "a backup is in its target, but not in the list");
                }
                Err(error) => {
                    tracing::info!(id = %backup.id, error = chain(&error), "could not record a backup yet");
                    return false;
                }
            }
            self.unrecorded.lock().retain(|other| other.id != backup.id);
        }
        true
    }

    /// Records that a backup has failed, and notifies. Returns whether the cluster has recorded it.
    pub async fn report(&self, vm: Option<&Vm>, target: &Target, error: &Error, notify: bool) -> bool {
        if self.may_write(target).is_err() {
            return false;
        }
        let why = chain(error);
        let name = vm.map(|vm| &vm.name);
        tracing::warn!(vm = ?name, target = %target.name, error = why, "a backup failed");
        if notify {
            self.notify("failed", name, &target.name, &why).await;
        }
        let failure = FailedBackup { vm: vm.map(|vm| vm.id), target: target.name.clone(), why };
        let recorded = self.propose(BackupCommand::Fail(failure)).await;
        recorded.inspect_err(|error| tracing::info!(error = chain(error), "could not record a failed backup")).is_ok()
    }
}

fn json(value: &impl serde::Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec_pretty(value).map_err(|error| Error::Manifest(Some(error)))
}
