//! The calls for disk files on the nodes, and for restoring deleted VMs.

use super::{
    Answer, Backup, Client, ClientError, IdempotencyKey,
    request::{Body, Request},
};
use crate::{
    disk::{AttachQuery, DiskCopyQuery, ExportQuery, HostDisks, UndeleteQuery, Unrecorded},
    paths,
    vm::Vm,
    vm_change::DeleteQuery,
};
use reqwest::Method;
use waifud_model::name::{NodeName, VmName};

impl Client {
    /// Lists all disks on the nodes, including those that no VM uses.
    pub async fn disks(&self) -> Result<Answer<HostDisks>, ClientError> {
        self.get(paths::DISKS.to_owned()).await
    }

    /// Deletes a disk that no VM uses.
    pub async fn delete_disk(&self, node: &NodeName, file: &str) -> Result<Answer<()>, ClientError> {
        self.remove(paths::on_node(paths::DISK, node, file)).await
    }

    /// Attaches a disk that no VM uses to a VM on the same node.
    pub async fn attach_disk(&self, node: &NodeName, file: &str, to: &AttachQuery) -> Result<Answer<Vm>, ClientError> {
        self.post_job(paths::queried(&paths::on_node(paths::DISK_ATTACH, node, file), to)).await
    }

    /// Downloads a disk of a VM as one file. The answer waits for a backup of that VM.
    pub async fn export_vm_disk(&self, name: &VmName, query: &ExportQuery) -> Result<Answer<Backup>, ClientError> {
        self.export(&paths::vm(paths::VM_EXPORT, name), query).await
    }

    /// The same for a disk that no VM uses.
    pub async fn export_disk(
        &self,
        node: &NodeName,
        file: &str,
        query: &ExportQuery,
    ) -> Result<Answer<Backup>, ClientError> {
        self.export(&paths::on_node(paths::DISK_EXPORT, node, file), query).await
    }

    async fn export(&self, path: &str, query: &ExportQuery) -> Result<Answer<Backup>, ClientError> {
        self.download(Request { answer_timeout: None, ..Request::get(paths::queried(path, query)) }).await
    }

    /// Creates a stopped VM whose root disk is a copy of a disk that no VM uses.
    pub async fn copy_disk(
        &self,
        node: &NodeName,
        file: &str,
        query: &DiskCopyQuery,
    ) -> Result<Answer<Vm>, ClientError> {
        self.post_job(paths::queried(&paths::on_node(paths::DISK_COPY, node, file), query)).await
    }

    /// Lists what nodes have of VMs that the cluster's state lacks.
    pub async fn unrecorded(&self) -> Result<Answer<Vec<Unrecorded>>, ClientError> {
        self.get(paths::UNRECORDED.to_owned()).await
    }

    /// Records that for one VM.
    pub async fn adopt_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.post(paths::vm(paths::VM_ADOPT, name), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Restores a deleted VM while its disks are still kept.
    pub async fn undelete_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.post(paths::vm(paths::VM_UNDELETE, name), Body::Empty, &IdempotencyKey::random()).await
    }

    /// The same under another name.
    pub async fn undelete_vm_as(&self, name: &VmName, to: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM_UNDELETE, name), &UndeleteQuery { to: Some(to.clone()) });
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }

    /// Deletes a VM and its disks immediately, which cannot be undone.
    pub async fn delete_vm_now(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM, name), &DeleteQuery { now: true, ..DeleteQuery::default() });
        let request = self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random());
        self.answered(request).await
    }
}
