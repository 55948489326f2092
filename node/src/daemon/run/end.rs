//! Waits for the end of the daemon's run.

use super::RunError;
use crate::cluster::membership::MemberState;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Returns when the daemon should stop. If this node is removed from the cluster, this logs an error and keeps waiting: its guests
/// still run, and whoever removed it may want to look at them here. Fails if the task that follows the node table has ended.
pub(super) async fn wait_for_end(
    member_state: &mut watch::Receiver<MemberState>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    loop {
        match stop.run_until_cancelled(member_state.changed()).await {
            None => return Ok(()),
            // The sender stops on the same signal, possibly before this task.
            Some(Err(_)) if stop.is_cancelled() => return Ok(()),
            Some(Err(_)) => return Err(RunError::FollowerDied),
            Some(Ok(())) if *member_state.borrow_and_update() == MemberState::Removed => tracing::error!(
                "this node was removed from the cluster; stop waifud and remove its cluster directory to join again"
            ),
            Some(Ok(())) => {}
        }
    }
}
