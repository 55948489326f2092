//! What a pool that several nodes share must do, so that only one guest writes to the disks of a VM. Ceph and NFS each have their way.
//!
//! What a VM has there is named for one node and one epoch. A failover raises the epoch, and needs no help from the old node.
//!
//! ```text
//!   failover:  take ─┐
//!   start:           └► fence ─► start paused ─► register ─► resume
//!   move:      lend ─► register on the target, or reclaim
//! ```

use super::{Which, work::Result};
use async_trait::async_trait;
use std::{
    collections::BTreeSet,
    fmt::Debug,
    path::{Path, PathBuf},
};
use tokio::time::Instant;
use waifud_model::ids::{NodeId, TaskId, VmId};

/// The note that all disks of a VM are in shared pools, and none is being copied.
pub(super) const WHOLE: &str = "whole";

/// What the names of a VM's disks say to a node that takes itself for its owner. The worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImageOwnership {
    Held,
    /// They are still named for the node that a failover has replaced.
    Takeable,
    /// They are named for the target of a move.
    Lent,
    /// Another node has taken them over.
    Lost,
}

/// What the shared pools say about a VM of another node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FenceStatus {
    /// The highest epoch that its disks have had.
    pub epoch: u32,
    /// The addresses of the clients of Ceph that have its disks open.
    pub watchers: Vec<String>,
    /// Whether an NFS server still has the locks of its guest, or could not tell.
    pub is_locked: bool,
    /// Whether its node had all its disks there.
    pub is_whole: bool,
}

/// The methods that are not `async` go by the last list of names, and ask no server.
#[async_trait]
pub(super) trait Fence: Send + Sync + Debug {
    fn has_path(&self, path: &Path) -> bool;

    /// When its servers last answered.
    fn heard(&self) -> Option<Instant>;

    /// The VMs of this node whose disks another one has taken over.
    fn lost(&self) -> Vec<VmId>;

    /// All that VMs have here, each with the node that it is named for.
    fn holders(&self) -> Vec<(String, NodeId)>;

    /// New disks of the VM get this epoch.
    fn expect(&self, vm: VmId, epoch: u32);

    /// For a VM that has left this node.
    fn forget(&self, vm: VmId);

    /// Reads the names again, because another node has changed some.
    async fn look_again(&self) -> Result<()>;

    /// By the last list. `disks` are those in the VM's record.
    async fn image_ownership(&self, vm: VmId, epoch: u32, disks: &[Which]) -> Result<ImageOwnership>;

    /// Whether [`Self::take`] has something to do. Unless the pool `is_used` for the VM's disks, only snapshots count.
    async fn has_older(&self, vm: VmId, epoch: u32, is_used: bool) -> Result<bool>;

    /// Gives this node what has a lower epoch. [`Self::fence`] must follow before a guest opens it.
    async fn take(&self, vm: VmId, epoch: u32) -> Result<()>;

    /// Shuts out every other guest that may still write. The VM's guest on this node must be off.
    async fn fence(&self, vm: VmId) -> Result<()>;

    /// Makes sure that a later failover will stop the guest that has these disks open. Only afterwards may it run.
    async fn register(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()>;

    /// Names all of a VM for the target of its move. A guest that has it open goes on.
    async fn lend(&self, vm: VmId, to: NodeId, id: TaskId) -> Result<()>;

    /// Takes that back after the move was undone.
    async fn reclaim(&self, vm: VmId, id: TaskId) -> Result<()>;

    /// Uses no cache. Unless the failover `is_decided`, it does nothing that the old guest could notice.
    async fn inspect(&self, vm: VmId, is_decided: bool) -> Result<FenceStatus>;

    /// Writes or removes what another node needs besides the disks. A replaced node cannot change what the next one reads.
    async fn set_note(&self, vm: VmId, name: &str, content: Option<&[u8]>) -> Result<()>;

    /// The notes of one of this node's VMs, except [`WHOLE`].
    async fn notes(&self, vm: VmId) -> Result<Vec<(String, Vec<u8>)>>;

    /// Whether a guest whose writes fail must have lost its locks, because the server takes those of others.
    async fn has_dropped_locks(&self, _vm: VmId) -> bool {
        false
    }
}
