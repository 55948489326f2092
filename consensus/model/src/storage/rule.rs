//! What all schedules of a VM come to: when it is due, and what is kept.

use super::{At, Interval, Keep, Schedule, ScheduleError, ScheduleTarget, Times, times::local};
use crate::{
    backup::{BackupSchedule, BootTimes},
    hardware::TimeZone,
    name::TargetName,
    time::Timestamp,
    vm::Vm,
};
use jiff::tz::TimeZoneDatabase;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

/// The rules of the time zones. They come from the machine, so `apply` calls nothing that needs them.
pub type Zones = TimeZoneDatabase;

/// All schedules of the cluster, and its time zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedules {
    pub snapshots: Vec<Schedule>,
    pub backups: Vec<BackupSchedule>,
    pub zone: TimeZone,
}

impl Schedules {
    pub fn of_snapshots(&self, vm: &Vm) -> Option<ScheduleRule> {
        let own = self.snapshots.iter().filter(|schedule| schedule.target.includes(vm));
        own.map(|schedule| schedule.rule(&self.zone).for_vm(Some(vm))).reduce(ScheduleRule::with)
    }

    /// For each target into which backups of a VM, or of the cluster's state, are made.
    pub fn of_backups(&self, vm: Option<&Vm>) -> BTreeMap<TargetName, ScheduleRule> {
        self.by_target(vm, self.covering(vm).map(|schedule| (&schedule.target, schedule)))
    }

    /// The same with the targets that get copies. These rules say what each target keeps and verifies.
    pub fn of_backups_and_copies(&self, vm: Option<&Vm>) -> BTreeMap<TargetName, ScheduleRule> {
        let made = self.covering(vm).map(|schedule| (&schedule.target, schedule));
        let copied = self.covering(vm).filter_map(|schedule| Some((schedule.copy_to.as_ref()?, schedule)));
        self.by_target(vm, made.chain(copied))
    }

    /// The targets whose backups are copied to this one.
    pub fn copied_to(&self, vm: Option<&Vm>, to: &TargetName) -> Vec<TargetName> {
        let copying = self.covering(vm).filter(|schedule| schedule.copy_to.as_ref() == Some(to));
        copying.map(|schedule| schedule.target.clone()).collect()
    }

    /// The last time for a boot test of a VM's backups, for each target that has such tests.
    pub fn boot_tests(&self, vm: &Vm, now: Timestamp, zones: &Zones) -> BTreeMap<TargetName, Timestamp> {
        let mut found = BTreeMap::new();
        for schedule in self.covering(Some(vm)) {
            let Some(BootTimes(times)) = schedule.boot_test else { continue };
            let last = times.until(times.usual_interval(), &clocks(&self.zone, zones), now).next().unwrap_or_default();
            found.entry(schedule.target.clone()).and_modify(|known| *known = last.max(*known)).or_insert(last);
        }
        found
    }

    /// The last time at which an app should have been updated.
    pub fn last_update(&self, vm: &Vm, now: Timestamp, zones: &Zones) -> Option<Timestamp> {
        let times = vm.spec.update_at.0?;
        times.until(times.usual_interval(), &clocks(&self.zone, zones), now).next()
    }

    /// The next of these times.
    pub fn next(&self, times: Times, now: Timestamp, zones: &Zones) -> Timestamp {
        times.after(times.usual_interval(), &clocks(&self.zone, zones), now)
    }

    fn covering(&self, vm: Option<&Vm>) -> impl Iterator<Item = &BackupSchedule> {
        self.backups.iter().filter(move |schedule| match (&schedule.vms, vm) {
            (Some(ScheduleTarget::Labels(_)), Some(vm)) if vm.is_job() => false,
            (Some(vms), Some(vm)) => vms.includes(vm),
            (vms, vm) => vms.is_none() && vm.is_none(),
        })
    }

    fn by_target<'a>(
        &self,
        vm: Option<&Vm>,
        all: impl Iterator<Item = (&'a TargetName, &'a BackupSchedule)>,
    ) -> BTreeMap<TargetName, ScheduleRule> {
        let mut found = BTreeMap::new();
        for (target, schedule) in all {
            let known = found.remove(target).into_iter();
            found.insert(target.clone(), known.fold(schedule.rule(&self.zone).for_vm(vm), ScheduleRule::with));
        }
        found
    }

    /// When to look at them again: at the next full minute if one has a time of day, because zones differ by whole minutes.
    pub fn pause(&self, now: Timestamp) -> std::time::Duration {
        let has_times = self.snapshots.iter().any(|one| one.at.is_some())
            || self.backups.iter().any(|one| one.at.is_some() || one.verify_at.is_some());
        std::time::Duration::from_millis(60_000 - if has_times { now.0 % 60_000 } else { 0 })
    }
}

