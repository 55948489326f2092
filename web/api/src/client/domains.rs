//! The calls that take over libvirt domains and give them back, and those for disks that leave their VM.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    domain::{Domain, DomainsQuery, ImportQuery, Release},
    paths,
    vm::Vm,
    vm_change::{DeleteQuery, DryRunQuery},
};
use reqwest::Method;
use waifud_model::name::{DiskName, NodeName, VmName};

impl Client {
    /// Lists the libvirt domains of a node that are no VMs. Without a node, it is the one that answers.
    pub async fn domains(&self, node: Option<&NodeName>) -> Result<Answer<Vec<Domain>>, ClientError> {
        self.get(paths::queried(paths::DOMAINS, &DomainsQuery { node: node.cloned() })).await
    }

    /// Creates a VM that takes over a domain.
    pub async fn import_domain(&self, domain: &Domain, import: &ImportQuery) -> Result<Answer<Vm>, ClientError> {
        let path = paths::on_node(paths::DOMAIN_IMPORT, &domain.node, &domain.uuid);
        self.post_job(paths::queried(&path, import)).await
    }

    /// Gives a VM back to plain libvirt.
    pub async fn release_vm(&self, name: &VmName, dry_run: bool) -> Result<Answer<Release>, ClientError> {
        self.post_job(paths::queried(&paths::vm(paths::VM_RELEASE, name), &DryRunQuery { dry_run })).await
    }

    /// Deletes a VM with the files of its disks outside the pools, which cannot be undone.
    pub async fn delete_vm_with_disks(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM, name), &DeleteQuery { disks: true, ..DeleteQuery::default() });
        self.without_timeout(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Takes a data disk from a VM. Its node keeps it as an unclaimed disk.
    pub async fn detach_disk(&self, name: &VmName, disk: &DiskName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::vm(paths::DISK_DETACH, name).replace("{disk}", disk.as_str());
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }
}
