//! Looks for the NFS and Ceph servers of this host's pools and of the backup targets, whose ports are [closed](super::closed).

use crate::{cluster::unused_shares, host::layout::Layout};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use waifud_common::nfs::Share;
use waifud_consensus::Handle;
use waifud_control::firewall::Places;
use waifud_model::{
    firewall::{Server, ServerKind},
    storage::PoolKind,
};
use waifud_storage::{
    servers::{of_directory, of_share},
    volumes::{CephAccess, Pools},
};
use waifud_tasks::{Next, Periodic, RoundError};

/// How often to look at the mounts, and to ask Ceph. A new target is looked at soon.
const EVERY: Duration = Duration::from_secs(30);
const ASK_CEPH: Duration = Duration::from_mins(10);
const PACE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Finder {
    consensus: Handle,
    pools: Arc<Pools>,
    /// Those of the disks and the images, as the configuration names them.
    own: [PathBuf; 2],
    /// Each Ceph cluster, with the servers that it has named, and when.
    cephs: BTreeMap<CephAccess, Option<(BTreeSet<Ipv4Addr>, Instant)>>,
    /// What the last look was for, and its time.
    looked: Option<(Wanted, Instant)>,
    found: watch::Sender<Option<Places>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    directories: Vec<PathBuf>,
    /// Their servers are closed also while they are not mounted.
    shares: BTreeSet<Share>,
    cephs: BTreeSet<CephAccess>,
}

impl Finder {
    pub(crate) fn new(pools: Arc<Pools>, layout: &Layout, consensus: Handle) -> Self {
        let own = [layout.volumes(), layout.images()];
        Self { consensus, pools, own, cephs: BTreeMap::new(), looked: None, found: watch::Sender::new(None) }
    }

    pub(crate) fn found(&self) -> watch::Receiver<Option<Places>> {
        self.found.subscribe()
    }

    /// Never returns.
    pub(crate) async fn run(mut self, periodic: Periodic) {
        let work = periodic.work("servers of the storage", EVERY).woken_by(self.consensus.applied());
        work.woken_by(self.pools.changes()).at_most_every(PACE).run(async move || self.round().await).await;
    }

    async fn round(&mut self) -> Result<Next, RoundError> {
        let targets = self.consensus.read(|view| view.backup_targets()).await?;
        let pools = self.pools.settings().into_iter();
        let pools =
            pools.filter(|pool| pool.kind == PoolKind::Dir && !pool.name.is_default()).map(|pool| pool.place.into());
        let of_targets = targets.iter().filter_map(|target| waifud_backup::directory_of(&target.access.location));
        let wanted = Wanted {
            directories: pools.chain(self.own.clone()).chain(of_targets).collect(),
            shares: unused_shares::used(&self.pools, &targets),
            cephs: self.pools.ceph_accesses(),
        };
        if let Some((_, at)) = self.looked.as_ref().filter(|(known, at)| *known == wanted && at.elapsed() < EVERY) {
            return Ok(Next::After(EVERY.saturating_sub(at.elapsed())));
        }
        let Wanted { directories, shares, cephs } = wanted.clone();
        let look = move || {
            let directories = directories.iter().map(|dir| (dir.display().to_string(), of_directory(dir)));
            Places::from_iter(directories.chain(shares.iter().map(|share| (share.to_string(), of_share(share)))))
        };
        let mut places = tokio::task::spawn_blocking(look).await?;
        self.cephs = cephs.into_iter().map(|access| (access.clone(), self.cephs.remove(&access).flatten())).collect();
        for (access, known) in &mut self.cephs {
            if known.as_ref().is_none_or(|(_, at)| at.elapsed() > ASK_CEPH) {
                *known = access.servers().await.map(|servers| (servers, Instant::now())).or(known.take());
            }
            let config = access.config.display().to_string();
            let named = known.iter().flat_map(|(servers, _)| servers);
            places.insert(format!("ceph {config}"), named.map(|ip| Server(ServerKind::Ceph, *ip)).collect());
            let access = access.clone();
            let monitors = tokio::task::spawn_blocking(move || access.configured_servers()).await?;
            places.insert(config, monitors.into_iter().map(|ip| Server(ServerKind::Ceph, ip)).collect());
        }
        self.looked = Some((wanted, Instant::now()));
        let places = Some(places);
        self.found.send_if_modified(|old| std::mem::replace(old, places.clone()) != places);
        Ok(Next::Interval)
    }
}
