//! Decides when a backup is due, which ones expire, which one is verified, and whether a guest is covered.
//!
//! Each function takes the backups of one guest, or those of the cluster's state, in any order.

use super::{Backup, BootTest};
use crate::{
    digest::Sha256,
    name::TargetName,
    storage::{KeepRule, ScheduleRule, Zones},
    time::Timestamp,
};
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

/// How often the newest backup of a guest in each target is read completely.
pub const VERIFY_EVERY: Duration = Duration::from_hours(7 * 24);
/// Without a schedule, a backup counts as recent for this long.
const RECENT_UNSCHEDULED: Duration = Duration::from_hours(7 * 24);

/// How well a guest is covered, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    /// It has no usable backup of this cluster.
    None,
    /// The newest one is older than two runs of its schedules, or than a week without one.
    Overdue,
    /// Its last boot test has failed.
    Unbootable,
    /// No backup was verified in the last two weeks.
    Unproven,
    /// Its backups are recent and verified, but leave out disks or directories of its host.
    Partial,
    /// It has a recent backup, and a verified one.
    Ok,
}

impl Coverage {
    /// The name in the API and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Overdue => "overdue",
            Self::Unbootable => "unbootable",
            Self::Unproven => "unproven",
            Self::Partial => "partial",
            Self::Ok => "ok",
        }
    }
}

/// The order of a new backup: the time, unless a clock has gone back since an earlier one.
pub fn next_order(all: &[Backup], now: Timestamp) -> u64 {
    all.iter().map(|backup| backup.order.saturating_add(1)).fold(now.0, u64::max)
}

/// The usable backup that was made last; a foreign one only if there is no other.
pub fn newest<'a>(all: impl IntoIterator<Item = &'a Backup>) -> Option<&'a Backup> {
    all.into_iter().filter(|backup| backup.is_usable()).max_by_key(|backup| (!backup.foreign, backup.rank()))
}

/// Damaged backups neither count nor expire: parts of them may be all that is left of some day.
fn scheduled<'a>(all: &'a [Backup], target: &TargetName) -> Vec<&'a Backup> {
    let mut found: Vec<_> =
        all.iter().filter(|backup| backup.target == *target && backup.scheduled && backup.is_usable()).collect();
    found.sort_by_key(|backup| Reverse((backup.order, backup.id)));
    found
}

/// The times of the scheduled backups in a target, the last one made first.
pub fn scheduled_at(all: &[Backup], target: &TargetName) -> Vec<Timestamp> {
    scheduled(all, target).iter().map(|backup| backup.at).collect()
}

/// The scheduled backups that the rule does not keep. The one that was made last is never among them.
pub fn expired(all: &[Backup], target: &TargetName, keep: &KeepRule, zones: &Zones) -> Vec<Sha256> {
    let scheduled = scheduled(all, target);
    let kept = keep.kept(&scheduled_at(all, target), zones);
    scheduled.iter().enumerate().filter(|(at, _)| !kept.contains(at)).map(|(_, backup)| backup.id).collect()
}

/// The scheduled backups in the targets `from` that the target `to` lacks and would keep, the newest first. So a copy that has
/// expired there is not made again.
pub fn to_copy<'a>(
    all: &'a [Backup],
    from: &[TargetName],
    to: &TargetName,
    keep: &KeepRule,
    zones: &Zones,
) -> Vec<&'a Backup> {
    let there = all.iter().filter(|backup| backup.target == *to && (backup.deleted || backup.is_usable()));
    let mut known: BTreeSet<_> = there.map(Backup::original).collect();
    let mut together = scheduled(all, to);
    together.extend(from.iter().flat_map(|from| scheduled(all, from)).filter(|backup| known.insert(backup.original())));
    together.sort_by_key(|backup| Reverse(backup.rank()));
    let kept = keep.kept(&Vec::from_iter(together.iter().map(|backup| backup.at)), zones);
    kept.into_iter().map(|at| together[at]).filter(|backup| backup.target != *to).collect()
}

/// The newest backup in the target of an expiring one, changed so that it remembers the checks of that one. None if there
/// is nothing to remember. A verification is forgotten if damage was found since.
pub fn heir(all: &[Backup], expiring: &Backup) -> Option<Backup> {
    let later = || all.iter().filter(|other| other.target == expiring.target && other.order > expiring.order);
    let verified = expiring.proof.last_verified().filter(|_| later().all(|other| other.proof.damage.is_none()));
    if verified.is_none() && expiring.proof.boot_test.is_none() {
        return None;
    }
    let mut heir = newest(later())?.clone();
    let proof = &mut heir.proof;
    if verified.is_some() {
        proof.earlier_verified_at = proof.earlier_verified_at.max(verified);
        proof.earlier_booted_at = proof.earlier_booted_at.max(expiring.proof.last_booted());
    }
    proof.boot_test = BootTest::leading(proof.boot_test.iter().chain(&expiring.proof.boot_test)).cloned();
    Some(heir)
}

