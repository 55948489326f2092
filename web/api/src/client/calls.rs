//! One method for each call of the API. Those of `cloud_init.rs`, `history.rs`, `vm_change.rs` and `net.rs` are there.
//! `request.rs` sends the requests.

use super::{
    Answer, Client, ClientError, answer,
    request::{Body, Request},
};
use crate::{
    cluster::{ClusterStatus, ClusterUpgrade, HttpsCas, NodeFind, NodeFound, UpgradeQuery},
    filter::Filter,
    headers,
    node::{Node, NodeRemoveQuery, NodeUpdate},
    page::PageQuery,
    paths,
    template::{Template, TemplateQuery, TemplateSelector, TemplateVersion, VersionDownload, VersionUpdate},
    token::{ApiToken, ApiTokenCreate, ApiTokenCreated, JoinToken, JoinTokenCreate, JoinTokenCreated},
    vm::{PlacementPreview, StatedDefaults, Vm, VmCreate, VmCreateQuery, VmCreated},
};
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, str::FromStr};
use waifud_model::{
    ids::TokenId,
    name::{NodeName, TemplateName, VmName},
};

/// Makes a write safe to repeat: a repeated request with the same key gets the first answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// A new unique key: 128 random bits.
    pub fn random() -> Self {
        Self(format!("{:032x}", rand::random::<u128>()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an idempotency key has 1 to 128 visible ASCII characters")]
pub struct IdempotencyKeyError;

impl FromStr for IdempotencyKey {
    type Err = IdempotencyKeyError;

    fn from_str(text: &str) -> Result<Self, IdempotencyKeyError> {
        let visible = text.bytes().all(|b| b.is_ascii_graphic());
        if visible && (1..=128).contains(&text.len()) { Ok(Self(text.to_owned())) } else { Err(IdempotencyKeyError) }
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

fn template_path(template: &TemplateSelector, dry_run: bool) -> String {
    let query = TemplateQuery { version: template.version.clone(), dry_run };
    paths::queried(&paths::template(paths::TEMPLATE, &template.name), &query)
}

fn node_path(name: &NodeName, force: bool, dry_run: bool) -> String {
    paths::queried(&paths::node(paths::NODE, name), &NodeRemoveQuery { force, dry_run })
}

struct Stating<'a> {
    vm: &'a VmCreate,
    stated: StatedDefaults,
}

impl Serialize for Stating<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { vm, stated } = self;
        let mut fields = serde_json::Map::new();
        for part in [serde_json::to_value(vm), serde_json::to_value(stated)] {
            fields.extend(part.map_err(serde::ser::Error::custom)?.as_object().cloned().unwrap_or_default());
        }
        fields.retain(|name, _| !(stated.leaves_cpus && name == "cpus" || stated.leaves_memory && name == "memory"));
        fields.serialize(serializer)
    }
}

impl Client {
    /// Asks a VM's node what its guest has used in the last hour.
    pub async fn vm_usage(&self, vm: &VmName) -> Result<Answer<crate::usage::UsageHistory>, ClientError> {
        self.get(paths::vm(paths::VM_USAGE, vm)).await
    }

    /// Sends the request, and parses the answer as JSON.
    pub(super) async fn answered<T: DeserializeOwned>(&self, request: Request) -> Result<Answer<T>, ClientError> {
        let (endpoint, response) = self.send(&request).await?;
        answer::json(&endpoint, response).await
    }

    /// Sends a request whose answer has no body.
    pub(super) async fn acknowledged(&self, request: Request) -> Result<Answer<()>, ClientError> {
        let (_, response) = self.send(&request).await?;
        Ok(Answer { value: (), freshness: answer::Freshness::of(response.headers()) })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: impl Into<String>) -> Result<Answer<T>, ClientError> {
        let request = Request { answer_timeout: Some(self.inner.config.answer_timeout), ..Request::get(path) };
        self.answered(request).await
    }

    pub(super) fn write(&self, method: Method, path: String, body: Body, key: &IdempotencyKey) -> Request {
        let request = Request {
            method,
            path,
            headers: Vec::new(),
            body,
            repeatable: true,
            answer_timeout: Some(self.inner.config.answer_timeout),
        };
        let request = if self.unchecked { request.header(headers::UNCHECKED, true) } else { request };
        request.header(headers::IDEMPOTENCY_KEY, key)
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: String,
        body: Body,
        key: &IdempotencyKey,
    ) -> Result<Answer<T>, ClientError> {
        self.answered(self.write(Method::POST, path, body, key)).await
    }

    pub(super) async fn remove(&self, path: String) -> Result<Answer<()>, ClientError> {
        self.acknowledged(self.write(Method::DELETE, path, Body::Empty, &IdempotencyKey::random())).await
    }

    pub(super) fn json(&self, value: &impl Serialize) -> Result<Body, ClientError> {
        self.json_bytes(value).map(Body::Json)
    }

    pub(super) fn json_bytes(&self, value: &impl Serialize) -> Result<bytes::Bytes, ClientError> {
        let fault = |e: serde_json::Error| ClientError::Protocol {
            endpoint: self.endpoint().clone(),
            what: format!("the request could not be serialized: {e}"),
        };
        serde_json::to_vec(value).map(Into::into).map_err(fault)
    }

    /// Lists the VMs that match, by name.
    pub async fn vms(&self, filter: &Filter) -> Result<Answer<Vec<Vm>>, ClientError> {
        let answer = self.vms_page(filter, &PageQuery::ALL).await?.map(|page| page.items);
        self.note_vms(&answer.value);
        Ok(answer)
    }

    pub async fn vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let by_name_alone = Self { known_vms: None, ..self.clone() };
        let answer: Answer<Vm> = by_name_alone.get(paths::vm(paths::VM, name)).await?;
        self.note_vms(std::slice::from_ref(&answer.value));
        Ok(answer)
    }

    /// Creates a VM. The answer arrives when the cluster has agreed. The VM's node then still has to prepare it.
    pub async fn create_vm(&self, vm: &VmCreate, key: &IdempotencyKey) -> Result<Answer<VmCreated>, ClientError> {
        self.post(paths::VMS.to_owned(), self.json(vm)?, key).await
    }

    /// The same with defaults that [`VmCreate`] cannot tell from missing values, such as the machine type `newest`.
    pub async fn create_vm_stating(
        &self,
        vm: &VmCreate,
        stated: StatedDefaults,
        key: &IdempotencyKey,
    ) -> Result<Answer<VmCreated>, ClientError> {
        self.post(paths::VMS.to_owned(), self.json(&Stating { vm, stated })?, key).await
    }

    /// Shows where a VM would be placed. Nothing is created.
    pub async fn preview_vm(&self, vm: &VmCreate) -> Result<Answer<PlacementPreview>, ClientError> {
        self.preview_vm_stating(vm, StatedDefaults::default()).await
    }

    /// The dry run of [`Self::create_vm_stating`].
    pub async fn preview_vm_stating(
        &self,
        vm: &VmCreate,
        stated: StatedDefaults,
    ) -> Result<Answer<PlacementPreview>, ClientError> {
        let path = paths::queried(paths::VMS, &VmCreateQuery { dry_run: true });
        self.post(path, self.json(&Stating { vm, stated })?, &IdempotencyKey::random()).await
    }

    /// Deletes a VM and its disks. The answer arrives when the cluster has agreed. The VM's node then still has to
    /// delete it.
    pub async fn delete_vm(&self, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let request = self.write(Method::DELETE, paths::vm(paths::VM, name), Body::Empty, &IdempotencyKey::random());
        self.answered(request).await
    }

    /// All templates, by name.
    pub async fn templates(&self) -> Result<Answer<Vec<Template>>, ClientError> {
        self.get(paths::TEMPLATES).await
    }

    pub async fn template(&self, name: &TemplateName) -> Result<Answer<Template>, ClientError> {
        self.get(paths::template(paths::TEMPLATE, name)).await
    }

    /// Lets a node download a template version. The answer arrives when the image is stored and verified, however long
    /// that takes.
    pub async fn download_version(
        &self,
        name: &TemplateName,
        add: &VersionDownload,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        let path = paths::template(paths::TEMPLATE_VERSIONS, name);
        let request = self.write(Method::POST, path, self.json(add)?, &IdempotencyKey::random());
        self.without_timeout(request).await
    }

    /// Changes what is recorded about a template version, or makes it the newest one.
    pub async fn update_version(
        &self,
        name: &TemplateName,
        update: &VersionUpdate,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        let path = paths::template(paths::TEMPLATE, name);
        let request = self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random());
        self.answered(request).await
    }

    /// Deletes a template, or one version of it.
    pub async fn delete_template(&self, template: &TemplateSelector) -> Result<Answer<()>, ClientError> {
        self.remove(template_path(template, false)).await
    }

    /// Checks whether a template, or one version of it, could be deleted. Nothing is changed.
    pub async fn preview_delete_template(&self, template: &TemplateSelector) -> Result<Answer<()>, ClientError> {
        self.remove(template_path(template, true)).await
    }

    /// Lists the nodes, by name.
    pub async fn nodes(&self) -> Result<Answer<Vec<Node>>, ClientError> {
        self.get(paths::NODES).await
    }

    pub async fn node(&self, name: &NodeName) -> Result<Answer<Node>, ClientError> {
        self.get(paths::node(paths::NODE, name)).await
    }

    /// Changes the labels of a node. Labels that are not named stay as they are.
    pub async fn update_node(&self, name: &NodeName, update: &NodeUpdate) -> Result<Answer<Node>, ClientError> {
        let path = paths::node(paths::NODE, name);
        let request = self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random());
        self.answered(request).await
    }

    /// Cordons or uncordons a node. A cordoned node gets no new VMs.
    pub async fn cordon_node(&self, name: &NodeName, cordoned: bool) -> Result<Answer<Node>, ClientError> {
        let template = if cordoned { paths::NODE_CORDON } else { paths::NODE_UNCORDON };
        self.post(paths::node(template, name), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Removes a node permanently. With `force`, this works even if VMs are lost with it.
    pub async fn remove_node(&self, name: &NodeName, force: bool) -> Result<Answer<()>, ClientError> {
        self.remove(node_path(name, force, false)).await
    }

    /// Checks whether a node could be removed. Nothing is changed.
    pub async fn preview_remove_node(&self, name: &NodeName, force: bool) -> Result<Answer<()>, ClientError> {
        self.remove(node_path(name, force, true)).await
    }

    pub async fn cluster(&self) -> Result<Answer<ClusterStatus>, ClientError> {
        self.get(paths::CLUSTER).await
    }

    /// Connects the answering node to another one at an address, for nodes that have lost each other.
    pub async fn find_node(&self, find: &NodeFind) -> Result<Answer<NodeFound>, ClientError> {
        self.post(paths::CLUSTER_FIND.to_owned(), self.json(find)?, &IdempotencyKey::random()).await
    }

    /// Lets the cluster use the features of the newest version of waifud, or reports which nodes are too old.
    pub async fn upgrade_cluster(&self, dry_run: bool) -> Result<Answer<ClusterUpgrade>, ClientError> {
        let path = paths::queried(paths::CLUSTER_UPGRADE, &UpgradeQuery { dry_run });
        self.post(path, Body::Empty, &IdempotencyKey::random()).await
    }

    /// Generates the CA that will replace the one for HTTPS.
    pub async fn add_https_ca(&self) -> Result<Answer<HttpsCas>, ClientError> {
        self.post(paths::CLUSTER_HTTPS_CA.to_owned(), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Retires the old CA for HTTPS, so that nodes use the new one.
    pub async fn retire_https_ca(&self) -> Result<Answer<HttpsCas>, ClientError> {
        self.post(paths::CLUSTER_HTTPS_CA_RETIRE.to_owned(), Body::Empty, &IdempotencyKey::random()).await
    }

    /// Replaces the CA that signs the nodes' certificates for each other, and revokes all join tokens.
    pub async fn replace_node_ca(&self) -> Result<Answer<()>, ClientError> {
        let path = paths::CLUSTER_NODE_CA.to_owned();
        self.acknowledged(self.write(Method::POST, path, Body::Empty, &IdempotencyKey::random())).await
    }

    pub async fn create_join_token(&self, token: &JoinTokenCreate) -> Result<Answer<JoinTokenCreated>, ClientError> {
        self.post(paths::JOIN_TOKENS.to_owned(), self.json(token)?, &IdempotencyKey::random()).await
    }

    pub async fn join_tokens(&self) -> Result<Answer<Vec<JoinToken>>, ClientError> {
        self.get(paths::JOIN_TOKENS).await
    }

    pub async fn revoke_join_token(&self, id: TokenId) -> Result<Answer<()>, ClientError> {
        self.remove(paths::token(paths::JOIN_TOKEN, id)).await
    }

    pub async fn create_api_token(&self, token: &ApiTokenCreate) -> Result<Answer<ApiTokenCreated>, ClientError> {
        self.post(paths::TOKENS.to_owned(), self.json(token)?, &IdempotencyKey::random()).await
    }

    pub async fn api_tokens(&self) -> Result<Answer<Vec<ApiToken>>, ClientError> {
        self.get(paths::TOKENS).await
    }

    pub async fn revoke_api_token(&self, id: TokenId) -> Result<Answer<()>, ClientError> {
        self.remove(paths::token(paths::TOKEN, id)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_idempotency_keys_are_rejected() {
        assert_eq!(IdempotencyKey::random().to_string().len(), 32);
        for bad in ["", "a b", "ä", "a\n", &"x".repeat(129)] {
            assert!(bad.parse::<IdempotencyKey>().is_err(), "{bad}");
        }
    }
}
