//! Notices when the cluster has forgotten a record that this node acted on, because an older state was put back.
//!
//! Before the node acts on a record, it notes it in a file, with the time and place of the VM's last event. A state that lacks
//! this event is of another history. The VM then keeps the disks of the note, and follows its record in everything else,
//! until a user adopts them. This module never changes a disk.

mod judge;
mod report;
mod rules;

pub use report::NotesProbe;

use judge::Comparison;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs, io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use waifud_common::files;
use waifud_consensus::{
    Handle,
    state::{EventQuery, ReadError, View},
};
use waifud_model::{
    ids::{ClusterId, NodeId, VmId},
    side_files,
    storage::{Ahead, Lead},
    time::Timestamp,
    vm::{Phase, Vm},
};

/// The last record of a VM that this node acted on.
#[derive(Debug, Serialize, Deserialize)]
pub struct Note {
    cluster: ClusterId,
    vm: Vm,
    /// The index and the time of the VM's last event then; none if all its events had been dropped.
    event: Option<(u64, Timestamp)>,
    /// The VM has moved to another node since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
    /// Whether the state has that event. A state does not go back while the daemon runs.
    #[serde(skip)]
    is_confirmed: AtomicBool,
}

#[derive(Debug)]
pub struct Notes {
    me: NodeId,
    cluster: ClusterId,
    consensus: Handle,
    dir: PathBuf,
    all: Mutex<BTreeMap<VmId, Arc<Note>>>,
    is_current: AtomicBool,
    /// A VM is being deleted, so its note may soon be needless.
    deleting: tokio::sync::watch::Sender<()>,
}

