//! This node's part in backups: it backs up its own VMs, restores and verifies any backup, and prunes targets.
//!
//! The crate `waifud-backup` reads and writes repositories, the jobs lend snapshots, and the replicated state has the
//! settings and the list of backups. Making a backup needs no quorum. Nothing is deleted before the cluster has recorded
//! that.
//!
//! ```text
//!   API ────────────┬─► create ──► jobs (snapshot) ─┐
//!                   ├─► copy ───────────────────────┤
//!                   ├─► restore ─► pools, trial ────┼─► targets ─► repository
//!   timer ─► upkeep ┴─► prune ──────────────────────┘
//! ```
//!
//! A target's repository is the truth about its backups. The state has a list of them, made from the tags of their restic
//! snapshots (`backups/catalog.rs`), so that nothing waits for a target that is away. A daily comparison repairs the list.
//! `model::backup::policy` decides what is due and what expires. Backups are ordered by a number that never goes back, not by
//! their time.
//!
//! Whoever applies a retention rule first has it recorded (`model::storage::Retention`). So a rule that has become smaller is
//! noticed whatever the reason was, and the earlier one stays in force for seven days. The same holds for snapshots.
//!
//! `rustic_core` provides keys, trees and pruning. Packs and the index are written by our own code, because the crate's
//! archiver hashes holes and saves a snapshot without a file that it could not read. Disks are read and written through a
//! confined `qemu-nbd` (`volumes/nbd.rs`). While a backup reads, the VM's queue is free, but its merges and moves wait
//! (`jobs/reading.rs`).
//!
//! After a backup, its snapshot becomes the *checkpoint* of that target, and names the backup (`jobs/checkpoints.rs`). The pool
//! finds the changes between two snapshots (`Pool::changes`), and the other chunks are taken from that backup if the index
//! still has them (`parent.rs`). Each doubt leads to reading everything, so a checkpoint may be deleted at any time. With
//! reflinks, it is a copy like any snapshot: a file in the chain would limit the VM to 14 snapshots.
//!
//! A restored VM has a new id. One command creates it, and stops and renames the one that it replaces (`rules/backups.rs`). The
//! new VM inherits the guest's *identity*: the id from which instance-ids are made, and the MAC. So a VM's MAC need not belong
//! to its address, and an address is free only if its MAC is free too. Backups belong to that identity.

mod catalog;
mod control;
mod copy;
mod create;
mod files;
mod keep;
mod notify;
mod pace;
mod prune;
mod restore;
mod state_file;
mod targets;
mod trial;
mod upkeep;

pub use restore::unfinished;
pub use state_file::{StateFile, StateFileError, fetch_state};
pub use targets::open_or_create;

use crate::{
    jobs::{JobError, Jobs},
    reconcile::{DomainDefaults, ProposeFailure},
};
use parking_lot::Mutex;
use std::{io, path::PathBuf, sync::Arc};
use tokio::sync::watch;
use waifud_backup::{AnyRepository, BackupError, Readers, Repositories};
use waifud_common::causes::chain;
use waifud_consensus::{Handle, ReadError, recover::epoch};
use waifud_control::ports::{BackupsError, Observer};
use waifud_hypervisor::HypervisorError;
use waifud_model::{
    backup::{Backup, BackupCommand, Target},
    command::Command,
    ids::{ClusterId, NodeId, VmId},
    level,
    name::{NodeName, TargetName},
};
use waifud_storage::volumes::VolumeError;
use waifud_tasks::Cancelled;

