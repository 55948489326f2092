//! The calls for cloud-init: the settings of a VM, and the defaults of the cluster.
//!
//! Documents are replaced as a whole. Reading them returns their generation, and writing requires the generation that
//! was edited. So a change that someone else has made in the meantime is never overwritten: the write is refused.

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    cloud_init::{CloudDefaults, CloudInit, CloudInitQuery, CloudInitSaved},
    headers, paths,
};
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use waifud_model::{ids::Generation, name::VmName};

impl Client {
    /// Gets the cloud-init settings of a VM, with their generation. An answer without a generation is a
    /// [`ClientError::Protocol`].
    pub async fn cloud_init(&self, name: &VmName) -> Result<Answer<(CloudInit, Generation)>, ClientError> {
        self.versioned(paths::vm(paths::VM_CLOUD_INIT, name)).await
    }

    /// Replaces the cloud-init settings of a VM, if it is still at generation `expect`.
    ///
    /// As every call: see [`ClientError`]. [`Stale`](crate::problem::ProblemCode::Stale) if it has changed in the
    /// meantime, and [`Invalid`](crate::problem::ProblemCode::Invalid) with the line if a document is invalid.
    pub async fn set_cloud_init(
        &self,
        name: &VmName,
        documents: &CloudInit,
        query: CloudInitQuery,
        expect: Generation,
        key: &IdempotencyKey,
    ) -> Result<Answer<CloudInitSaved>, ClientError> {
        let path = paths::queried(&paths::vm(paths::VM_CLOUD_INIT, name), &query);
        self.replace(path, documents, expect, key).await
    }

    /// Gets the cloud-init defaults of the cluster, with their generation, which is zero before the first change. An answer
    /// without a generation is a [`ClientError::Protocol`].
    pub async fn cloud_defaults(&self) -> Result<Answer<(CloudDefaults, Generation)>, ClientError> {
        self.versioned(paths::CLUSTER_CLOUD_INIT.to_owned()).await
    }

    /// Replaces the cloud-init defaults of the cluster, if they are still at generation `expect`.
    pub async fn set_cloud_defaults(
        &self,
        documents: &CloudDefaults,
        expect: Generation,
        key: &IdempotencyKey,
    ) -> Result<Answer<CloudInitSaved>, ClientError> {
        self.replace(paths::CLUSTER_CLOUD_INIT.to_owned(), documents, expect, key).await
    }

    async fn versioned<T: DeserializeOwned>(&self, path: String) -> Result<Answer<(T, Generation)>, ClientError> {
        let answer: Answer<T> = self.get(path).await?;
        let Some(generation) = answer.freshness.generation else {
            let what = "its answer does not have the generation of the documents (ETag)".to_owned();
            return Err(ClientError::Protocol { endpoint: self.endpoint().clone(), what });
        };
        Ok(answer.map(|value| (value, generation)))
    }

    async fn replace(
        &self,
        path: String,
        documents: &impl Serialize,
        expect: Generation,
        key: &IdempotencyKey,
    ) -> Result<Answer<CloudInitSaved>, ClientError> {
        let request = self.write(Method::PUT, path, self.json(documents)?, key);
        let request = request.header(headers::IF_MATCH, format!("\"{}\"", expect.0));
        self.answered(request).await
    }
}
