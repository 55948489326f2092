//! What can go wrong with images, for whoever stands outside of this room.

use super::{download::DownloadError, fetch::FetchError, qemu_img::ToolError, refusal::Refusal};
use std::{io, path::PathBuf};
use waifud_model::{checksum::Checksum, digest::Blake3, size::ByteSize};

/// Why an image could not be taken in, found or handed on.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("{} is used by node {node}; a recovery drill needs an empty directory of its own there", dir.display())]
    OfRealNode { dir: PathBuf, node: waifud_model::name::NodeName },
    /// The bytes are not an image that may be used.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The bytes are others than were promised.
    #[error("the file's {} is {found}, not {expected}", found.algorithm())]
    Checksum { expected: Box<Checksum>, found: Box<Checksum> },
    #[error("the file has more than {max}, the most that is taken ([images] max_size)")]
    TooLarge { max: ByteSize },
    /// The disk is full, or would be.
    #[error("there is no room for the image in {dir}: {needed} are needed, {free} are free", dir = dir.display())]
    NoSpace {
        dir: PathBuf,
        /// How much it needs; what had come when the disk was full, if nobody told.
        needed: ByteSize,
        free: ByteSize,
    },
    /// Whoever sent the bytes stopped before the end.
    #[error("the upload broke off")]
    Upload { source: io::Error },
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// What the disk gave back is not what was written to it.
    #[error("{path} does not read back as what was written ({expected}); the disk may be failing", path = path.display())]
    Misread { path: PathBuf, expected: Blake3 },
    /// The image is here, with bytes that are not its own.
    #[error("{path} is damaged and could not be repaired from another node", path = path.display())]
    Damaged {
        path: PathBuf,
        /// Why there is no good copy.
        source: Box<Self>,
    },
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error("cannot {doing} {path}", path = path.display())]
    Io {
        /// What was tried: "create", "rename", "read".
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl ImageError {
    /// For `map_err`: what was tried, on what.
    pub(super) fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { doing, path, source }
    }
}
