//! Opens and closes the pools that the cluster gives this node, and tries one before it is added.
//!
//! The node notes those that it has, so it opens them before it reads the state, and in the same directories after it has got another
//! name or cluster. It closes none that holds anything, and deletes no file.

use super::{
    PoolSettings, Pools,
    claim::{Claimant, past_of},
    departure::departures_in,
    prerequisites,
    status::WatchedPool,
};
use crate::volumes::{
    CephAccess, VolumeError,
    pool::Area,
    records::Records,
    work::{Result, on_thread},
};
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};
use waifud_model::{
    name::PoolName,
    side_files,
    size::ByteSize,
    storage::{ClusterPool, NodePools, POOLS_MAX, PoolKind, PoolSource, SourceKind},
};

/// A pool may begin to hang after its status was read, and must not stop the watch of the others.
const LISTS_WITHIN: Duration = Duration::from_secs(35);

/// What a node finds at the place of a pool.
#[derive(Debug)]
pub struct Trial {
    /// Whether it has that pool already.
    pub is_open: bool,
    /// None where that is known only after the first use.
    pub free: Option<ByteSize>,
    /// The names of the disks and snapshots that it has there.
    pub files: Vec<String>,
}

/// Why a node differs from what the cluster has recorded of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deviation {
    /// It keeps a pool that it should no longer have, because that is not known to be empty.
    Kept(PoolName),
    /// It lacks a pool, for this reason.
    Lacks(PoolName, String),
}

pub(super) fn noted(records: &Records) -> Vec<PoolSettings> {
    side_files::CLUSTER_POOLS.read_json_or_warn(&records.cluster_pools()).unwrap_or_default()
}

impl Pools {
    /// The pools of the cluster that the node with this default pool has had last. It blocks.
    pub fn noted_beside(default_pool: &Path) -> Vec<PoolSettings> {
        noted(&Records::beside(default_pool))
    }

    /// The settings of all pools. This asks none of them.
    pub fn settings(&self) -> Vec<PoolSettings> {
        self.all.values().map(|watched| watched.present_settings()).collect()
    }

    /// Reports when a pool was opened or closed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Makes `wanted` this node's pools of the cluster. `recorded` is from its record. While it `is_patient`, it keeps a pool that
    /// is unavailable, which may only not be mounted yet. Only one task may call this.
    pub async fn follow(
        &self,
        wanted: &[ClusterPool],
        recorded: &NodePools,
        is_patient: bool,
    ) -> Result<Vec<Deviation>> {
        let mut deviations = Vec::new();
        let is_wanted = |own: &PoolSettings| wanted.iter().any(|pool| own.is(&pool.name, &pool.source));
        for own in self.settings().into_iter().filter(|own| own.source.is_some() && !is_wanted(own)) {
            let files = timeout(LISTS_WITHIN, self.files_in(&own.name)).await;
            let waits = is_patient && !self.watched(&own.name)?.is_untouched();
            match files {
                Ok(Ok(files)) if files.is_empty() => self.close(&own.name).await?,
                Ok(Err(VolumeError::Unavailable { .. })) if !waits => self.close(&own.name).await?,
                _ => deviations.push(Deviation::Kept(own.name)),
            }
        }
        for ClusterPool { name, source, reserve, .. } in wanted {
            match self.candidate(name, source) {
                Ok(watched) if self.all.contains_key(name) && watched.settings.source.is_none() => {}
                Ok(watched) => {
                    *watched.reserve.lock() = *reserve;
                    if !self.all.contains_key(name) {
                        // A machine that replaces another one must find that one's pool, and not begin an empty one.
                        if !recorded.contains_key(name) {
                            self.forget_pool(name).await?;
                        }
                        self.change(|all| drop(all.insert(name.clone(), watched)));
                    }
                }
                Err(why) => deviations.push(Deviation::Lacks(name.clone(), why)),
            }
        }
        let own = Vec::from_iter(self.settings().into_iter().filter(|own| own.source.is_some()));
        let note =
            move |records: &Records| if noted(records) == own { Ok(()) } else { records.set_cluster_pools(&own) };
        on_thread(&self.records, note).await.map(|()| deviations)
    }

