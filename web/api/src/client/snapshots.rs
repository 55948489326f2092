//! The calls for snapshots, their schedules, and copies.

use super::{Answer, Client, ClientError, IdempotencyKey, calls::with_query, request::Body};
use crate::{
    paths,
    snapshot::{CopyQuery, FromVmQuery, Schedule, Snapshot, VmDisks},
    template::TemplateVersion,
    vm::Vm,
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
        self.post_job(with_snapshot(&paths::vm(paths::VM_SNAPSHOTS, vm), Vec::new(), name)).await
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
        let mut query = vec![
            ("to", copy.to.to_string()),
            ("stopped", copy.stopped.to_string()),
            ("dry_run", copy.dry_run.to_string()),
        ];
        query.extend(copy.active.then(|| ("active", true.to_string())));
        self.post_job(with_snapshot(&paths::vm(paths::VM_COPY, vm), query, copy.snapshot.as_ref())).await
    }

    /// Adds the root disk of a VM to a template, however long that takes.
    pub async fn add_from_vm(
        &self,
        name: &TemplateName,
        from: &FromVmQuery,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        let path = paths::template(paths::TEMPLATE_FROM_VM, name);
        let mut query = vec![("vm", from.vm.to_string())];
        query.extend(from.shared.then(|| ("shared", true.to_string())));
        self.post_job(with_snapshot(&path, query, from.snapshot.as_ref())).await
    }

    pub async fn schedules(&self) -> Result<Answer<Vec<Schedule>>, ClientError> {
        self.get(paths::SCHEDULES).await
    }

    /// Sets or ends a schedule.
    pub async fn set_schedule(&self, schedule: &Schedule) -> Result<Answer<Schedule>, ClientError> {
        self.put_json(paths::SCHEDULES.to_owned(), schedule).await
    }

    /// Lets the smaller retention rules of a schedule's VMs take effect now.
    pub async fn expire_snapshots_now(&self, of: &Schedule) -> Result<Answer<crate::snapshot::Expiring>, ClientError> {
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
        let path = with_query(&path, &[("note", note.to_owned())]);
        self.without_timeout(self.write(Method::PUT, path, Body::Empty, &IdempotencyKey::random())).await
    }

    pub(super) async fn post_job<T: DeserializeOwned>(&self, path: String) -> Result<Answer<T>, ClientError> {
        self.without_timeout(self.write(Method::POST, path, Body::Empty, &IdempotencyKey::random())).await
    }
}

fn with_snapshot(path: &str, mut query: Vec<(&str, String)>, snapshot: Option<&SnapshotName>) -> String {
    query.extend(snapshot.map(|name| ("snapshot", name.to_string())));
    with_query(path, &query)
}

fn snapshot_path(template: &'static str, vm: &VmName, snapshot: &SnapshotName, dry_run: bool) -> String {
    with_query(&paths::vm(template, vm).replace("{snapshot}", snapshot.as_str()), &[("dry_run", dry_run.to_string())])
}
