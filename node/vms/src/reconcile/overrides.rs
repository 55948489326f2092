//! Power commands without quorum: what users asked this node to do with its own VMs while the cluster could not commit.
//!
//! In: overrides, each based on a generation of the VM's record. Out: records with the overrides applied, for reconcile.
//! Overrides are kept in a file, so that a stopped guest stays stopped after a restart. This module must not talk to the cluster:
//! [`override_replay`](super::override_replay) does.
//!
//! ```text
//!   accepted here ──> written, synced ──> applied to the record ──> committed ──> removed when the guest is in the wanted state
//!                                                             └───> a later decision wins ──> dropped, with an event
//! ```

use super::DesiredVm;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use waifud_common::files;
use waifud_consensus::Storage;
use waifud_control::ports::PowerError;
use waifud_model::{
    ids::{Generation, VmId},
    side_files,
    time::Timestamp,
    vm::{Desired, Vm},
};

/// A power command that this node accepted without quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Override {
    pub desired: Desired,
    /// How long the guest may take to shut down, in seconds.
    pub grace: Option<u32>,
    /// The generation that it is based on. Without `asked`, a record with another generation means that a later decision was
    /// made, or one that did not know of this command.
    pub base: Generation,
    /// When it was given, in the cluster's time: after the last power command that was known here. None in a file that waifud 0.1 stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<Timestamp>,
    /// When it was given, by this host's clock. A guest that was started earlier does not fulfil it.
    pub at: Timestamp,
}

impl Override {
    pub fn new(vm: &Vm, desired: Desired, grace: Option<u32>, at: Timestamp) -> Self {
        let asked = vm.power_at.map(|last| at.max(last.plus(Duration::from_millis(1))));
        Self { desired, grace, base: vm.generation, asked, at }
    }

    /// Whether this is the latest power command of the VM: the record contains neither this one nor a later one.
    #[must_use]
    pub(crate) fn is_last(&self, vm: &Vm) -> bool {
        match (self.asked, vm.power_at) {
            (Some(asked), Some(last)) => asked > last,
            _ => self.base == vm.generation,
        }
    }

    /// Whether the owner follows it. It still does after the record contains it, until the guest is in the wanted state.
    pub fn counts(&self, vm: &Vm) -> bool {
        self.is_last(vm) || self.asked.is_some() && self.desired == vm.desired
    }
}

#[derive(Debug)]
pub struct Overrides {
    path: PathBuf,
    storage: Storage,
    /// The same content as the file.
    kept: Mutex<BTreeMap<VmId, Override>>,
    /// Allows one writer at a time. Each writes the content of `kept` at the moment when it starts.
    writing: tokio::sync::Mutex<()>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, thiserror::Error)]
#[error("{path} cannot be used", path = path.display())]
pub struct OverridesError {
    path: PathBuf,
    source: io::Error,
}

impl Overrides {
    /// Reads the overrides in `path`; `storage` says how to write them. A file that exists but cannot be read is an error:
    /// commands that users gave must not be lost silently.
    pub fn open(path: PathBuf, storage: Storage) -> Result<Arc<Self>, OverridesError> {
        let kept = side_files::OVERRIDES.read_json(&path).map(Option::unwrap_or_default);
        let kept = kept.map_err(|source| OverridesError { path: path.clone(), source })?;
        let kept = Mutex::new(kept);
        let writing = tokio::sync::Mutex::default();
        Ok(Arc::new(Self { path, storage, kept, writing, changed: watch::Sender::new(0) }))
    }

    /// Stores an override and replaces an earlier one of the same VM. When this returns, it survives a power failure. After an
    /// error, the override has no effect.
    pub async fn give(&self, vm: VmId, request: Override) -> Result<(), OverridesError> {
        self.write(|kept| {
            kept.insert(vm, request);
        })
        .await
    }

    /// Removes an override, unless a newer one has replaced it. After an error, the override stays in effect.
    pub async fn remove(&self, vm: VmId, request: &Override) -> Result<(), OverridesError> {
        self.write(|kept| {
            if kept.get(&vm) == Some(request) {
                kept.remove(&vm);
            }
        })
        .await
    }

