//! A node's notes of the moves that it takes part in. One is written before a move changes anything here, and removed when
//! the VM has arrived or nothing is left of it. In between, reconcile only waits for the outcome, except on the
//! source of a move that still runs.

use crate::jobs::{Result, note_dir::NoteDir};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::Ipv4Addr,
    path::PathBuf,
};
use waifud_model::{
    ids::{TaskId, VmId},
    name::{PoolName, VmName},
    side_files,
    size::ByteSize,
    storage::DiskSet,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MoveNote {
    pub(crate) id: TaskId,
    pub is_incoming: bool,
    #[serde(default)]
    pub(crate) is_live: bool,
    pub(crate) name: VmName,
    pub(crate) ip: Ipv4Addr,
    pub(crate) disks: DiskSet,
    /// The target's pools.
    pub(crate) pools: BTreeSet<PoolName>,
    /// About how much each of them gets.
    #[serde(default)]
    pub(crate) needed: BTreeMap<PoolName, ByteSize>,
    /// The pools that the two nodes share. The source lends the target what the VM has there.
    #[serde(default)]
    pub(crate) shared: BTreeSet<PoolName>,
    pub(crate) leaves_snapshots: bool,
    /// The guest was sent, and the cluster did not record that at once.
    pub(crate) has_left: bool,
    /// The target has this replica. Whichever node the VM is not on afterwards keeps the snapshots, and has it then.
    #[serde(default)]
    pub(crate) replica: Option<TaskId>,
    /// The target [builds on its old copy](super::returns), if it has one.
    #[serde(default)]
    pub(crate) is_return: bool,
    /// The id of that copy. Only the target's note has it.
    #[serde(default)]
    pub(crate) base: Option<TaskId>,
}

impl MoveNote {
    /// Whether the disks go as their difference from the snapshots that the target has.
    pub(super) const fn goes_by_point(&self) -> bool {
        self.replica.is_some() || self.is_return
    }
}

#[derive(Debug)]
pub struct MoveNotes {
    notes: NoteDir<MoveNote>,
    /// The moves whose guests stay here, although the cluster could not record that yet.
    given_up: Mutex<BTreeMap<VmId, TaskId>>,
}

impl MoveNotes {
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        Ok(Self { notes: NoteDir::open(dir, &side_files::MOVE)?, given_up: Mutex::default() })
    }

    pub fn of(&self, vm: VmId) -> Option<MoveNote> {
        self.notes.of(vm)
    }

    pub(crate) fn vms(&self) -> Vec<VmId> {
        self.notes.all().into_keys().collect()
    }

    pub(crate) fn give_up(&self, vm: VmId, id: TaskId) {
        self.given_up.lock().insert(vm, id);
    }

    pub(crate) fn is_given_up(&self, vm: VmId, id: TaskId) -> bool {
        self.given_up.lock().get(&vm) == Some(&id)
    }

    pub(crate) async fn set(&self, vm: VmId, note: MoveNote) -> Result<()> {
        self.notes.set(vm, note).await
    }

    pub(crate) async fn remove(&self, vm: VmId) -> Result<()> {
        self.notes.remove(vm).await?;
        self.given_up.lock().remove(&vm);
        Ok(())
    }
}
