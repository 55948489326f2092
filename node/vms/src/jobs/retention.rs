//! Decides when a schedule takes a snapshot, and which snapshots have expired. Pure. Lists have the oldest first.

use std::{collections::BTreeSet, time::Duration};
use waifud_backup::COMPARED_WITHIN;
use waifud_common::clock::zones;
use waifud_model::{
    digest::Blake3,
    ids::SnapshotId,
    migration::Moves,
    storage::{DiskSet, KeepRule, ScheduleRule},
    time::Timestamp,
};
use waifud_storage::volumes::{CHAIN_MERGE_FROM, Snapshot, SnapshotKind, Which};

/// How long the state before a restore or recreation is kept.
pub const SAFETY_KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// How long a VM keeps the point for its return. Its disks may take twice the room meanwhile.
const RETURN_WITHIN: Duration = Duration::from_hours(7 * 24);

/// An incomplete snapshot may only wait for its pool, so it neither counts nor expires.
fn scheduled(all: &[Snapshot]) -> impl Iterator<Item = &Snapshot> {
    all.iter().rev().filter(|snapshot| snapshot.kind == SnapshotKind::Scheduled && !snapshot.incomplete)
}

/// Whether the last run lacks its snapshot.
pub(super) fn is_due(all: &[Snapshot], rule: &ScheduleRule, now: Timestamp) -> bool {
    rule.is_due(&Vec::from_iter(scheduled(all).map(|snapshot| snapshot.at)), now, zones())
}

/// The scheduled snapshots that the rule does not keep, if one more is taken at `next`.
pub(crate) fn beyond(all: &[Snapshot], keep: &KeepRule, next: Option<Timestamp>) -> Vec<SnapshotId> {
    let kept =
        keep.kept(&next.into_iter().chain(scheduled(all).map(|snapshot| snapshot.at)).collect::<Vec<_>>(), zones());
    (usize::from(next.is_some())..)
        .zip(scheduled(all))
        .filter(|(at, _)| !kept.contains(at))
        .map(|(_, snapshot)| snapshot.id)
        .collect()
}

/// The snapshots that waifud has taken for itself and no longer needs. No job of the VM is running.
pub(super) fn expired(all: &[Snapshot], now: Timestamp, run_time: u64) -> Vec<SnapshotId> {
    let is_over = |snapshot: &&Snapshot| match snapshot.kind {
        SnapshotKind::Temporary => true,
        SnapshotKind::Safety { run_time: then } => {
            now.since(snapshot.at).min(Duration::from_secs(run_time.saturating_sub(then))) >= SAFETY_KEPT_FOR
        }
        SnapshotKind::Manual
        | SnapshotKind::Scheduled
        | SnapshotKind::Point { .. }
        | SnapshotKind::LostWrites
        | SnapshotKind::Checkpoint { .. } => false,
    };
    all.iter().filter(is_over).map(|snapshot| snapshot.id).collect()
}

/// The points that neither a replica needs, nor the return to an emptied node. Later ones than the first are of returns that failed.
pub(super) fn needless_points(all: &[Snapshot], moves: &Moves, now: Timestamp) -> Vec<SnapshotId> {
    let points = all.iter().filter(|snapshot| snapshot.is_point() && moves.replica.is_none()).enumerate();
    let is_kept = |at, point: &Snapshot| at == 0 && moves.home.is_some() && now.since(point.at) < RETURN_WITHIN;
    points.filter(|(at, point)| !is_kept(*at, point)).map(|(_, point)| point.id).collect()
}

/// The newest checkpoint of each target, unless it is too old, or holds a disk that the VM no longer has in that pool.
pub(crate) fn useful_checkpoints(
    all: &[Snapshot],
    disks: &DiskSet,
    targets: &[Blake3],
    now: Timestamp,
) -> Vec<SnapshotId> {
    let places = |disks| BTreeSet::from_iter(Which::all(disks).into_iter().map(|(which, pool, _)| (which, pool)));
    let newest = |of: &Blake3| {
        all.iter().rfind(|one| matches!(one.kind, SnapshotKind::Checkpoint { target, .. } if target == *of))
    };
    let recent = targets.iter().filter_map(newest).filter(|one| !one.incomplete && now.since(one.at) < COMPARED_WITHIN);
    recent.filter(|one| places(&one.disks).is_subset(&places(disks))).map(|one| one.id).collect()
}