impl Notes {
    /// Reads the notes in `dir`. A damaged one is logged and left out, so that it keeps no guest off.
    pub fn open(dir: PathBuf, me: NodeId, cluster: ClusterId, consensus: Handle) -> io::Result<Self> {
        // The documents in a record are secrets.
        files::private_dir(&dir)?;
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|end| end == "json") {
                match side_files::RECORD.read_json::<Note>(&path) {
                    Ok(note) => all.extend(note.map(|note| (note.vm.id, Arc::new(note)))),
                    Err(error) => tracing::error!(path = %path.display(), %error, "could not read the note of a VM"),
                }
            }
        }
        Ok(Self {
            me,
            cluster,
            consensus,
            dir,
            all: Mutex::new(all),
            is_current: AtomicBool::new(false),
            deleting: Default::default(),
        })
    }

    /// Whether a leader has confirmed this node's state since the start. Until then, it may only be catching up.
    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::SeqCst)
    }

    pub fn set_current(&self) {
        self.is_current.store(true, Ordering::SeqCst);
    }

    /// The VM that this node has to run for a record. None if the record asks for a deletion that was undone since, or
    /// if the VM is on another node, whatever the record says.
    pub fn as_here(&self, view: &View<'_>, record: Vm) -> Result<Option<Vm>, ReadError> {
        let is_elsewhere = |ahead: Ahead| ahead.vm.node != self.me && record.phase == Phase::Live;
        if record.node != self.me || view.ahead(record.id)?.is_some_and(is_elsewhere) {
            return Ok(None);
        }
        let Some(note) = self.of(record.id) else { return Ok(Some(record)) };
        Ok(match self.judge(view, &note, Some(&record))? {
            Comparison::Known | Comparison::Settled | Comparison::Ahead(Lead::OtherCluster) => Some(record),
            Comparison::Ahead(Lead::Counters) => Some(record.with_counters_of(&note.vm)),
            Comparison::Ahead(Lead::Disks) => Some(view.as_on_node(record.with_counters_of(&note.vm), &note.vm)?),
            Comparison::Undeleted | Comparison::Left => None,
        })
    }

    /// The VM that this node has although the state has no record of it, even if the state remembers a deletion.
    pub fn unrecorded(&self, view: &View<'_>, vm: VmId) -> Result<Option<Vm>, ReadError> {
        let Some(note) = self.of(vm) else { return Ok(None) };
        Ok(self.judge(view, &note, None)?.lead().map(|_| note.vm.clone()))
    }

    /// The record by which this node has deleted a VM.
    pub fn deleted(&self, vm: VmId) -> Option<Vm> {
        self.of(vm).map(|note| note.vm.clone()).filter(|vm| vm.phase == Phase::Deleting && vm.node == self.me)
    }

    /// The newest epoch of a VM that this node knows, and its owner then. An older state lacks the last failovers.
    pub(crate) fn last_owner(&self, record: &Vm) -> (u32, NodeId) {
        let noted = self.of(record.id).map(|note| (note.vm.moves.epoch, note.vm.node));
        noted.filter(|(epoch, _)| *epoch > record.moves.epoch).unwrap_or((record.moves.epoch, record.node))
    }

    /// Whether a failover has taken a VM from this node, or made this node its replica. A record that only lacks how the VM
    /// came here does not count.
    pub(crate) async fn has_lost(self: &Arc<Self>, vm: &Vm) -> Result<bool, waifud_consensus::ReadError> {
        let this = Arc::clone(self);
        let id = vm.id;
        let is_current = self.is_current();
        let read = self.consensus.read(move |view| {
            let Some(record) = view.vm(id)?.filter(|record| is_current && record.node != this.me) else {
                return Ok(false);
            };
            let comparison = this.of(id).map(|note| this.judge(view, &note, Some(&record))).transpose()?;
            let is_coming = record.moves.current.as_ref().is_some_and(|current| current.to == this.me);
            let is_replaced = record.moves.epoch > this.of(id).map_or(u32::MAX, |note| note.vm.moves.epoch);
            Ok(comparison.and_then(Comparison::lead).is_none()
                && !is_coming
                && (is_replaced || record.any_replica_on(this.me).is_some()))
        });
        read.await
    }

    /// The note to [store](Self::store) for a record, if any. `is_current` must be from before the view was opened.
    pub fn due(&self, view: &View<'_>, record: &Vm, is_current: bool) -> Result<Option<Note>, ReadError> {
        let is_due = match self.of(record.id) {
            None => true,
            Some(note) => match self.judge(view, &note, Some(record))? {
                Comparison::Known => (note.vm.generation, note.vm.phase) != (record.generation, record.phase),
                Comparison::Settled => is_current,
                Comparison::Ahead(_) | Comparison::Undeleted | Comparison::Left => false,
            },
        };
        is_due.then(|| self.note(view, record)).transpose()
    }

    fn note(&self, view: &View<'_>, record: &Vm) -> Result<Note, ReadError> {
        let event = judge::events(view, record.id, EventQuery::last(1))?.pop().map(|event| (event.index, event.at));
        let has_left = record.node != self.me;
        Ok(Note { cluster: self.cluster, vm: record.clone(), event, has_left, is_confirmed: true.into() })
    }

    /// Notes that a VM has moved away, so that an older state does not make this node create it again.
    pub(crate) async fn note_departure(self: &Arc<Self>, vm: VmId) -> Result<(), waifud_consensus::ReadError> {
        let this = Arc::clone(self);
        let note = self.consensus.read(move |view| view.vm(vm)?.map(|record| this.note(view, &record)).transpose());
        futures::future::OptionFuture::from(note.await?.map(|note| self.store(note))).await;
        Ok(())
    }

    /// A failure is only logged: on a full disk, VMs must still stop and be deleted.
    pub async fn store(&self, note: Note) {
        let vm = note.vm.id;
        let note = Arc::new(note);
        self.all.lock().insert(vm, Arc::clone(&note));
        let path = self.path(vm);
        let is_deleting = note.vm.phase == Phase::Deleting;
        let write = move || match serde_json::to_vec(&*note)
            .map_err(io::Error::from)
            .and_then(|text| files::replace(&path, &text))
        {
            // An outdated note must not pass for what the node has.
            Err(error) => files::remove(&path).and(Err(error)),
            written => written,
        };
        if let Err(error) = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(%vm, %error, "could not note a VM's record");
        }
        if is_deleting {
            self.deleting.send_replace(());
        }
    }

    fn of(&self, vm: VmId) -> Option<Arc<Note>> {
        self.all.lock().get(&vm).cloned()
    }

    fn path(&self, vm: VmId) -> PathBuf {
        self.dir.join(format!("{vm}.json"))
    }
}
