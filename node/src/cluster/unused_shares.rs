//! Has the NFS shares unmounted that no pool and no backup target is on.

use std::{collections::BTreeSet, sync::Arc, time::Duration};
use waifud_common::nfs::{self, Request, Share};
use waifud_consensus::Handle;
use waifud_model::backup::Target;
use waifud_storage::volumes::Pools;
use waifud_tasks::{Next, Periodic};

const LOOK_EVERY: Duration = Duration::from_secs(30);

pub(crate) fn used(pools: &Pools, targets: &[Target]) -> BTreeSet<Share> {
    let of_pools = pools.settings().into_iter().filter_map(|pool| pool.source?.share());
    of_pools.chain(targets.iter().filter_map(|target| waifud_backup::share_of(&target.access.location))).collect()
}

/// Never returns.
pub(crate) async fn release(pools: Arc<Pools>, consensus: Handle, periodic: Periodic) {
    // A share is mounted for its trial before it is recorded, so it must be unused in two rounds.
    let mut before = BTreeSet::new();
    let round = async move || {
        let mut unused = nfs::mounted();
        if !unused.is_empty() {
            let targets = consensus.read(|view| view.backup_targets()).await?;
            unused = &unused - &used(&pools, &targets).iter().map(Share::name).collect();
        }
        for name in &std::mem::replace(&mut before, unused.clone()) & &unused {
            let request = Request::Unmount(name.clone());
            // An administrator may be looking into it, which is no fault.
            if let Err(error) = tokio::task::spawn_blocking(move || request.send()).await? {
                tracing::info!(name, %error, "a share that is no longer needed stays mounted for now");
            }
        }
        Ok(Next::Interval)
    };
    periodic.work("unused shares", LOOK_EVERY).run(round).await;
}