/// A machine that lacks the zone goes on in UTC.
fn clocks(zone: &TimeZone, zones: &Zones) -> jiff::tz::TimeZone {
    zones.get(&zone.to_string()).unwrap_or(jiff::tz::TimeZone::UTC)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleRule {
    /// The shortest interval of all.
    pub every: Interval,
    pub keep: KeepRule,
    /// The shortest interval of those without a time of day.
    untimed: Option<Interval>,
    timed: Vec<(Interval, At)>,
    verify_at: Vec<Times>,
    zone: TimeZone,
}

impl ScheduleRule {
    pub fn new(every: Interval, keep: Keep, at: Option<At>, verify_at: Option<Times>, zone: &TimeZone) -> Self {
        let calendar = if at.is_some() { zone.clone() } else { TimeZone::default() };
        Self {
            every,
            keep: KeepRule::in_zone(keep, calendar),
            untimed: at.is_none().then_some(every),
            timed: Vec::from_iter(at.map(|at| (every, at))),
            verify_at: Vec::from_iter(verify_at),
            zone: zone.clone(),
        }
    }

    /// It runs at the times of both, and keeps all that one of them keeps.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            every: std::cmp::min_by_key(other.every, self.every, |every| every.length()),
            keep: self.keep.with(&other.keep),
            untimed: self.untimed.into_iter().chain(other.untimed).min_by_key(|every| every.length()),
            timed: [self.timed, other.timed].concat(),
            verify_at: [self.verify_at, other.verify_at].concat(),
            zone: self.zone,
        }
    }

    /// A VM has missed no run from before it was created.
    fn for_vm(mut self, vm: Option<&Vm>) -> Self {
        let created = vm.map(|vm| vm.created_at).unwrap_or_default();
        self.timed.iter_mut().for_each(|(_, at)| at.since = at.since.max(created));
        self
    }

    /// The time of a run that none of those `made` stands for, or else of the next one.
    pub fn next_run(&self, made: &[Timestamp], now: Timestamp, zones: &Zones) -> Timestamp {
        let clocks = clocks(&self.zone, zones);
        let untimed = self.untimed.map(|every| every.bounds(now)).map(|(last, next)| (Some(last), next));
        let timed = self.timed.iter().map(|(every, At { times, since })| {
            (times.until(*every, &clocks, now).next().filter(|last| last >= since), times.after(*every, &clocks, now))
        });
        let open = |(last, next): (Option<Timestamp>, _)| {
            last.filter(|last| !made.iter().any(|at| (last..&next).contains(&at))).unwrap_or(next)
        };
        untimed.into_iter().chain(timed).map(open).min().unwrap_or(now)
    }

    /// The first run after now, whatever was made.
    pub fn run_after(&self, now: Timestamp, zones: &Zones) -> Timestamp {
        self.next_run(&[now], now, zones)
    }

    pub fn is_due(&self, made: &[Timestamp], now: Timestamp, zones: &Zones) -> bool {
        self.next_run(made, now, zones) <= now
    }

    /// Whether two runs have passed since the newest one. A time far in the future comes from a wrong clock.
    pub fn is_overdue(&self, newest: Timestamp, now: Timestamp, zones: &Zones) -> bool {
        let clocks = clocks(&self.zone, zones);
        let runs = self.timed.iter().flat_map(|(every, at)| at.times.until(*every, &clocks, now).take(2));
        BTreeSet::from_iter(runs.filter(|run| *run > newest)).len() >= 2
            || self.untimed.is_some_and(|every| now.since(newest) >= 2 * every.length())
            || newest.since(now) >= 2 * self.every.length()
    }

    /// The last and the next time for a verification, if they are set.
    pub fn verifications(&self, now: Timestamp, zones: &Zones) -> Option<(Timestamp, Timestamp)> {
        let (clocks, all) = (clocks(&self.zone, zones), || self.verify_at.iter());
        let last = all().filter_map(|times| times.until(times.usual_interval(), &clocks, now).next()).max();
        last.zip(all().map(|times| times.after(times.usual_interval(), &clocks, now)).min())
    }
}

/// Retention rules, each with the zone whose days it counts; none for UTC. It is written `24h,7d Europe/Berlin; 4w`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeepRule(BTreeMap<TimeZone, Keep>);

