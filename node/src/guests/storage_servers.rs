//! Looks for the NFS and Ceph servers of this host's pools and of the backup targets, whose ports are [closed](super::closed).

use crate::{config::Config, host::layout::Layout};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use waifud_consensus::Handle;
use waifud_control::firewall::Places;
use waifud_model::{
    firewall::{Server, ServerKind},
    storage::PoolKind,
};
use waifud_storage::{servers::of_directory, volumes::CephAccess};
use waifud_tasks::{Next, Periodic, RoundError};

/// How often to look at the mounts, and to ask Ceph. A new target is looked at soon.
const EVERY: Duration = Duration::from_secs(30);
const ASK_CEPH: Duration = Duration::from_mins(10);
const PACE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Finder {
    consensus: Handle,
    directories: Vec<PathBuf>,
    /// Each Ceph cluster, with the servers that it has named, and when.
    cephs: BTreeMap<CephAccess, Option<(BTreeSet<Ipv4Addr>, Instant)>>,
    /// The directories of the targets at the last look, and its time.
    looked: Option<(Vec<PathBuf>, Instant)>,
    found: watch::Sender<Option<Places>>,
}

impl Finder {
    pub(crate) fn new(config: &Config, layout: &Layout, consensus: Handle) -> Self {
        let pools = config.pools.iter().filter(|pool| pool.kind == PoolKind::Dir);
        let directories = pools.map(|pool| PathBuf::from(&pool.place)).chain([layout.volumes(), layout.images()]);
        let cephs = config.pools.iter().filter_map(|pool| Some((pool.ceph.clone()?, None))).collect();
        Self { consensus, directories: directories.collect(), cephs, looked: None, found: watch::Sender::new(None) }
    }

    pub(crate) fn found(&self) -> watch::Receiver<Option<Places>> {
        self.found.subscribe()
    }

    /// Never returns.
    pub(crate) async fn run(mut self, periodic: Periodic) {
        let work = periodic.work("servers of the storage", EVERY).woken_by(self.consensus.applied());
        work.at_most_every(PACE).run(async move || self.round().await).await;
    }

    async fn round(&mut self) -> Result<Next, RoundError> {
        let targets = self.consensus.read(|view| view.backup_targets()).await?;
        let locations = targets.iter().map(|target| target.access.location.trim_start_matches("local:"));
        let targets = Vec::from_iter(locations.map(PathBuf::from).filter(|path| path.is_absolute()));
        if let Some((_, at)) = self.looked.as_ref().filter(|(known, at)| *known == targets && at.elapsed() < EVERY) {
            return Ok(Next::After(EVERY.saturating_sub(at.elapsed())));
        }
        let directories = [&self.directories[..], &targets[..]].concat();
        let of_dir = |dir: PathBuf| (dir.display().to_string(), of_directory(&dir));
        let look = move || Places::from_iter(directories.into_iter().map(of_dir));
        let mut places = tokio::task::spawn_blocking(look).await?;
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
        self.looked = Some((targets, Instant::now()));
        let places = Some(places);
        self.found.send_if_modified(|old| std::mem::replace(old, places.clone()) != places);
        Ok(Next::Interval)
    }
}
