//! The calls that change an existing VM.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    headers, paths,
    template::TemplateSelector,
    vm::Vm,
    vm_change::{DeleteQuery, DryRunQuery, GraceQuery, ReinitQuery, VmRename, VmUpdate, VmUpdatePreview},
};
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use waifud_model::{ids::Generation, name::VmName};

impl Client {
    /// Starts a VM, or resumes it if it is paused.
    pub async fn start_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_START, name, &()).await
    }

    /// Stops a VM. The guest has `grace` seconds to shut down before it is forced off. Without, it never is.
    pub async fn stop_vm(&self, name: &VmName, grace: Option<u32>) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_STOP, name, &GraceQuery { grace }).await
    }

    /// Reboots a VM, which applies its pending changes. `grace` is as for [`Client::stop_vm`].
    pub async fn reboot_vm(&self, name: &VmName, grace: Option<u32>) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_REBOOT, name, &GraceQuery { grace }).await
    }

    /// Starts or reboots a VM from the CD in its drive, once.
    pub async fn boot_vm_from_cd(&self, name: &VmName, grace: Option<u32>) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_BOOT_CD, name, &GraceQuery { grace }).await
    }

    /// Pauses a VM. Its memory is kept.
    pub async fn pause_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_PAUSE, name, &()).await
    }

    pub async fn resume_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_RESUME, name, &()).await
    }

    /// Recreates a VM with a new root disk from `template`, or from the newest version of its current template. All
    /// data on the old root disk is lost. With `dry_run`, only returns what the VM would be.
    pub async fn reinit_vm(
        &self,
        name: &VmName,
        template: Option<&TemplateSelector>,
        dry_run: bool,
    ) -> Result<Answer<Vm>, ClientError> {
        self.verb(paths::VM_REINIT, name, &ReinitQuery { template: template.cloned(), dry_run }).await
    }

    pub async fn rename_vm(&self, name: &VmName, new: &VmName) -> Result<Answer<Vm>, ClientError> {
        let body = self.json(&VmRename { name: new.clone() })?;
        self.post(paths::vm(paths::VM_RENAME, name), body, &IdempotencyKey::random()).await
    }

    /// Changes the configuration of a VM. With `expect`, only if it is still at that generation.
    pub async fn update_vm(
        &self,
        name: &VmName,
        update: &VmUpdate,
        expect: Option<Generation>,
        key: &IdempotencyKey,
    ) -> Result<Answer<Vm>, ClientError> {
        self.patch(paths::vm(paths::VM, name), update, expect, key).await
    }

    /// Shows what an update would change. Nothing is changed.
    pub async fn preview_update(
        &self,
        name: &VmName,
        update: &VmUpdate,
    ) -> Result<Answer<VmUpdatePreview>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM, name), &DryRunQuery { dry_run: true });
        self.patch(path, update, None, &IdempotencyKey::random()).await
    }

    /// Checks whether a VM could be deleted. Nothing is changed.
    pub async fn preview_delete(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let path =
            paths::queried(&paths::vm(paths::VM, name), &DeleteQuery { dry_run: true, ..DeleteQuery::default() });
        let request = self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random());
        self.answered(request).await
    }

    /// Deletes a VM and its disks, if it is still at that generation. This ensures that it is the intended VM, and
    /// that it has not changed since.
    pub async fn delete_vm_at(
        &self,
        name: &VmName,
        expect: Generation,
        key: &IdempotencyKey,
    ) -> Result<Answer<Vm>, ClientError> {
        let request = self.write(Method::DELETE, paths::vm(paths::VM, name), Body::Empty, key);
        self.answered(request.header(headers::IF_MATCH, format!("\"{}\"", expect.0))).await
    }

    async fn verb(&self, path: &'static str, name: &VmName, query: &impl Serialize) -> Result<Answer<Vm>, ClientError> {
        self.post(paths::queried(&paths::vm(path, name), query), Body::Empty, &IdempotencyKey::random()).await
    }

    async fn patch<T: DeserializeOwned>(
        &self,
        path: String,
        update: &VmUpdate,
        expect: Option<Generation>,
        key: &IdempotencyKey,
    ) -> Result<Answer<T>, ClientError> {
        let mut request = self.write(Method::PATCH, path, self.json(update)?, key);
        if let Some(expect) = expect {
            request = request.header(headers::IF_MATCH, format!("\"{}\"", expect.0));
        }
        self.answered(request).await
    }
}
