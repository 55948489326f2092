//! The bytes of template versions, immutable and named by their BLAKE3. In: uploads, downloads and the blocks of peers;
//! out: a read-only file that volumes are made from, and blocks for peers.
//!
//! Nothing unverified ever gets a name here: a file is called by its digest only after every byte of it was checked
//! against that digest, and looked at by `inspect`. What stands under such a name is never written to again.
//!
//! ```text
//!   upload ───┐
//!   download ─┴─> import (hash, convert) ─┐
//!                                         ├─> store: <blake3>.qcow2|raw|iso + outboard ──> Volumes
//!   peers ──────> fetch (verify) ─────────┘            └──> serve_blocks ──> peers
//! ```

mod address;
mod boot_catalog;
mod confine;
mod convert;
mod dependents;
mod detect;
mod download;
mod error;
pub mod fake;
mod fetch;
pub(crate) mod guest_disk;
mod import;
mod inspect;
mod integrity;
mod layout;
pub(crate) mod pace;
mod partial;
mod peers;
pub(crate) mod qcow2;
pub mod qemu_img;
mod refusal;
mod relay;
mod rescue;
pub mod second_copy;
mod serve;
mod store;
mod tree;
mod unpack;
mod users;
mod wire;

pub use address::AddressPolicy;
pub use confine::{Unconfined, check_confinement};
pub use dependents::Dependents;
pub use download::{DownloadError, DownloadSettings, Downloader, Proxy};
pub use error::ImageError;
pub use fetch::{FetchError, Patience, PeerFault, PeerFaults};
pub use guest_disk::FileFormat;
pub use import::{Expected, ImportedImage, Limits};
pub use peers::{ImagePeers, NoPeers, PeerReader, PeerWriter};
pub use refusal::Refusal;
pub use store::{Store, StoreSettings};
pub use users::OtherUser;

pub(crate) use address::own_addresses;
pub(crate) use refusal::LookError;

use async_trait::async_trait;
use std::{fmt::Debug, path::PathBuf};
use waifud_model::{digest::Blake3, template::TemplateVersion};

/// Keeps the images this node has, and gets those it has not.
#[async_trait]
pub trait ImageStore: Send + Sync + Debug {
    /// The file of a version: at once if it is here, otherwise after it was fetched from peers. Every byte was verified. One
    /// that was damaged since is repaired first. After a failure, the next call continues with the parts that were fetched.
    async fn ensure(&self, version: &TemplateVersion) -> Result<PathBuf, ImageError>;

    /// Is the version here, whole and verified? One that changed since it was verified is not, until [`Self::ensure`] has read it.
    async fn present(&self, version: Blake3) -> bool;
}
