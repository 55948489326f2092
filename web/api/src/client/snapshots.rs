//! The calls for snapshots, their schedules, and copies.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    paths,
    snapshot::{
        CopyQuery, Expiring, FromVmQuery, NoteQuery, Schedule, ScheduleQuery, SchedulesQuery, Snapshot, SnapshotQuery,
        VmDisks,
    },
    template::TemplateVersion,
    vm::Vm,
    vm_change::DryRunQuery,
};
use reqwest::Method;
use serde::de::DeserializeOwned;
use waifud_model::name::{SnapshotName, TemplateName, VmName};

impl Client {
    /// Asks a VM's node where its disks are now.
    pub async fn vm_disks(&self, vm: &VmName) -> Result<Answer<VmDisks>, ClientError> {
        self.get(paths::vm(paths::VM_DISKS, vm)).await
    }

    /// Lists the snapshots of a VM, oldest first.
    pub async fn snapshots(&self, vm: &VmName) -> Result<Answer<Vec<Snapshot>>, ClientError> {
        self.get(paths::vm(paths::VM_SNAPSHOTS, vm)).await
    }

    /// Takes a snapshot, after the other jobs of the VM.
    pub async fn create_snapshot(
        &self,
        vm: &VmName,
        name: Option<&SnapshotName>,
    ) -> Result<Answer<Snapshot>, ClientError> {
        let query = SnapshotQuery { snapshot: name.cloned() };
        self.post_job(paths::queried(&paths::vm(paths::VM_SNAPSHOTS, vm), &query)).await
    }

    /// Deletes a snapshot, after the other jobs of the VM.
    pub async fn delete_snapshot(
        &self,
        vm: &VmName,
        name: &SnapshotName,
        dry_run: bool,
    ) -> Result<Answer<Snapshot>, ClientError> {
        let path = snapshot_path(paths::VM_SNAPSHOT, vm, name, dry_run);
        self.without_timeout(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Gives a VM new disks that start from a snapshot.
    pub async fn restore_snapshot(
        &self,
        vm: &VmName,
        name: &SnapshotName,
        dry_run: bool,
    ) -> Result<Answer<Vm>, ClientError> {
        self.post_job(snapshot_path(paths::VM_RESTORE, vm, name, dry_run)).await
    }

    /// Creates a VM with copies of another one's disks, however long that takes.
    pub async fn copy_vm(&self, vm: &VmName, copy: &CopyQuery) -> Result<Answer<Vm>, ClientError> {
        self.post_job(paths::queried(&paths::vm(paths::VM_COPY, vm), copy)).await
    }

    /// Adds the root disk of a VM to a template, however long that takes.
    pub async fn add_from_vm(
        &self,
        name: &TemplateName,
        from: &FromVmQuery,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        self.post_job(paths::queried(&paths::template(paths::TEMPLATE_FROM_VM, name), from)).await
    }

    pub async fn schedules(&self) -> Result<Answer<Vec<Schedule>>, ClientError> {
        self.get(paths::queried(paths::SCHEDULES, &SchedulesQuery { times: true })).await
    }

    /// Sets or ends a schedule.
    pub async fn set_schedule(&self, schedule: &Schedule) -> Result<Answer<Schedule>, ClientError> {
        self.put_json(paths::SCHEDULES.to_owned(), schedule).await
    }

    /// Puts a schedule in the place of the present one, even if it protects less.
    pub async fn replace_schedule(&self, schedule: &Schedule) -> Result<Answer<Schedule>, ClientError> {
        self.put_json(paths::queried(paths::SCHEDULES, &ScheduleQuery { replace: true }), schedule).await
    }

    /// Lets the smaller retention rules of a schedule's VMs take effect now.
    pub async fn expire_snapshots_now(&self, of: &Schedule) -> Result<Answer<Expiring>, ClientError> {
        self.post(paths::SCHEDULES_NOW.to_owned(), self.json(of)?, &IdempotencyKey::random()).await
    }

    /// Keeps a snapshot from expiring.
    pub async fn keep_snapshot(&self, vm: &VmName, name: &SnapshotName) -> Result<Answer<Snapshot>, ClientError> {
        self.post_job(paths::vm(paths::VM_SNAPSHOT_KEEP, vm).replace("{snapshot}", name.as_str())).await
    }

    /// Replaces the note of a snapshot.
    pub async fn note_snapshot(
        &self,
        vm: &VmName,
        name: &SnapshotName,
        note: &str,
    ) -> Result<Answer<Snapshot>, ClientError> {
        let path = paths::vm(paths::VM_SNAPSHOT_NOTE, vm).replace("{snapshot}", name.as_str());
        let path = paths::queried(&path, &NoteQuery { note: note.to_owned() });
        self.without_timeout(self.write(Method::PUT, path, Body::Empty, &IdempotencyKey::random())).await
    }

    pub(super) async fn post_job<T: DeserializeOwned>(&self, path: String) -> Result<Answer<T>, ClientError> {
        self.without_timeout(self.write(Method::POST, path, Body::Empty, &IdempotencyKey::random())).await
    }
}

fn snapshot_path(template: &'static str, vm: &VmName, snapshot: &SnapshotName, dry_run: bool) -> String {
    paths::queried(&paths::vm(template, vm).replace("{snapshot}", snapshot.as_str()), &DryRunQuery { dry_run })
}
