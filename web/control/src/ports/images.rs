//! The port to this node's image store.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::{collections::BTreeSet, fmt, io};
use waifud_api::vm::Fetching;
use waifud_model::{
    checksum::Checksum,
    digest::{Blake3, Sha256, Sha512},
    ids::NodeId,
    size::ByteSize,
    template::{ImageFormat, TemplateVersion},
};

#[async_trait]
pub trait Images: Send + Sync + fmt::Debug {
    /// Reads `source` to its end, verifies it, converts it if necessary, and stores it.
    ///
    /// Nothing remains if this fails or if the future is dropped.
    ///
    /// If the data could not be read, has the wrong checksum, or is not a bootable image.
    async fn import(&self, source: Upload, expected: Option<Checksum>) -> Result<Imported, ImportError>;

    /// Call this if the cluster refused the version that was just imported. Its image may be deleted, unless another
    /// template uses it or another import of it is running.
    async fn release(&self, version: Blake3);

    /// Call this once the state contains the version that was just imported. From then on the image may be deleted as
    /// soon as the version is. Returns true if this node did not have an undamaged image before the import.
    async fn recorded(&self, _version: Blake3) -> bool {
        false
    }

    /// Waits until a second node has the image of `version`, which was just added. Ends early if that is impossible.
    async fn wait_for_copy(&self, _version: &TemplateVersion) -> ImageCopies {
        ImageCopies::default()
    }

    /// Copies `version` from other nodes to this one in the background, and returns the progress.
    async fn copy_here(&self, _version: &TemplateVersion) -> Copying {
        Copying::Failed("this node stores no images".to_owned())
    }

    /// Whether this node has the image, and it is a CD that UEFI does not start.
    async fn needs_bios(&self, _version: Blake3) -> bool {
        false
    }

    /// The progress of `version` while it is copied from other nodes to this one.
    fn fetching(&self, version: Blake3) -> Option<Fetching>;
}

/// The progress of copying an image from other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Copying {
    Done,
    /// This many bytes have been copied.
    Running(ByteSize),
    /// Copying failed with this error. The next call tries again.
    Failed(String),
}

/// The bytes of an image in a request body.
pub type Upload = BoxStream<'static, io::Result<Bytes>>;

/// An image that is in the store now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// BLAKE3 of the published file.
    pub version: Blake3,
    /// BLAKE3 of the stored bytes, by which the store knows them.
    pub image: Blake3,
    /// SHA-256 of the published file.
    pub sha256: Sha256,
    /// SHA-512 of the published file.
    pub sha512: Sha512,
    pub size: ByteSize,
    /// Size of the disk a guest sees.
    pub virtual_size: ByteSize,
    pub format: ImageFormat,
}

/// Why an image could not be imported. Each message is a sentence for the person who sent it.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("the bytes have {} {actual}, not {expected}", actual.algorithm())]
    Checksum { expected: Box<Checksum>, actual: Box<Checksum> },
    /// The data is not an image, or the image is unsafe: truncated, with a backing file, or a decompression bomb.
    #[error("not a usable image: {0}")]
    NotAnImage(String),
    #[error("the image is larger than {0}")]
    TooLarge(ByteSize),
    #[error("no space is left in the image store; {needed} would be needed, {free} are free")]
    NoSpace {
        /// The space that is needed, as far as known.
        needed: ByteSize,
        free: ByteSize,
    },
    /// Downloads from this URL are not allowed.
    #[error("{0}")]
    Url(String),
    /// The download failed: the server's answer, a timeout, a broken connection.
    #[error("the download failed: {0}")]
    Download(String),
    #[error("the download was cancelled")]
    Cancelled,
    #[error("the upload broke off")]
    BrokenOff(#[source] io::Error),
    #[error("the image store failed")]
    Store(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The copies of an image that was just added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageCopies {
    pub nodes: BTreeSet<NodeId>,
    /// Why only one node has it, if a second one should.
    pub missing: Option<String>,
}
