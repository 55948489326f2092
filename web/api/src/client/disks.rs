//! The calls for disk files on the nodes, and for restoring deleted VMs.

use super::{
    Answer, Backup, Client, ClientError, IdempotencyKey,
    backups::with_fields,
    calls::with_query,
    request::{Body, Request},
};
use crate::{
    disk::{AttachQuery, DiskCopyQuery, ExportQuery, HostDisks, Unrecorded},
    paths,
    vm::Vm,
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
        self.remove(escaped(paths::DISK, node, file)).await
    }

    /// Attaches a disk that no VM uses to a VM on the same node.
    pub async fn attach_disk(&self, node: &NodeName, file: &str, to: &AttachQuery) -> Result<Answer<Vm>, ClientError> {
        let query = [("vm", to.vm.to_string()), ("disk", to.disk.to_string())];
        let path = with_query(&escaped(paths::DISK_ATTACH, node, file), &query);
        self.post_job(path).await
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
        self.export(&escaped(paths::DISK_EXPORT, node, file), query).await
    }

    async fn export(&self, path: &str, query: &ExportQuery) -> Result<Answer<Backup>, ClientError> {
        self.download(Request { answer_timeout: None, ..Request::get(with_fields(path, query)) }).await
    }

    /// Creates a stopped VM whose root disk is a copy of a disk that no VM uses.
    pub async fn copy_disk(
        &self,
        node: &NodeName,
        file: &str,
        query: &DiskCopyQuery,
    ) -> Result<Answer<Vm>, ClientError> {
        self.post_job(with_fields(&escaped(paths::DISK_COPY, node, file), query)).await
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

    /// The same under another name. Nodes before version 0.3 ignore that name.
    pub async fn undelete_vm_as(&self, name: &VmName, to: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = with_query(&paths::vm(paths::VM_UNDELETE, name), &[("as", to.to_string())]);
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }

    /// Deletes a VM and its disks immediately, which cannot be undone.
    pub async fn delete_vm_now(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = format!("{}?now=true", paths::vm(paths::VM, name));
        let request = self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random());
        self.answered(request).await
    }
}

/// Escapes `file`, so that it always stays a single segment of the path.
pub(super) fn escaped(path: &str, node: &NodeName, file: &str) -> String {
    let bytes = file.bytes().map(|byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        // A segment that is only `.` or `..` would change the path.
        b'.' if file.len() > 2 => ".".to_owned(),
        _ => format!("%{byte:02X}"),
    });
    let file: String = bytes.collect();
    path.replace("{node}", node.as_str()).replace("{file}", &file)
}