type Repository = Arc<dyn AnyRepository>;
type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Repository(#[from] BackupError),
    #[error(transparent)]
    Job(#[from] JobError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Hypervisor(#[from] HypervisorError),
    #[error(transparent)]
    State(#[from] ReadError),
    #[error(transparent)]
    StateCopy(#[from] waifud_consensus::backup::BackupError),
    #[error(transparent)]
    Propose(#[from] ProposeFailure),
    #[error("could not use {}", .0.display())]
    File(PathBuf, #[source] io::Error),
    #[error("the target {0} was removed")]
    NoTarget(TargetName),
    #[error("the description of the VM in the backup could not be parsed; a newer waifud may have made it")]
    Manifest(#[source] Option<serde_json::Error>),
    #[error("the target {0} is read-only")]
    ReadOnly(TargetName),
    #[error("this cluster is a recovery drill, so it changes nothing in its targets")]
    Drill,
    #[error("another node prunes the target now")]
    Claimed,
    #[error("could not give the guest its UEFI variables and TPM: {0}")]
    Firmware(String),
    #[error("{why}; the last line on its serial console is {last_line:?}")]
    NoAnswer { why: String, last_line: String },
    #[error("restoring its disks has taken more than {0} minutes")]
    SlowRestore(u64),
    #[error("could not encrypt the cluster's state for the other target")]
    Reseal(#[from] waifud_consensus::backup::UnsealError),
}

impl From<Cancelled> for Error {
    fn from(_: Cancelled) -> Self {
        JobError::Cancelled.into()
    }
}

impl Error {
    pub const fn is_cancelled(&self) -> bool {
        matches!(self, Self::Repository(BackupError::Cancelled) | Self::Job(JobError::Cancelled | JobError::Deleted))
    }
}

#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    pub name: NodeName,
    pub cluster: ClusterId,
    pub consensus: Handle,
    pub observer: Arc<dyn Observer>,
    pub jobs: Arc<Jobs>,
    pub repositories: Arc<dyn Repositories>,
    pub domains: DomainDefaults,
    /// A directory with an empty file for each VM whose disks are being restored, or booted for a test.
    pub unfinished: PathBuf,
    /// A directory with the pictures of boot tests.
    pub screens: PathBuf,
    /// Whether this is a recovery drill: all targets are read-only, and nobody is notified.
    pub is_drill: bool,
    pub outbox: Arc<crate::notify::Outbox>,
}

#[derive(Debug)]
pub struct Backups {
    node: Node,
    targets: targets::Targets,
    readers: Readers,
    /// Complete backups that the cluster has not recorded yet. After a restart, the daily comparison finds them.
    unrecorded: Mutex<Vec<Backup>>,
    /// Held while they are proposed, because each proposal adds an event.
    recording: tokio::sync::Mutex<()>,
    /// Held during a boot test, whose memory no record reserves.
    booting: tokio::sync::Mutex<()>,
    /// What an earlier daemon left in [`Node::unfinished`].
    leftovers: Mutex<Vec<VmId>>,
    all_attempts: Mutex<upkeep::AllAttempts>,
    pub pace: pace::Pace,
    /// Changes when upkeep has more to do than the state shows.
    due: watch::Sender<()>,
}

impl Backups {
    pub fn new(node: Node) -> Self {
        let leftovers = Mutex::new(restore::unfinished(&node.unfinished));
        Self {
            node,
            targets: Default::default(),
            readers: Readers::default(),
            unrecorded: Mutex::default(),
            recording: Default::default(),
            booting: Default::default(),
            leftovers,
            all_attempts: Mutex::default(),
            pace: pace::Pace::default(),
            due: watch::Sender::default(),
        }
    }

    async fn target(&self, name: &TargetName) -> Result<Target> {
        let key = name.clone();
        self.node
            .consensus
            .read(move |view| view.backup_target(&key))
            .await?
            .ok_or_else(|| Error::NoTarget(name.clone()))
    }

    fn may_write(&self, target: &Target) -> Result<()> {
        match target.read_only {
            true => Err(Error::ReadOnly(target.name.clone())),
            false if self.node.is_drill => Err(Error::Drill),
            false => Ok(()),
        }
    }

    /// Whether the cluster can record copies and boot tests.
    fn is_fifth(&self) -> bool {
        self.node.consensus.check_level(level::FIFTH).is_ok()
    }

    fn history(&self) -> u64 {
        epoch(self.node.consensus.status().borrow().term)
    }

    /// The backups of a guest, or of the cluster's state.
    async fn known(&self, guest: Option<VmId>) -> Result<Vec<Backup>> {
        let mut all: Vec<_> = self.unrecorded.lock().iter().filter(|backup| backup.guest() == guest).cloned().collect();
        let recorded = self.node.consensus.read(move |view| view.backups_of(guest)).await?;
        all.retain(|backup| recorded.iter().all(|other| other.id != backup.id));
        all.extend(recorded);
        Ok(all)
    }

    async fn propose(&self, command: BackupCommand) -> Result<()> {
        let key = format!("backup/{}", rand::random::<u64>());
        Ok(self.node.jobs.proposer.propose(&key, Command::Backup(command)).await?)
    }

    fn is_alive(&self, node: NodeId) -> bool {
        node == self.node.id || self.node.observer.observed().borrow().alive(node).is_some()
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::result::Result<T, BackupError> + Send + 'static,
) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(|error| BackupError::Other(error.to_string()))??)
}

impl From<Error> for BackupsError {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Repository(BackupError::Location(_) | BackupError::Unsupported(_))
            | Error::ReadOnly(_)
            | Error::Drill => Self::Invalid,
            Error::Repository(BackupError::WrongPassword) => Self::WrongPassword,
            Error::Repository(BackupError::NoFile(_)) | Error::NoTarget(_) => Self::Missing,
            Error::Repository(BackupError::Locked(_) | BackupError::Cancelled)
            | Error::Job(JobError::Cancelled | JobError::Deleted | JobError::NotReady)
            | Error::Propose(ProposeFailure::NotNow(_))
            | Error::Claimed => Self::NotNow,
            _ => Self::Failed,
        };
        kind(chain(&error))
    }
}
