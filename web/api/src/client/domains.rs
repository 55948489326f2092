//! The calls that take over libvirt domains and give them back, and those for disks that leave their VM.

use super::{Answer, Client, ClientError, IdempotencyKey, calls::with_query, disks::escaped, request::Body};
use crate::{
    domain::{Domain, ImportQuery, Release},
    paths,
    vm::Vm,
};
use reqwest::Method;
use waifud_model::name::{DiskName, NodeName, VmName};

impl Client {
    /// Lists the libvirt domains of a node that are no VMs. Without a node, it is the one that answers.
    pub async fn domains(&self, node: Option<&NodeName>) -> Result<Answer<Vec<Domain>>, ClientError> {
        self.get(with_query(paths::DOMAINS, &Vec::from_iter(node.map(|node| ("node", node.to_string()))))).await
    }

    /// Creates a VM that takes over a domain.
    pub async fn import_domain(&self, domain: &Domain, import: &ImportQuery) -> Result<Answer<Vm>, ClientError> {
        let mut query = vec![("dry_run", import.dry_run.to_string())];
        query.extend(import.name.as_ref().map(|name| ("name", name.to_string())));
        let path = escaped(&paths::DOMAIN_IMPORT.replace("{uuid}", "{file}"), &domain.node, &domain.uuid);
        self.post_job(with_query(&path, &query)).await
    }

    /// Gives a VM back to plain libvirt.
    pub async fn release_vm(&self, name: &VmName, dry_run: bool) -> Result<Answer<Release>, ClientError> {
        self.post_job(with_query(&paths::vm(paths::VM_RELEASE, name), &[("dry_run", dry_run.to_string())])).await
    }

    /// Deletes a VM with the files of its disks outside the pools, which cannot be undone.
    pub async fn delete_vm_with_disks(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path = format!("{}?disks=true", paths::vm(paths::VM, name));
        self.without_timeout(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Takes a data disk from a VM. Its node keeps it as an unclaimed disk.
    pub async fn detach_disk(&self, name: &VmName, disk: &DiskName) -> Result<Answer<Vm>, ClientError> {
        let path = paths::vm(paths::DISK_DETACH, name).replace("{disk}", disk.as_str());
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }
}
