//! A node's notes of the moves that it takes part in. One is written before a move changes anything here, and removed when
//! the VM has arrived or nothing is left of it. In between, reconcile only waits for the outcome, except on the
//! source of a move that still runs.

use crate::jobs::{Result, on_file};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::Ipv4Addr,
    path::PathBuf,
    sync::Mutex,
};
use waifud_common::{files, mutex::lock, side_file::write_json};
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
}

#[derive(Debug)]
pub struct MoveNotes {
    dir: PathBuf,
    all: Mutex<BTreeMap<VmId, MoveNote>>,
    /// The moves whose guests stay here, although the cluster could not record that yet.
    given_up: Mutex<BTreeMap<VmId, TaskId>>,
}

impl MoveNotes {
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for entry in files::if_exists(fs::read_dir(&dir))?.into_iter().flatten() {
            let path = entry?.path();
            if let Some(vm) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")?.parse().ok()) {
                all.extend(side_files::MOVE.read_json(&path)?.map(|note| (vm, note)));
            }
        }
        Ok(Self { dir, all: Mutex::new(all), given_up: Mutex::default() })
    }

    pub fn of(&self, vm: VmId) -> Option<MoveNote> {
        lock(&self.all).get(&vm).cloned()
    }

    pub(crate) fn vms(&self) -> Vec<VmId> {
        lock(&self.all).keys().copied().collect()
    }

    pub(crate) fn give_up(&self, vm: VmId, id: TaskId) {
        lock(&self.given_up).insert(vm, id);
    }

    pub(crate) fn is_given_up(&self, vm: VmId, id: TaskId) -> bool {
        lock(&self.given_up).get(&vm) == Some(&id)
    }

    pub(crate) async fn set(&self, vm: VmId, note: MoveNote) -> Result<()> {
        let stored = note.clone();
        on_file(self.dir.clone(), move |dir| write_json(dir, &format!("{vm}.json"), &stored)).await?;
        lock(&self.all).insert(vm, note);
        Ok(())
    }

    pub(crate) async fn remove(&self, vm: VmId) -> Result<()> {
        let dir = self.dir.clone();
        on_file(self.path(vm), move |path| files::remove(path).and_then(|_| files::sync(&dir))).await?;
        lock(&self.all).remove(&vm);
        lock(&self.given_up).remove(&vm);
        Ok(())
    }

    fn path(&self, vm: VmId) -> PathBuf {
        self.dir.join(format!("{vm}.json"))
    }
}