/// The backup in a target that has to be verified now. `last` is the last time that a schedule has set for that.
pub fn to_verify<'a>(
    all: &'a [Backup],
    target: &TargetName,
    last: Option<Timestamp>,
    now: Timestamp,
) -> Option<&'a Backup> {
    // The end of summer time makes a week longer.
    let is_recent = |at: Option<Timestamp>| {
        is_within(at, VERIFY_EVERY + Duration::from_hours(last.is_some().into()), now) && at >= last
    };
    let here = || all.iter().filter(|backup| backup.target == *target && !backup.foreign);
    let damaged = here().filter(|backup| backup.proof.damage.is_some()).map(|backup| backup.order).max();
    // Backups share their data, so after damage only a later backup proves something.
    let proves = |backup: &&Backup| damaged.is_none_or(|damaged| backup.order > damaged);
    let is_proven = here().filter(proves).any(|backup| is_recent(backup.proof.last_verified()));
    newest(here()).filter(|newest| !is_proven && !is_recent(newest.proof.verified_at))
}

/// How well the backups cover a guest with this rule for all targets together.
pub fn coverage(all: &[Backup], rule: Option<&ScheduleRule>, now: Timestamp, zones: &Zones) -> Coverage {
    let own = || all.iter().filter(|backup| !backup.foreign);
    let Some(newest) = newest(own()) else { return Coverage::None };
    let is_proven = |backup: &Backup| is_within(backup.proof.last_verified(), 2 * VERIFY_EVERY, now);
    if rule.map_or(!is_within(Some(newest.at), RECENT_UNSCHEDULED, now), |rule| rule.is_overdue(newest.at, now, zones))
    {
        Coverage::Overdue
    } else if own().any(is_proven) {
        Coverage::Ok
    } else {
        Coverage::Unproven
    }
}

