//! Writes the metadata of this node's guests to the shared cache: each VM when it is created or edited, all VMs after a start, and all of
//! them again before they expire, or when the cluster replaces the CA whose key authenticates the entries. Only writes, and nothing waits
//! for it.

use super::instance;
use crate::config::CacheConfig;
use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fs, io,
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use waifud_cloudinit::Instance;
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_metadata::cache::{Cache, CacheError, CacheSettings, entry::Entry};
use waifud_model::{
    ids::{Generation, NodeId, VmId},
    state::ClusterInfo,
};
use waifud_tasks::{Next, Periodic};

/// Minimum time between two reads of the replica, so that a busy cluster causes few of them.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum OpenCacheError {
    #[error("[cache] redis_ca: {path} cannot be read")]
    Ca { path: PathBuf, source: io::Error },
    #[error("[cache] redis_url or redis_ca cannot be used")]
    Settings(#[from] CacheError),
}

/// The configured cache, if there is one. Does not need a running server.
pub(crate) fn open(config: &CacheConfig, cluster: &ClusterInfo) -> Result<Option<Arc<Cache>>, OpenCacheError> {
    let Some(url) = config.redis_url.clone() else { return Ok(None) };
    let read = |path: &PathBuf| fs::read(path).map_err(|source| OpenCacheError::Ca { path: path.clone(), source });
    let ca = config.redis_ca.as_ref().map(read).transpose()?;
    let settings = CacheSettings { url, ca, cluster: cluster.id, ttl: config.expire };
    Ok(Some(Arc::new(Cache::connect(&settings, &cluster.ca_key)?)))
}

/// The version of a VM's metadata that was written last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Written {
    generation: Generation,
    defaults: Generation,
    ip: Ipv4Addr,
}

/// Never returns.
pub(crate) async fn fill(
    cache: Arc<Cache>,
    me: NodeId,
    mtu: u16,
    expire: Duration,
    consensus: Handle,
    periodic: Periodic,
) {
    // Entries are rewritten twice in their lifetime, so that a lost one is soon replaced.
    let work = periodic.work("shared cache", expire / 2).retry_after(PAUSE).woken_by(consensus.applied());
    let mut written: BTreeMap<VmId, Written> = BTreeMap::new();
    let mut renew_at = Instant::now();
    let mut secret = Vec::new();
    let round = async move || {
        if let Some(cluster) = consensus.read(|view| view.cluster()).await?.filter(|cluster| cluster.ca_key != secret) {
            cache.use_secret(&cluster.ca_key);
            secret = cluster.ca_key;
            renew_at = Instant::now();
        }
        if Instant::now() >= renew_at {
            written.clear();
            renew_at = Instant::now() + expire / 2;
        }
        let known = written.clone();
        write(&cache, consensus.read(move |view| changes(view, me, mtu, &known)).await?, &mut written);
        Ok(if written.is_empty() { Next::WhenWoken } else { Next::After(renew_at - Instant::now()) })
    };
    work.at_most_every(PAUSE).run(round).await;
}

/// The changes to a node's VMs since the last write.
#[derive(Debug, Default)]
struct VmChanges {
    there: BTreeSet<VmId>,
    /// The VMs whose present version was not written yet.
    changed: Vec<(Written, Instance)>,
}

fn changes(view: &View<'_>, me: NodeId, mtu: u16, written: &BTreeMap<VmId, Written>) -> Result<VmChanges, ReadError> {
    let mut changes = VmChanges::default();
    let Some(owner) = view.node(me)? else { return Ok(changes) };
    let defaults = view.cloud_defaults()?;
    for vm in view.vms_on(me)? {
        changes.there.insert(vm.id);
        let now = Written { generation: vm.generation, defaults: defaults.generation, ip: vm.ip };
        if written.get(&vm.id) != Some(&now) {
            changes.changed.push((now, instance::build(&vm, &owner, defaults.clone(), mtu)));
        }
    }
    Ok(changes)
}

fn write(cache: &Cache, changes: VmChanges, written: &mut BTreeMap<VmId, Written>) {
    for (now, instance) in changes.changed {
        let vm = instance.id;
        let put = Entry::of(&instance, now.generation).map(|entry| cache.put(entry));
        match put {
            Ok(Ok(())) => drop(written.insert(vm, now)),
            // Retried at the next change. Redis is slow or down if this happens.
            Ok(Err(error)) => tracing::debug!(%vm, %error, "the cache's queue is full"),
            Err(error) => tracing::warn!(%vm, error = &error as &dyn Error, "a VM could not be cached"),
        }
    }
    written.retain(|vm, last| {
        if changes.there.contains(vm) {
            return true;
        }
        let forgotten = cache.forget(*vm, last.ip);
        if let Err(error) = &forgotten {
            tracing::debug!(%vm, %error, "the cache's queue is full");
        }
        forgotten.is_err()
    });
}