    /// Finds out whether this node can have a pool. That leaves nothing behind, except that a share stays mounted for a while.
    pub async fn try_pool(&self, name: &PoolName, source: &PoolSource) -> Result<Trial> {
        let refusal = |why| VolumeError::Unavailable { pool: name.clone(), why };
        let watched = self.candidate(name, source).map_err(refusal)?;
        if self.all.contains_key(name) {
            let free = Some(self.status(name).await?.room.free);
            return Ok(Trial { is_open: true, free, files: self.files_in(name).await? });
        }
        if let Some(share) = source.share() {
            on_thread(&share, |share| Ok(share.mount())).await?.map_err(|error| refusal(error.0))?;
        }
        let room = prerequisites::check(&watched.settings).await.map_err(refusal)?;
        let found = watched.pool.examine().await?;
        if let Some(why) = found.as_ref().and_then(|found| watched.other_owner(&found.mark)) {
            return Err(refusal(why));
        }
        let free = found.map(|found| found.room).or(room).map(|room| room.free);
        Ok(Trial { is_open: false, free, files: Vec::new() })
    }

    /// The pool that this node has for a pool of the cluster, or would get.
    fn candidate(&self, name: &PoolName, source: &PoolSource) -> std::result::Result<Arc<WatchedPool>, String> {
        let claimant = self.claimant.as_ref().ok_or("this node is in no cluster")?;
        let (all, new) = (&*self.all, settings(name, source, claimant));
        let is_same = |own: &PoolSettings| (own.kind, &own.place) == (new.kind, &new.place);
        let is_inside = |own: &PoolSettings| own.kind == PoolKind::Dir && Path::new(&new.place).starts_with(&own.place);
        let mut others = all.values().map(|other| &other.settings);
        match all.get(name) {
            Some(own) if own.settings.is(name, source) || is_same(&own.settings) => Ok(Arc::clone(own)),
            Some(own) if own.settings.source.is_some() => {
                Err(format!("it still has an earlier pool {name}, in {}", own.settings.place))
            }
            Some(own) => Err(format!("it has another pool {name} in its waifud.toml, in {}", own.settings.place)),
            None if all.len() > POOLS_MAX => Err(format!("it has {POOLS_MAX} pools already")),
            None => match others.find(|other| is_same(other) || is_inside(other)) {
                Some(other) => Err(format!("its pool {} is in {} already", other.name, other.place)),
                None => Ok(self.watch(new, claimant, all.keys().chain([name]).cloned().collect())),
            },
        }
    }

    /// Fails if the pool is unavailable.
    async fn files_in(&self, name: &PoolName) -> Result<Vec<String>> {
        let pool = self.pool(name).await?;
        let mut files = BTreeSet::new();
        for area in [Area::Live, Area::Deleted] {
            let items = pool.inventory(area).await?.into_iter();
            files.extend(items.map(|item| super::inventory::file_name(item.vm, item.which.as_ref(), name)));
        }
        for departure in on_thread(&self.dir, |dir| departures_in(dir)).await? {
            if !pool.inventory(Area::Moved(departure.id)).await?.is_empty() {
                files.insert(departure.file());
            }
        }
        Ok(files.into_iter().collect())
    }

    async fn close(&self, name: &PoolName) -> Result<()> {
        let watched = self.watched(name)?;
        self.change(|all| drop(all.remove(name)));
        self.forget_pool(name).await?;
        watched.pool.close().await
    }

    /// Lets the name stand for another place.
    async fn forget_pool(&self, name: &PoolName) -> Result<()> {
        let name = name.clone();
        on_thread(&self.records, move |records| {
            records.forget_pool_id(&name).and_then(|()| records.set(&past_of(&name), None))
        })
        .await
    }

    fn change(&self, change: impl FnOnce(&mut super::list::ByName)) {
        let mut all = self.all.clone();
        change(&mut all);
        self.all.replace(all);
        self.changed.send_replace(());
    }
}

impl CephAccess {
    pub const USER: &str = "waifud";

    /// With the files where Ceph's programs look for them.
    #[must_use]
    pub fn usual(user: &str) -> Self {
        let keyring = format!("/etc/ceph/ceph.client.{user}.keyring").into();
        Self { user: user.to_owned(), config: "/etc/ceph/ceph.conf".into(), keyring }
    }
}

impl PoolSettings {
    fn is(&self, name: &PoolName, source: &PoolSource) -> bool {
        self.name == *name && self.source.as_ref() == Some(source)
    }
}

/// Hosts may see the same directory, and clusters the same share, so each gets one of its own there.
fn settings(name: &PoolName, source: &PoolSource, Claimant { cluster, owner, .. }: &Claimant) -> PoolSettings {
    let place = match source.share() {
        Some(share) => format!("{}/waifud/{cluster}", share.mount_point().display()),
        None if source.kind == SourceKind::Dir => format!("{}/waifud/{}", source.place, owner.name),
        None => source.place.clone(),
    };
    PoolSettings {
        name: name.clone(),
        kind: source.kind.pool_kind(),
        place,
        reserve: None,
        ceph: (source.kind == SourceKind::Ceph).then(|| CephAccess::usual(CephAccess::USER)),
        source: Some(source.clone()),
    }
}