/// The snapshot that has to go early because it makes a `chain` of files too long: a checkpoint, or else a safety snapshot
/// other than the newest. There is room for one checkpoint beside the most snapshots that a user can have.
pub(crate) fn crowded_out<'a>(all: &'a [Snapshot], crowding: &[SnapshotId], chain: usize) -> Option<&'a Snapshot> {
    let safety = all.iter().rev().filter(|snapshot| matches!(snapshot.kind, SnapshotKind::Safety { .. }));
    let safety = safety.skip(1).filter(|snapshot| crowding.contains(&snapshot.id)).last();
    // If the oldest one went, two targets would take turns, and neither could use its own.
    let checkpoint = all.iter().rfind(|snapshot| snapshot.is_checkpoint() && crowding.contains(&snapshot.id));
    if safety.is_some() || chain > CHAIN_MERGE_FROM + 1 { checkpoint.or(safety) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SnapshotKind::{Manual, Safety, Scheduled, Temporary};
    use waifud_model::digest::Sha256;

    const DAY_S: u64 = 86_400;

    fn day(number: u64) -> Timestamp {
        Timestamp(number * DAY_S * 1000)
    }

    /// One on each day, from day 1, with that number as its id.
    fn daily(kinds: &[SnapshotKind]) -> Vec<Snapshot> {
        let one = |(number, kind): (u64, &SnapshotKind)| Snapshot {
            id: SnapshotId::from_random(number),
            name: "a".parse().unwrap(),
            number,
            at: day(number),
            kind: *kind,
            live: true,
            frozen: false,
            disks: DiskSet::of(&crate::reconcile::samples::vm(1)),
            incomplete: false,
            note: String::new(),
        };
        (1..).zip(kinds).map(one).collect()
    }

    #[test]
    fn schedule_counts_only_its_own_snapshots() {
        let all = daily(&[Manual, Scheduled, Scheduled, Manual]);
        let rule = ScheduleRule::new("1d".parse().unwrap(), "1d".parse().unwrap(), None, None, &Default::default());
        assert_eq!([0, 3, 4].map(|now| is_due(&all, &rule, day(now))), [true, false, true]);
        assert_eq!(beyond(&all, &"2d".parse().unwrap(), None), []);
        assert_eq!(beyond(&all, &"2d".parse().unwrap(), Some(day(4))), [all[1].id]);
    }

    #[test]
    fn safety_snapshot_survives_a_clock_that_jumps() {
        let all = daily(&[Safety { run_time: DAY_S }, Temporary, Manual]);
        assert_eq!(expired(&all, day(900), 7 * DAY_S), [all[1].id]);
        assert_eq!(expired(&all, day(7), 900 * DAY_S), [all[1].id]);
        assert_eq!(expired(&all, day(8), 8 * DAY_S), [all[0].id, all[1].id]);
    }

    #[test]
    fn long_chain_costs_only_older_safety_snapshots() {
        let all = daily(&[Manual, Safety { run_time: 0 }, Safety { run_time: 0 }]);
        let ids: Vec<_> = all.iter().map(|snapshot| snapshot.id).collect();
        assert_eq!(crowded_out(&all, &ids, 17), Some(&all[1]));
        assert_eq!([crowded_out(&all, &ids[..1], 17), crowded_out(&all[..2], &ids, 17)], [None, None]);
    }

    fn checkpoint(target: u8) -> SnapshotKind {
        SnapshotKind::Checkpoint { target: Blake3([target; 32]), backup: Sha256([0; 32]) }
    }

    #[test]
    fn checkpoint_gives_way_to_other_snapshots() {
        let all = daily(&[Manual, checkpoint(1), Safety { run_time: 0 }, Safety { run_time: 0 }]);
        let ids: Vec<_> = all.iter().map(|snapshot| snapshot.id).collect();
        assert_eq!(crowded_out(&all, &ids, 17), Some(&all[1]));
        assert_eq!([17, 18].map(|chain| crowded_out(&all[..3], &ids, chain)), [None, Some(&all[1])]);
        let two = daily(&[checkpoint(1), checkpoint(2)]);
        assert_eq!(crowded_out(&two, &ids, 18), Some(&two[1]));
    }

    #[test]
    fn each_target_keeps_its_newest_checkpoint_of_these_disks() {
        let all = daily(&[checkpoint(1), checkpoint(2), checkpoint(1), checkpoint(3), Manual]);
        let disks = all[0].disks.clone();
        let targets = [1, 2].map(|target| Blake3([target; 32]));
        assert_eq!(useful_checkpoints(&all, &disks, &targets, day(5)), [all[2].id, all[1].id]);
        assert_eq!(useful_checkpoints(&all, &disks, &targets, day(9)), [all[2].id]);
        let moved = DiskSet { pool: "fast".parse().unwrap(), ..disks.clone() };
        for other in [moved, DiskSet { disk_life: disks.disk_life + 1, ..disks }] {
            assert_eq!(useful_checkpoints(&all, &other, &targets, day(5)), []);
        }
    }
}
