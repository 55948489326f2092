//! Decides when a schedule takes a snapshot, and which snapshots have expired. Pure. Lists have the oldest first.

use std::time::Duration;
use waifud_model::{
    ids::SnapshotId,
    storage::{Interval, Keep},
    time::Timestamp,
};
use waifud_storage::volumes::{Snapshot, SnapshotKind};

/// How long the state before a restore or recreation is kept.
pub(crate) const SAFETY_KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// An incomplete snapshot may only wait for its pool, so it neither counts nor expires.
fn scheduled(all: &[Snapshot]) -> impl Iterator<Item = &Snapshot> {
    all.iter().rev().filter(|snapshot| snapshot.kind == SnapshotKind::Scheduled && !snapshot.incomplete)
}

/// Whether the present period lacks its snapshot.
pub(super) fn is_due(all: &[Snapshot], every: Interval, now: Timestamp) -> bool {
    scheduled(all).all(|snapshot| every.period(snapshot.at) != every.period(now))
}

/// The scheduled snapshots that the rule does not keep, if one more is taken at `next`.
pub(super) fn beyond(all: &[Snapshot], keep: Keep, next: Option<Timestamp>) -> Vec<SnapshotId> {
    let kept = keep.kept(&next.into_iter().chain(scheduled(all).map(|snapshot| snapshot.at)).collect::<Vec<_>>());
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
        SnapshotKind::Manual | SnapshotKind::Scheduled | SnapshotKind::Point { .. } | SnapshotKind::Stranded => false,
    };
    all.iter().filter(is_over).map(|snapshot| snapshot.id).collect()
}

/// The safety snapshot that has to go early because it makes a chain too long. The newest one stays.
pub(super) fn crowded_out<'a>(all: &'a [Snapshot], crowding: &[SnapshotId]) -> Option<&'a Snapshot> {
    let safety = all.iter().rev().filter(|snapshot| matches!(snapshot.kind, SnapshotKind::Safety { .. }));
    safety.skip(1).filter(|snapshot| crowding.contains(&snapshot.id)).last()
}

#[cfg(test)]
mod tests {
    use super::*;
    use SnapshotKind::{Manual, Safety, Scheduled, Temporary};
    use waifud_model::storage::DiskSet;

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
        assert_eq!([0, 3, 4].map(|now| is_due(&all, "1d".parse().unwrap(), day(now))), [true, false, true]);
        assert_eq!(beyond(&all, "2d".parse().unwrap(), None), []);
        assert_eq!(beyond(&all, "2d".parse().unwrap(), Some(day(4))), [all[1].id]);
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
        assert_eq!(crowded_out(&all, &ids), Some(&all[1]));
        assert_eq!([crowded_out(&all, &ids[..1]), crowded_out(&all[..2], &ids)], [None, None]);
    }
}
