//! Opens the repositories of targets, and remembers whether this node can reach them.

use super::{Backups, Repository, Result, blocking};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::{sync::Mutex as Turn, time::timeout};
use waifud_backup::{BackupError, Repositories};
use waifud_common::causes::chain;
use waifud_control::ports::WantedRepository;
use waifud_model::{
    backup::{Access, Target},
    name::TargetName,
    size::ByteSize,
};
use waifud_storage::mounts;

type Reached = std::result::Result<(), String>;

#[derive(Debug, Default)]
pub(super) struct Targets(Mutex<BTreeMap<TargetName, Arc<Known>>>);

#[derive(Debug, Default)]
pub(super) struct Known {
    /// Deriving the key from the password takes a second and 128 MiB, so the open repository is kept.
    open: Turn<Option<(Access, Repository)>>,
    /// From the last attempt that has ended.
    reached: Mutex<Option<Reached>>,
    /// Held during a backup or a weekly check, so that the target's rate is a limit for the whole node.
    pub(super) turn: Turn<()>,
    /// Held while this node prunes it.
    pub(super) pruning: Turn<()>,
    /// Held while a thread asks for its room.
    measuring: Arc<Turn<()>>,
    /// Whether this daemon has compared it with the list.
    pub(super) is_synced: AtomicBool,
}

impl Targets {
    pub(super) fn of(&self, name: &TargetName) -> Arc<Known> {
        Arc::clone(self.0.lock().entry(name.clone()).or_default())
    }

    /// Forgets the keys of removed targets.
    pub(super) fn retain(&self, targets: &[Target]) {
        self.0.lock().retain(|name, _| targets.iter().any(|target| target.name == *name));
    }
}

pub(super) fn access(Access { location, password, user, secret, region, ca }: Access) -> waifud_backup::Access {
    waifud_backup::Access { location, password, user, secret, region, ca }
}

/// Opens the repository at a location, and returns its id and whether it was created.
pub async fn open_or_create(
    all: Arc<dyn Repositories>,
    at: Access,
    wanted: WantedRepository,
) -> Result<(String, bool)> {
    let open = move || {
        if at.location.starts_with('/') {
            mounts::check(Path::new(&at.location)).map_err(|error| BackupError::Location(error.to_string()))?;
        }
        match wanted {
            WantedRepository::WithId(id) => Ok((all.open(&access(at), Some(&id))?, false)),
            WantedRepository::Existing => Ok((all.open(&access(at), None)?, false)),
            WantedRepository::Any => all.open_or_create(&access(at)),
        }
    };
    blocking(open).await.map(|(repository, created)| (repository.id(), created))
}

impl Backups {
    /// The repository of a target, which has just answered.
    pub(super) async fn repository(&self, target: &Target) -> Result<Repository> {
        let known = self.targets.of(&target.name);
        let mut open = known.open.lock().await;
        let kept = open.clone().filter(|(access, kept)| *access == target.access && kept.id() == target.repository);
        let wanted = access(target.access.clone());
        let id = target.repository.clone();
        let all = Arc::clone(&self.node.repositories);
        let reached = blocking(move || match kept {
            Some((_, kept)) => kept.check().map(|()| kept),
            None => all.open(&wanted, Some(&id)),
        })
        .await;
        *known.reached.lock() = Some(reached.as_ref().map(drop).map_err(|error| chain(error)));
        let repository = reached?;
        *open = Some((target.access.clone(), repository.clone()));
        Ok(repository)
    }

    /// Tries to reach a target. If that takes longer than `within`, only an earlier failure is known: an earlier success
    /// says nothing about a target that hangs now.
    pub async fn reach(self: &Arc<Self>, target: &Target, within: Duration) -> Option<Reached> {
        let known = self.targets.of(&target.name);
        // An attempt that is under way may hang on a mount, and others would only pile up behind it.
        let has_ended = if known.open.try_lock().is_err() {
            timeout(within, known.open.lock()).await.is_ok()
        } else {
            timeout(within, tokio::spawn(Arc::clone(self).probe(target.clone()))).await.is_ok()
        };
        known.reached.lock().clone().filter(|reached| has_ended || reached.is_err())
    }

    /// The free space and the size of a directory. A dead NFS server holds up only one thread.
    pub async fn room(&self, target: &Target) -> Option<(ByteSize, ByteSize)> {
        let location = waifud_backup::directory_of(&target.access.location)?;
        let turn = Arc::clone(&self.targets.of(&target.name).measuring).lock_owned().await;
        let measure = move || (nix::sys::statvfs::statvfs(&location), turn);
        let found = tokio::task::spawn_blocking(measure).await.ok()?.0.ok()?;
        let bytes = |blocks: u64| ByteSize::bytes(blocks.saturating_mul(found.fragment_size()));
        Some((bytes(found.blocks_available()), bytes(found.blocks())))
    }

    async fn probe(self: Arc<Self>, target: Target) {
        if let Err(error) = self.repository(&target).await {
            tracing::warn!(target = %target.name, error = chain(&error), "could not reach a backup target");
        }
    }
}
