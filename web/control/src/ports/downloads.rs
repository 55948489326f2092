//! The port to web servers with images, and to the downloads of other nodes.

use super::{ImportError, Imported};
use async_trait::async_trait;
use std::fmt;
use tokio::sync::watch;
use waifud_model::{
    ids::{NodeId, TaskId},
    template::{Progress, RemoteFile, RemoteHead, Validator},
};

#[async_trait]
pub trait Downloads: Send + Sync + fmt::Debug {
    /// Downloads an image into the store. It continues from the bytes that this node has of the file.
    async fn image(&self, file: &RemoteFile, progress: &watch::Sender<Progress>) -> Result<Imported, ImportError>;

    /// Reads the beginning of an image. `None` if it still has the `known` validator.
    async fn probe(&self, file: &RemoteFile, known: Option<&Validator>) -> Result<Option<RemoteHead>, ImportError>;

    /// Downloads a small text, such as a file of checksums. `None` if it still has the `known` validator.
    async fn text(&self, url: &str, known: Option<&Validator>) -> Result<Option<(RemoteHead, String)>, ImportError>;

    /// Copies the bytes that `node` has downloaded of a file so far. A failure only makes it slower to continue that download.
    async fn mirror(&self, _node: NodeId, _file: &RemoteFile) {}

    /// Deletes the bytes that this node has of an incomplete download.
    async fn discard(&self, _file: &RemoteFile) {}

    /// Publishes the progress of a task of this node to all nodes, or withdraws it.
    fn report(&self, task: TaskId, progress: Option<Progress>);

    /// The progress that `node` last published for a task.
    fn reported(&self, node: NodeId, task: TaskId) -> Option<Progress>;
}
