//! What the owner's points say about the replica. A *point* is the hidden snapshot of one round.

use waifud_model::ids::{SnapshotId, VmId};
use waifud_storage::volumes::{Pools, Snapshot, SnapshotKind, VolumeError};

/// The point of a round that was interrupted. The replica has kept what had arrived of it.
pub fn unsent(ours: &[Snapshot], theirs: &[Snapshot], present_epoch: u32) -> Option<Snapshot> {
    Snapshot::newest_point(ours).cloned().filter(|point| {
        matches!(point.kind, SnapshotKind::Point { epoch, .. } if epoch == present_epoch)
            && !theirs.iter().any(|other| other.is(point))
    })
}

/// The points to delete once the replica has confirmed one. If the comparison found a difference, that one goes too, so that
/// the next round has no base and compares everything.
pub fn outdated(ours: &[Snapshot], confirmed: SnapshotId, is_equal: bool) -> Vec<SnapshotId> {
    let points = ours.iter().filter(|snapshot| snapshot.is_point()).map(|point| point.id);
    points.filter(|id| *id != confirmed || !is_equal).collect()
}

/// After a failover, marks the users' snapshots that the new owner may lack, so that this node hands them in.
pub async fn mark_unsent(pools: &Pools, vm: VmId, complete: &[Snapshot]) -> Result<(), VolumeError> {
    // A point is sent after all that is older, and only the oldest one is sure to have arrived.
    let sent = complete.iter().find(|snapshot| snapshot.is_point()).map_or(0, |oldest| oldest.number);
    for later in complete.iter().filter(|snapshot| snapshot.is_lasting() && snapshot.number > sent) {
        pools.describe(vm, &Snapshot { kind: SnapshotKind::LostWrites, ..later.clone() }).await?;
    }
    Ok(())
}