impl From<Keep> for KeepRule {
    fn from(keep: Keep) -> Self {
        Self::in_zone(keep, TimeZone::default())
    }
}

impl KeepRule {
    fn in_zone(keep: Keep, zone: TimeZone) -> Self {
        let is_utc = matches!(zone.to_string().as_str(), "UTC" | "Etc/UTC");
        Self([(if is_utc { TimeZone::default() } else { zone }, keep)].into())
    }

    /// Everything that one of the two keeps.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        let mut all = self.0.clone();
        for (zone, keep) in &other.0 {
            all.entry(zone.clone()).and_modify(|known| *known = known.with(*keep)).or_insert(*keep);
        }
        Self(all)
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.with(other) == *self
    }

    /// See [`Keep::most`].
    pub fn most(&self) -> usize {
        1 + self.0.values().map(|keep| keep.most() - 1).sum::<usize>()
    }

    /// See [`Keep::kept`]. A machine that lacks a zone keeps all.
    pub fn kept(&self, times: &[Timestamp], zones: &Zones) -> BTreeSet<usize> {
        let of_zone = |(zone, keep): (&TimeZone, &Keep)| match zones.get(&zone.to_string()) {
            _ if zone.is_none() => keep.kept(times),
            Ok(clocks) => keep.kept_by(times, |at| local(at, &clocks)),
            Err(_) => (0..times.len()).collect(),
        };
        self.0.iter().flat_map(of_zone).collect()
    }
}

impl FromStr for KeepRule {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let one = |part: &str| {
            let (keep, zone) = part.split_once(' ').unwrap_or((part, ""));
            Ok((zone.parse().map_err(|_| ScheduleError::Interval(part.to_owned()))?, keep.parse()?))
        };
        text.split("; ").map(one).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for KeepRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(
            &Vec::from_iter(self.0.iter().map(|(zone, keep)| format!("{keep} {zone}").trim_end().to_owned()))
                .join("; "),
        )
    }
}

crate::stored_as_text!(KeepRule);

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_common::clock::zones;

    /// So many hours after Monday, 4 January 2027, 00:00 in UTC, which is 11:00 in Sydney.
    fn hour(number: u64) -> Timestamp {
        Timestamp(1_799_020_800_000 + number * 3_600_000)
    }

    fn rule(every: &str, at: &str) -> ScheduleRule {
        let at = at.parse().ok().map(|times| At { times, since: hour(0) });
        ScheduleRule::new(every.parse().unwrap(), "2d".parse().unwrap(), at, None, &"Australia/Sydney".parse().unwrap())
    }

    #[test]
    fn first_run_waits_for_its_time_and_missed_ones_are_made_up_once() {
        let rule = rule("1d", "03:00");
        assert_eq!([1, 16, 70].map(|now| rule.next_run(&[], hour(now), zones())), [16, 16, 64].map(hour));
        assert_eq!(rule.next_run(&[hour(70)], hour(71), zones()), hour(88));
    }

    #[test]
    fn vm_runs_at_the_times_of_all_its_schedules() {
        let rule = rule("1d", "03:00").with(rule("1d", "20:00")).with(rule("1d", ""));
        let runs = std::iter::successors(Some(hour(1)), |now| Some(rule.run_after(*now, zones())));
        assert_eq!(Vec::from_iter(runs.skip(1).take(4)), [9, 16, 24, 33].map(hour));
        assert_eq!([15, 16].map(|now| rule.is_overdue(hour(1), hour(now), zones())), [false, true]);
    }

    #[test]
    fn weekend_makes_no_schedule_of_workdays_overdue() {
        let (rule, friday) = (rule("1d", "mon-fri 12:00"), hour(4 * 24 + 1));
        assert_eq!([8 * 24, 8 * 24 + 1].map(|now| rule.is_overdue(friday, hour(now), zones())), [false, true]);
    }

    #[test]
    fn retention_counts_local_days_only_with_a_time() {
        let times = [26, 14, 12, 2].map(hour);
        let [local, utc] = [rule("1d", "03:00").keep, rule("1d", "").keep];
        assert_eq!([&local, &utc].map(|keep| keep.kept(&times, zones())), [[0, 2].into(), [0, 1].into()]);
        assert!(!local.covers(&utc) && !utc.covers(&local), "so a change waits");
        assert_eq!(local.with(&utc), "2d; 2d Australia/Sydney".parse().unwrap());
        assert_eq!("1d Mars/Olympus".parse::<KeepRule>().unwrap().kept(&times, zones()).len(), 4);
    }
}
