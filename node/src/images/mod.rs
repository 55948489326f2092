//! Connects the image store with the web crate, the peers and gossip: imports, copies between nodes, and announcements.
//!
//! In: import requests from the web crate, streams of peers, observations. Out: files in the [`Store`], and announcements of the images on
//! this node. An image must not be announced before it is complete and verified.

mod base_images;
mod downloads;
mod findings;
mod garbage;
mod second_copies;

pub(crate) use base_images::BaseImageMonitor;
pub(crate) use garbage::Collector;
pub(crate) use second_copies::ImageCopier;

use crate::host::random;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, sync::Arc};
use tokio::sync::watch;
use waifud_api::vm::Fetching;
use waifud_common::causes::chain;
use waifud_consensus::Handle;
use waifud_control::ports::{Copying, ImageCopies, Images, ImportError, Imported, Upload};
use waifud_gossip::{
    membership::Gossip,
    peers::{PeerStream, Peers, Protocol, Service},
};
use waifud_model::{
    checksum::Checksum,
    digest::Blake3,
    ids::NodeId,
    observed::image_key,
    size::ByteSize,
    template::{Progress, TemplateVersion},
};
use waifud_storage::images::{
    DownloadError, Expected, ImageError, ImagePeers, ImageStore, ImportedImage, PeerReader, PeerWriter, Store,
};

/// Finds images on other nodes by gossip.
#[derive(Debug)]
pub(crate) struct GossipImagePeers {
    peers: Peers,
    gossip: Gossip,
}

impl GossipImagePeers {
    pub(crate) fn new(peers: Peers, gossip: Gossip) -> Self {
        Self { peers, gossip }
    }
}

#[async_trait]
impl ImagePeers for GossipImagePeers {
    /// All live nodes that announce the image, in an order that differs from call to call, so that not every node asks the same one
    /// first.
    async fn holders(&self, version: Blake3) -> Vec<NodeId> {
        let key = image_key(version);
        let (members, observations) = (self.gossip.members(), self.gossip.observations());
        let (members, observations) = (members.borrow().clone(), observations.borrow().clone());
        let me = self.peers.me();
        let alive = |node: &NodeId| *node != me && members.get(node).is_some_and(|m| m.alive);
        let has = |node: &NodeId| observations.get(node).is_some_and(|o| o.get(&key).is_some());
        let mut holders: Vec<NodeId> = members.keys().copied().filter(|n| alive(n) && has(n)).collect();
        if !holders.is_empty() {
            let first = u64::from_be_bytes(random::bytes()) % holders.len() as u64;
            holders.rotate_left(first as usize);
        }
        holders
    }

    async fn open(&self, node: NodeId) -> io::Result<(PeerReader, PeerWriter)> {
        let PeerStream { send, recv } = self.peers.open(node, Protocol::Image).await.map_err(io::Error::other)?;
        Ok((Box::new(recv), Box::new(send)))
    }
}

/// Serves parts of images to peers.
#[derive(Debug)]
pub(crate) struct ImageBlocks(pub Arc<Store>);

#[async_trait]
impl Service for ImageBlocks {
    async fn serve(&self, from: NodeId, PeerStream { send, recv }: PeerStream) {
        if let Err(error) = self.0.serve_blocks(from, recv, send).await {
            tracing::debug!(%from, %error, "a peer stopped fetching an image");
        }
    }
}

#[derive(Debug)]
pub(crate) struct WebImages {
    store: Arc<Store>,
    gossip: Gossip,
    consensus: Handle,
    /// Requested copies that are not done: None while running, or else the error that ended them.
    copies: Arc<Mutex<BTreeMap<Blake3, Option<String>>>>,
}

impl WebImages {
    pub(crate) fn new(store: Arc<Store>, gossip: Gossip, consensus: Handle) -> Self {
        Self { store, gossip, consensus, copies: Arc::default() }
    }

    /// Announces an imported image, and converts the result for the web crate.
    fn announced(&self, result: Result<ImportedImage, ImageError>) -> Result<Imported, ImportError> {
        let ImportedImage { version, image, sha256, sha512, size, virtual_size, format } = result.map_err(explain)?;
        announce(&self.gossip, image);
        Ok(Imported { version, image, sha256, sha512, size, virtual_size, format })
    }
}

