//! What the daemon does at its start with a state that waifud 0.1 to 0.3 stored.
//!
//! Such a state is migrated by a [takeover](super::recover). A single node does that by itself. Among several nodes, a person must
//! choose the one with the newest changes.

use super::recover::{RecoverError, Stopped};
use crate::{config::Config, host::layout::ClusterDir};
use waifud_consensus::recover::{Files, StateCopy};

#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error("{0}")]
    SeveralNodes(String),
    #[error("the cluster's state is from waifud 0.3 or older, and could not be read: {0}")]
    Unreadable(String),
    #[error("the cluster's state is from waifud 0.3 or older, and could not be migrated. It is unchanged")]
    Failed(#[from] RecoverError),
}

pub(crate) async fn migrate(config: &Config, cluster: &ClusterDir) -> Result<(), MigrateError> {
    // The start of consensus reports files that cannot be opened, with the remedy for that.
    if !matches!(Files::claim(&cluster.raft()).and_then(|files| files.is_older()), Ok(true)) {
        return Ok(());
    }
    let node = Stopped::member(config).await?;
    let copy = node.replica.copy.as_ref().map_err(|why| MigrateError::Unreadable(why.clone()))?;
    if !node.is_alone() {
        return Err(MigrateError::SeveralNodes(advice(copy)));
    }
    let kept = node.take_over().await?;
    tracing::info!(?kept, "migrated the cluster's state of waifud 0.3 or older");
    Ok(())
}

/// The ways to upgrade a cluster of several nodes, of which one has this older copy.
pub(crate) fn advice(copy: &StateCopy) -> String {
    format!(
        "this version needs feature level 4, and this node's copy of the cluster's state has level {}. Nothing was changed, and \
         the guests keep running\n\
         to upgrade node by node: install waifud 0.4.0 on all nodes, run `waifuctl cluster upgrade`, and then install this version\n\
         or install this version and stop waifud on all nodes. Then compare their last changes: here it is term {}, number {}. \
         On the node with the highest term, and among those the highest number: waifud recover\n\
         if other nodes already run this version: waifud rejoin; systemctl start waifud",
        copy.migrated_from.unwrap_or(copy.applied.level),
        copy.term,
        copy.last
    )
}