    async fn write(&self, change: impl FnOnce(&mut BTreeMap<VmId, Override>)) -> Result<(), OverridesError> {
        let _turn = self.writing.lock().await;
        let mut next = self.kept.lock().clone();
        change(&mut next);
        let path = self.path.clone();
        let content = next.clone();
        let written = match self.storage {
            Storage::Threads => tokio::task::spawn_blocking(move || save(&path, &content, true)).await,
            Storage::Inline { durable } => Ok(save(&path, &content, durable)),
        };
        written
            .unwrap_or_else(|died| Err(io::Error::other(died)))
            .map_err(|source| OverridesError { path: self.path.clone(), source })?;
        *self.kept.lock() = next;
        self.changed.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Changes whenever an override is added or removed.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub fn of(&self, vm: VmId) -> Option<Override> {
        self.kept.lock().get(&vm).copied()
    }

    pub fn all(&self) -> BTreeMap<VmId, Override> {
        self.kept.lock().clone()
    }

    pub fn apply_to(&self, mut desired: DesiredVm) -> DesiredVm {
        if let Some(request) = self.of(desired.vm.id).filter(|request| request.counts(&desired.vm)) {
            desired.vm.desired = request.desired;
            desired.vm.grace = request.grace;
            desired.overridden_at = Some(request.at);
        }
        desired
    }

    /// Checks whether this command may be accepted without quorum: only if the cluster will accept it, provided that the VM is not
    /// changed in the meantime.
    pub fn fits(&self, vm: &Vm, desired: Desired) -> Result<(), PowerError> {
        match (desired, self.desired(vm), vm.desired) {
            (Desired::Paused, Desired::Stopped, _) => Err(PowerError::NotRunning),
            // The cluster's record says "stopped", and a stopped guest cannot be paused.
            (Desired::Paused, _, Desired::Stopped) => Err(PowerError::NotYet),
            _ => Ok(()),
        }
    }

    /// The power state that the owner should bring about: the override's, or else the record's.
    fn desired(&self, vm: &Vm) -> Desired {
        self.of(vm.id).filter(|request| request.counts(vm)).map_or(vm.desired, |request| request.desired)
    }
}

/// Writes the file. Only a simulation, which never loses power, does without `durable`.
fn save(path: &Path, kept: &BTreeMap<VmId, Override>, durable: bool) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(kept).map_err(io::Error::other)?;
    if durable { files::replace(path, &text) } else { fs::write(path, text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;

    const STOP: Override =
        Override { desired: Desired::Stopped, grace: Some(5), base: Generation(3), asked: None, at: Timestamp(1_000) };

    fn open(path: PathBuf) -> Result<Arc<Overrides>, OverridesError> {
        Overrides::open(path, Storage::Threads)
    }

    #[tokio::test]
    async fn overrides_survive_restart_and_newer_one_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("overrides.json");
        let vm = VmId::from_random([1; 16]);
        let overrides = open(path.clone()).unwrap();
        overrides.give(vm, STOP).await.unwrap();
        let again = open(path.clone()).unwrap();
        assert_eq!(again.of(vm), Some(STOP));
        // Removing the older override keeps the newer one.
        let newer = Override { desired: Desired::Running, at: Timestamp(2_000), ..STOP };
        again.give(vm, newer).await.unwrap();
        again.remove(vm, &STOP).await.unwrap();
        assert_eq!(open(path.clone()).unwrap().of(vm), Some(newer));
        again.remove(vm, &newer).await.unwrap();
        assert_eq!(open(path).unwrap().all(), BTreeMap::new());
    }

    #[tokio::test]
    async fn override_that_cannot_be_written_has_no_effect() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = open(dir.path().join("overrides.json")).unwrap();
        let vm = VmId::from_random([1; 16]);
        dir.close().unwrap();
        let error = overrides.give(vm, STOP).await.unwrap_err();
        assert!(error.to_string().ends_with("overrides.json cannot be used"), "{error}");
        assert_eq!(overrides.of(vm), None);
    }

    #[test]
    fn unreadable_overrides_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("overrides.json");
        fs::write(&path, "{").unwrap();
        assert!(open(path).is_err());
    }

    #[tokio::test]
    async fn power_command_the_cluster_would_refuse_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = open(dir.path().join("overrides.json")).unwrap();
        let off = Vm { desired: Desired::Stopped, ..samples::vm(1) };
        assert!(matches!(overrides.fits(&off, Desired::Paused), Err(PowerError::NotRunning)));
        overrides.fits(&off, Desired::Running).unwrap();
        let started = Override { desired: Desired::Running, base: off.generation, ..STOP };
        overrides.give(off.id, started).await.unwrap();
        let early = overrides.fits(&off, Desired::Paused);
        assert!(matches!(early, Err(PowerError::NotYet)), "the record does not contain the start yet: {early:?}");
        overrides.fits(&off, Desired::Stopped).unwrap();
        let on = Vm { desired: Desired::Running, ..off };
        overrides.fits(&on, Desired::Paused).unwrap();
    }

    #[tokio::test]
    async fn override_applies_only_to_its_own_generation() {
        let dir = tempfile::tempdir().unwrap();
        let overrides = open(dir.path().join("overrides.json")).unwrap();
        let record = samples::vm(1);
        let desired = |generation| DesiredVm {
            vm: Vm { generation, ..record.clone() },
            image: None,
            cd: None,
            overridden_at: None,
            devices: Default::default(),
            drivers_cd: Default::default(),
        };
        overrides.give(record.id, STOP).await.unwrap();
        let over = overrides.apply_to(desired(Generation(3)));
        assert_eq!((over.vm.desired, over.vm.grace, over.overridden_at), (Desired::Stopped, Some(5), Some(STOP.at)));
        assert_eq!(over.vm.generation, Generation(3));
        for other in [Generation(2), Generation(4)] {
            assert_eq!(overrides.apply_to(desired(other)), desired(other));
        }
    }
}
