//! Gives this node's storage the pools that the cluster has for it, and tells the doctor where it differs.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_api::doctor::{Check, Finding};
use waifud_consensus::Handle;
use waifud_model::ids::NodeId;
use waifud_storage::volumes::{Deviation, Pools};
use waifud_tasks::RoundError;

/// For so long after its start, a node waits for a deleted pool to become available, to see whether it is empty.
const PATIENCE: Duration = Duration::from_mins(5);
/// How often it looks into a pool that it only keeps for its files.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct PoolFollower {
    me: NodeId,
    pools: Arc<Pools>,
    consensus: Handle,
    started: Instant,
    last: Mutex<Option<Followed>>,
}

#[derive(Debug)]
struct Followed {
    setup: u64,
    at: Instant,
    deviations: Vec<Deviation>,
}

impl PoolFollower {
    pub(super) fn new(me: NodeId, pools: Arc<Pools>, consensus: Handle) -> Self {
        Self { me, pools, consensus, started: Instant::now(), last: Mutex::default() }
    }

    pub(super) async fn round(&self) -> Result<(), RoundError> {
        let (me, setup) = (self.me, *self.consensus.setup().borrow());
        let holds =
            |last: &Followed| last.setup == setup && (last.deviations.is_empty() || last.at.elapsed() < LOOK_AGAIN);
        if self.last.lock().as_ref().is_some_and(holds) {
            return Ok(());
        }
        let (mut wanted, node) = self.consensus.read(move |view| Ok((view.settings()?.pools, view.node(me)?))).await?;
        let Some(node) = node else { return Ok(()) };
        wanted.retain(|pool| pool.is_on(me));
        let deviations = self.pools.follow(&wanted, &node.pools, self.started.elapsed() < PATIENCE).await?;
        *self.last.lock() = Some(Followed { setup, at: Instant::now(), deviations });
        Ok(())
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let judge = |deviation: &Deviation| match deviation {
            Deviation::Kept(pool) => Finding::warning(
                Check::Pools,
                format!("the cluster no longer gives this node the pool {pool}, but it may have files there"),
                "it keeps the pool until that is empty",
                "add the pool again, or delete or move what waifuctl disk list shows in it",
            ),
            Deviation::Lacks(pool, why) => Finding::warning(
                Check::Pools,
                format!("this node lacks the cluster's pool {pool}: {why}"),
                "its VMs cannot have disks there",
                format!(
                    "empty and remove that other pool, or leave this node out: waifuctl pool set {pool} --node NODE,..."
                ),
            ),
        };
        self.last.lock().iter().flat_map(|last| &last.deviations).map(judge).collect()
    }
}
