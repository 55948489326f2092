//! Downloads files of a known size: a backup of the cluster's state, or a disk.

use super::{
    Answer, Client, ClientError, Endpoint, IdempotencyKey,
    answer::Freshness,
    error::{Refusal, plain},
    request::Request,
};
use crate::{cluster::ClusterBackup, paths};
use bytes::Bytes;
use reqwest::{Method, Response};
use std::time::Duration;

/// How long the first byte may take: the node first copies its state.
const WITHIN: Duration = Duration::from_secs(60);

/// A backup or a disk that is being downloaded.
#[derive(Debug)]
pub struct Backup {
    /// The endpoint that answered.
    pub endpoint: Endpoint,
    /// The total size in bytes.
    pub size: u64,
    response: Response,
}

impl Client {
    /// Requests an encrypted copy of the whole state, from which `waifud restore` creates a cluster.
    pub async fn backup_cluster(&self, request: &ClusterBackup) -> Result<Answer<Backup>, ClientError> {
        let key = IdempotencyKey::random();
        let request = self.write(Method::POST, paths::CLUSTER_BACKUP.to_owned(), self.json(request)?, &key);
        self.download(Request { answer_timeout: Some(WITHIN), ..request }).await
    }

    pub(super) async fn download(&self, request: Request) -> Result<Answer<Backup>, ClientError> {
        let (endpoint, response) = self.send(&request).await?;
        let freshness = Freshness::of(response.headers());
        let size = response.content_length().ok_or_else(|| ClientError::Protocol {
            endpoint: endpoint.clone(),
            what: "it does not report the size of the file".to_owned(),
        })?;
        Ok(Answer { value: Backup { endpoint, size, response }, freshness })
    }
}

impl Backup {
    /// The next bytes, or `None` at the end.
    ///
    /// If the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.response.chunk().await.map_err(|error| {
            ClientError::Unanswered(vec![Refusal { endpoint: self.endpoint.clone(), reason: plain(&error) }])
        })
    }
}