#[async_trait]
impl Images for WebImages {
    async fn import(&self, source: Upload, checksum: Option<Checksum>) -> Result<Imported, ImportError> {
        self.announced(self.store.import(source, Expected { checksum, size: None }, &watch::Sender::default()).await)
    }

    /// Deletes nothing, because another request may have imported the same bytes a moment ago and still wait for its commit, or this
    /// replica may be behind. The [`Collector`] deletes the image once that is certain.
    async fn release(&self, version: Blake3) {
        tracing::debug!(%version, "an imported image is not needed; it will be removed with other unused images");
    }

    async fn recorded(&self, version: Blake3) -> bool {
        self.store.recorded(version).await
    }

    async fn wait_for_copy(&self, wanted: &TemplateVersion) -> ImageCopies {
        second_copies::wait_for_copy(&self.gossip, &self.consensus, wanted, self.store.present(wanted.image()).await)
            .await
    }

    async fn copy_here(&self, wanted: &TemplateVersion) -> Copying {
        let version = wanted.image();
        if self.store.present(version).await {
            self.copies.lock().remove(&version);
            return Copying::Done;
        }
        let mut copies = self.copies.lock();
        match copies.get(&version).cloned() {
            Some(None) => {}
            Some(Some(error)) => {
                copies.remove(&version);
                return Copying::Failed(error);
            }
            None => {
                copies.insert(version, None);
                let (store, gossip, copies) = (self.store.clone(), self.gossip.clone(), self.copies.clone());
                let wanted = wanted.clone();
                tokio::spawn(async move {
                    match store.ensure(&wanted).await {
                        Ok(_) => {
                            announce(&gossip, version);
                            copies.lock().remove(&version);
                        }
                        Err(error) => drop(copies.lock().insert(version, Some(chain(&error)))),
                    }
                });
            }
        }
        let done = self.store.fetching().borrow().get(&version).map(|progress| progress.done);
        Copying::Running(done.unwrap_or(ByteSize::ZERO))
    }

    async fn needs_bios(&self, version: Blake3) -> bool {
        self.store.needs_bios(version).await
    }

    fn fetching(&self, version: Blake3) -> Option<Fetching> {
        let Progress { done, total } = self.store.fetching().borrow().get(&version).copied()?;
        Some(Fetching { done, total: total? })
    }
}

pub(crate) fn announce(gossip: &Gossip, version: Blake3) {
    if let Err(error) = gossip.publish(image_key(version), "") {
        tracing::warn!(%version, %error, "could not announce an image to other nodes");
    }
}

/// An image store that also announces images fetched for VMs, so that they spread.
#[derive(Debug)]
pub(crate) struct AnnouncedStore {
    store: Arc<Store>,
    gossip: Gossip,
}

impl AnnouncedStore {
    /// Wraps `store`, and announces the images that it already contains.
    pub(crate) async fn new(store: Arc<Store>, gossip: Gossip) -> Result<Self, ImageError> {
        for version in store.list().await? {
            announce(&gossip, version);
        }
        Ok(Self { store, gossip })
    }
}

#[async_trait]
impl ImageStore for AnnouncedStore {
    async fn ensure(&self, version: &TemplateVersion) -> Result<std::path::PathBuf, ImageError> {
        let path = self.store.ensure(version).await?;
        announce(&self.gossip, version.image());
        Ok(path)
    }

    async fn present(&self, version: Blake3) -> bool {
        self.store.present(version).await
    }
}

/// Converts an error for the web crate. Errors that the sender can fix keep their text; this node's own stay a source.
fn explain(error: ImageError) -> ImportError {
    match error {
        ImageError::Refused(refusal) => ImportError::NotAnImage(refusal.to_string()),
        ImageError::Checksum { expected, found } => ImportError::Checksum { expected, actual: found },
        ImageError::TooLarge { max } => ImportError::TooLarge(max),
        ImageError::NoSpace { needed, free, .. } => ImportError::NoSpace { needed, free },
        ImageError::Upload { source } => ImportError::BrokenOff(source),
        ImageError::Download(error @ (DownloadError::Url { .. } | DownloadError::Private { .. })) => {
            ImportError::Url(error.to_string())
        }
        ImageError::Download(error) => ImportError::Download(chain(&error)),
        other => ImportError::Store(other.into()),
    }
}
