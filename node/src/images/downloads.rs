//! Gives the web crate the store's downloads, and carries their progress through gossip.

use super::{WebImages, explain};
use async_trait::async_trait;
use tokio::sync::watch;
use waifud_control::ports::{Downloads, ImportError, Imported};
use waifud_model::{
    ids::{NodeId, TaskId},
    template::{Progress, RemoteFile, RemoteHead, Validator},
};

/// The gossip key for the progress of a task, which is JSON.
fn key(task: TaskId) -> String {
    format!("task/{task}")
}

#[async_trait]
impl Downloads for WebImages {
    async fn image(&self, file: &RemoteFile, progress: &watch::Sender<Progress>) -> Result<Imported, ImportError> {
        self.announced(self.store.download(file, progress).await)
    }

    async fn probe(&self, file: &RemoteFile, known: Option<&Validator>) -> Result<Option<RemoteHead>, ImportError> {
        self.store.probe(file, known).await.map_err(explain)
    }

    async fn text(&self, url: &str, known: Option<&Validator>) -> Result<Option<(RemoteHead, String)>, ImportError> {
        self.store.downloader.text(url, known).await.map_err(explain)
    }

    async fn mirror(&self, node: NodeId, file: &RemoteFile) {
        if let Err(error) = self.store.mirror(node, file).await {
            tracing::debug!(%node, %error, "could not copy the beginning of a download");
        }
    }

    async fn discard(&self, file: &RemoteFile) {
        if let Err(error) = self.store.discard(file).await {
            tracing::warn!(%error, "could not delete the beginning of a download");
        }
    }

    fn report(&self, task: TaskId, progress: Option<Progress>) {
        let Some(progress) = progress else { return self.gossip.withdraw(&key(task)) };
        if let Err(error) = self.gossip.publish(key(task), serde_json::json!(progress).to_string()) {
            tracing::warn!(%task, %error, "could not publish the progress of a download");
        }
    }

    fn reported(&self, node: NodeId, task: TaskId) -> Option<Progress> {
        serde_json::from_str(self.gossip.observations().borrow().get(&node)?.get(&key(task))?).ok()
    }
}