/// A time far in the future comes from a wrong clock, and proves nothing.
fn is_within(at: Option<Timestamp>, span: Duration, now: Timestamp) -> bool {
    at.is_some_and(|at| now.since(at).max(at.since(now)) < span)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::{backup::Proof, size::ByteSize};
    use waifud_common::clock::zones;

    const HOUR: u64 = 3_600_000;
    /// A Monday, 00:00.
    const START: u64 = 1_709_510_400_000;

    pub(in crate::backup) fn target() -> TargetName {
        "nas".parse().unwrap()
    }

    fn rule(every: &str) -> ScheduleRule {
        ScheduleRule::new(every.parse().unwrap(), "1d".parse().unwrap(), None, None, &Default::default())
    }

    fn is_due(all: &[Backup], now: Timestamp) -> bool {
        rule("1h").is_due(&scheduled_at(all, &target()), now, zones())
    }

    fn coverage(all: &[Backup], every: Option<&str>, now: Timestamp) -> Coverage {
        super::coverage(all, every.map(rule).as_ref(), now, zones())
    }

    pub(in crate::backup) fn hour(number: u64) -> Timestamp {
        Timestamp(START + number * HOUR)
    }

    pub(in crate::backup) fn add(all: &mut Vec<Backup>, at: Timestamp) {
        let order = next_order(all, at);
        let mut id = [0; 32];
        id[..8].copy_from_slice(&order.to_le_bytes());
        all.push(Backup {
            id: Sha256(id),
            target: target(),
            of: None,
            node: "n1".parse().unwrap(),
            at,
            order,
            scheduled: true,
            disks: Default::default(),
            size: ByteSize::ZERO,
            added: ByteSize::ZERO,
            proof: Proof::default(),
            deleted: false,
            foreign: false,
            copy_of: None,
        });
    }

    pub(in crate::backup) fn expire(all: &mut Vec<Backup>, keep: &str) {
        for id in expired(all, &target(), &keep.parse().unwrap(), zones()) {
            let gone = all.remove(all.iter().position(|backup| backup.id == id).unwrap());
            if let Some(heir) = heir(all, &gone) {
                *all.last_mut().unwrap() = heir;
            }
        }
    }

    #[test]
    fn year_of_hourly_backups_stays_covered_and_within_the_rule() {
        let mut all = Vec::new();
        let mut checks = 0;
        for now in (0..365 * 24).map(hour) {
            assert!(is_due(&all, now));
            add(&mut all, now);
            assert!(!is_due(&all, now.plus(Duration::from_mins(59))));
            expire(&mut all, "24h,7d,4w,6mo");
            if let Some(id) = to_verify(&all, &target(), None, now).map(|backup| backup.id) {
                checks += 1;
                all.iter_mut().filter(|backup| backup.id == id).for_each(|backup| backup.proof.verified_at = Some(now));
            }
            assert!(all.len() <= 38);
            assert_eq!(coverage(&all, Some("1h"), now), Coverage::Ok);
        }
        assert_eq!(checks, 53);
    }

    #[test]
    fn no_backup_is_copied_twice_whatever_each_target_keeps() {
        let far: TargetName = "far".parse().unwrap();
        for (near_keeps, far_keeps) in [("24h,7d", "24h,7d"), ("24h,7d,4w", "3h,2d"), ("3h", "2h,7d,4w")] {
            let (mut all, mut copied) = (Vec::new(), BTreeSet::new());
            let rules = [(target(), near_keeps.parse().unwrap()), (far.clone(), far_keeps.parse().unwrap())];
            for now in 0..40 * 24 {
                add(&mut all, hour(now));
                // The second target is away for two days of each week.
                let wanted = if now % (7 * 24) < 48 { &[][..] } else { &[target()] };
                let copy = |backup: &Backup| {
                    assert!(copied.insert(backup.id), "{near_keeps} and {far_keeps}, in hour {now}");
                    let id = Sha256(backup.id.0.map(|byte| !byte));
                    Backup { id, target: far.clone(), copy_of: Some(backup.id), ..backup.clone() }
                };
                let copies = Vec::from_iter(to_copy(&all, wanted, &far, &rules[1].1, zones()).into_iter().map(copy));
                all.extend(copies);
                for (target, keep) in &rules {
                    let gone = expired(&all, target, keep, zones());
                    all.retain(|backup| !gone.contains(&backup.id));
                }
            }
            let last = newest(&all).unwrap();
            assert!(last.copy_of.is_none() && copied.contains(&last.id));
            assert!(scheduled_at(&all, &far).len() <= rules[1].1.most());
        }
    }

    #[test]
    fn last_backup_stays_whatever_the_clock_says() {
        let mut all = Vec::new();
        for at in [hour(0), hour(900_000), hour(1), Timestamp(0), hour(2)] {
            add(&mut all, at);
            expire(&mut all, "1h");
            assert_eq!(all.iter().map(|backup| backup.at).collect::<Vec<_>>(), [at]);
        }
    }

    #[test]
    fn damaged_and_manual_backups_neither_count_nor_expire() {
        let mut all = Vec::new();
        (0..4).for_each(|number| add(&mut all, hour(number)));
        all[0].scheduled = false;
        all[1].proof.verified_at = Some(hour(1));
        all[3].proof.damage = Some("a pack is missing".to_owned().into());
        assert_eq!(expired(&all, &target(), &"1h".parse().unwrap(), zones()), [all[1].id]);
        assert!(is_due(&all, hour(3)));
        assert_eq!(to_verify(&all, &target(), None, hour(3)), Some(&all[2]));
    }

    #[test]
    fn verification_is_due_at_its_time() {
        let mut all = Vec::new();
        add(&mut all, hour(0));
        all[0].proof.verified_at = Some(hour(2));
        let is_due = |last| to_verify(&all, &target(), Some(hour(last)), hour(4)).is_some();
        assert_eq!([1, 3].map(is_due), [false, true]);
    }

    #[test]
    fn coverage_names_the_worst_gap() {
        let daily = Some("1d");
        let mut all = Vec::new();
        assert_eq!(coverage(&all, daily, hour(0)), Coverage::None);
        add(&mut all, hour(0));
        assert_eq!([47, 48].map(|now| coverage(&all, daily, hour(now))), [Coverage::Unproven, Coverage::Overdue]);
        assert_eq!(coverage(&all, None, hour(48)), Coverage::Unproven);
    }

    #[test]
    fn foreign_backups_are_the_last_choice_and_cover_nothing() {
        let mut all = Vec::new();
        [0, 1].into_iter().for_each(|at| add(&mut all, hour(at)));
        all[1].foreign = true;
        all[1].proof.verified_at = Some(hour(1));
        assert_eq!((newest(&all), coverage(&all, None, hour(1))), (Some(&all[0]), Coverage::Unproven));
        assert_eq!((newest(&all[1..]), coverage(&all[1..], None, hour(1))), (Some(&all[1]), Coverage::None));
    }

    #[test]
    fn earlier_histories_count_only_until_they_ended() {
        let lineage = crate::backup::Lineage(vec![(7, hour(2)), (9, hour(4))]);
        let own =
            [(0, 1), (0, 3), (7, 3), (7, 5), (8, 3), (9, 5)].map(|(history, at)| lineage.includes(history, hour(at)));
        assert_eq!(own, [true, false, true, false, false, true]);
    }
}
