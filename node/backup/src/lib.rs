//! Backups of disks as plain restic repositories: in a directory, on S3 or on a restic REST server.
//!
//! The crate knows nothing of the cluster, libvirt or pools: a backup is a list of named files. Stock `restic` lists,
//! checks, restores and prunes what it writes, and the two respect each other's locks.
//!
//! All calls block. Make them on a thread of their own or through `spawn_blocking`, never in an async task.

mod access;
mod any;
mod control;
mod copy;
mod error;
pub mod fake;
mod guest;
pub mod notify;
mod parallel;
mod parent;
mod prune;
mod repository;
mod restic;
mod restore;
mod storage;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub use access::{Access, check_location, directory_of, share_of};
pub use any::{AnyRepository, Repositories, Restic, WriteAt};
pub use control::Control;
pub use error::BackupError;
pub use guest::{Entry, GuestFiles, Kind, Partition, Place, Readers, Tree};
pub use parent::COMPARED_WITHIN;
pub use prune::Pruned;
pub use repository::{Repository, Stored, TAG};
pub use store::{CORRECTED, NewBackup, NewFile, ReadAt};

type Result<T, E = BackupError> = std::result::Result<T, E>;
