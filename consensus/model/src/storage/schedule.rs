//! Schedules: how often snapshots are taken, and which are kept. Without a time of day, periods are in UTC. Weeks begin on Monday.

use super::{At, ScheduleRule, Times};
use crate::{
    hardware::TimeZone,
    ids::VmId,
    labels::Labels,
    scope::Scope,
    time::{Timestamp, units_in},
    vm::Vm,
};
use jiff::Span;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, str::FromStr, time::Duration};

pub(super) const HOUR_MS: u64 = 3_600_000;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// The largest number before a unit.
const COUNT_MAX: u16 = 1000;
/// Hours, days, weeks and months.
const UNITS: [&str; 4] = ["h", "d", "w", "mo"];
/// The shortest length of each in hours.
const UNIT_HOURS: [u64; 4] = [1, 24, 7 * 24, 28 * 24];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Its VMs. Each target has at most one schedule.
    pub target: ScheduleTarget,
    /// How often a snapshot is taken.
    pub every: Interval,
    pub keep: Keep,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<At>,
}

impl Schedule {
    pub fn rule(&self, zone: &TimeZone) -> ScheduleRule {
        ScheduleRule::new(self.every, self.keep, self.at, None, zone)
    }
}

/// A schedule in the words of events.
pub fn describe(every: Interval, at: Option<Times>, keep: Keep) -> String {
    format!("every {every}{}, keep {keep}", at.map(|at| format!(" at {at}")).unwrap_or_default())
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleTarget {
    Vm(VmId),
    /// All VMs that have these labels, now or later.
    Labels(Labels),
}

impl ScheduleTarget {
    pub fn includes(&self, vm: &Vm) -> bool {
        match self {
            Self::Vm(id) => *id == vm.id,
            // A replaced VM keeps its labels only for the firewall. Their schedules would expire its snapshots.
            Self::Labels(labels) if vm.replacement().is_some() => labels.is_empty(),
            Self::Labels(labels) => vm.spec.labels.contains_all(labels),
        }
    }
}

impl fmt::Display for ScheduleTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vm(id) => id.fmt(f),
            Self::Labels(labels) => Scope::new(labels.clone()).fmt(f),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error("{0:?} is not a number from 1 to {COUNT_MAX} with h, d, w or mo, such as 7d")]
    Interval(String),
    #[error("the unit {0} is given twice")]
    Twice(&'static str),
    #[error("{0:?} is not a time of day from 00:00 to 23:59, such as 03:00, \"sat 22:30\" or \"mon-fri 18:00\"")]
    Times(String),
    #[error("{0:?} is neither days nor a time, such as sun, \"sat 22:30\" or 05:00")]
    Days(String),
}

/// A number of hours, days, weeks or months: `6h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Interval {
    pub(super) count: u16,
    /// An index of [`UNITS`].
    pub(super) unit: usize,
}

impl Interval {
    /// The number of the period of this length that contains `time`.
    pub fn period(self, Timestamp(time): Timestamp) -> u64 {
        let days = time / DAY_MS;
        // 1970 began on a Thursday.
        [time / HOUR_MS, days, (days + 3) / 7, month_of(days)][self.unit] / u64::from(self.count)
    }

    /// The beginning of that period, and of the next one.
    pub(super) fn bounds(self, now: Timestamp) -> (Timestamp, Timestamp) {
        let step = if self.unit == 0 { HOUR_MS } else { DAY_MS };
        let is_inside = |at: &u64| self.period(Timestamp(at * step)) == self.period(now);
        let first = (0..=now.0 / step).rev().take_while(is_inside).last().unwrap_or_default();
        let last = (now.0 / step..).take_while(is_inside).last().unwrap_or_default();
        (Timestamp(first * step), Timestamp((last + 1) * step))
    }

    pub fn length(self) -> Duration {
        Duration::from_hours(UNIT_HOURS[self.unit] * u64::from(self.count))
    }
}

/// The months since January 1970. Every fourth year is a leap year until 2100.
pub(super) fn month_of(days: u64) -> u64 {
    const FOUR_YEARS: u64 = 4 * 365 + 1;
    /// February 1972.
    const LEAP_MONTH: u64 = 25;
    let mut left = days % FOUR_YEARS;
    let mut month = 0;
    for length in [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31].into_iter().cycle() {
        let Some(rest) = left.checked_sub(length + u64::from(month == LEAP_MONTH)) else { break };
        left = rest;
        month += 1;
    }
    days / FOUR_YEARS * 48 + month
}

impl FromStr for Interval {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let found = units_in(text).and_then(|span| {
            let counts = [span.get_hours(), span.get_days(), span.get_weeks(), span.get_months()];
            let (unit, count) = counts.into_iter().enumerate().find(|(_, count)| *count > 0)?;
            let count = u16::try_from(count).ok().filter(|count| *count <= COUNT_MAX)?;
            let alone = [Span::hours, Span::days, Span::weeks, Span::months][unit](Span::new(), i32::from(count));
            (alone.fieldwise() == span).then_some(Self { count, unit })
        });
        found.ok_or_else(|| ScheduleError::Interval(text.chars().take(40).collect()))
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.count, UNITS[self.unit])
    }
}

/// A retention rule. `24h,7d` keeps the newest snapshot of each of the last 24 hours and 7 days that have one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Keep([u16; UNITS.len()]);

impl Keep {
    /// The largest rule.
    pub const ALL: Self = Self([COUNT_MAX; UNITS.len()]);

    /// Everything that one of the two keeps.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self(std::array::from_fn(|unit| self.0[unit].max(other.0[unit])))
    }

    pub fn covers(self, other: Self) -> bool {
        self.with(other) == self
    }

    fn rules(self) -> impl Iterator<Item = Interval> {
        self.0.into_iter().enumerate().filter(|(_, count)| *count > 0).map(|(unit, count)| Interval { count, unit })
    }

    /// How many snapshots it keeps at most. The newest one counts for all units.
    pub fn most(self) -> usize {
        1 + self.rules().map(|rule| usize::from(rule.count) - 1).sum::<usize>()
    }

    /// The positions of the snapshots to keep, among those with these times, the last one taken first. The present time
    /// does not matter, so a clock that jumps costs at most one snapshot for each unit.
    pub fn kept(self, times: &[Timestamp]) -> BTreeSet<usize> {
        self.kept_by(times, |at| at)
    }

    /// The same with the days of a zone. Hours stay as they are, because its clocks may repeat one.
    pub(super) fn kept_by(self, times: &[Timestamp], local: impl Fn(Timestamp) -> Timestamp + Copy) -> BTreeSet<usize> {
        let of_rule = |rule: Interval| {
            let mut seen = BTreeSet::new();
            let period = move |at| Interval { count: 1, ..rule }.period(if rule.unit == 0 { at } else { local(at) });
            let newest = (0..times.len()).filter(move |at| seen.insert(period(times[*at])));
            newest.take(rule.count.into())
        };
        self.rules().flat_map(of_rule).collect()
    }
}

impl FromStr for Keep {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let mut counts = [0; UNITS.len()];
        for part in text.split(',') {
            let Interval { count, unit } = part.parse()?;
            if std::mem::replace(&mut counts[unit], count) != 0 {
                return Err(ScheduleError::Twice(UNITS[unit]));
            }
        }
        Ok(Self(counts))
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.rules().map(|rule| rule.to_string()).collect::<Vec<_>>().join(","))
    }
}

crate::stored_as_text!(Interval);
crate::stored_as_text!(Keep);

#[cfg(test)]
mod tests {
    use super::*;

    /// Friday, 1 March 2024, 00:00.
    const MARCH: u64 = 1_709_251_200_000;

    #[test]
    fn periods_follow_the_calendar() {
        let begins = |every: &str, at: u64| {
            let every: Interval = every.parse().unwrap();
            every.period(Timestamp(at)) - every.period(Timestamp(at - 1)) == 1
        };
        assert!(begins("1mo", MARCH) && !begins("1mo", MARCH - DAY_MS) && begins("1mo", MARCH + 365 * DAY_MS));
        assert!(begins("1w", MARCH + 3 * DAY_MS) && !begins("1w", MARCH));
        assert!(begins("6h", MARCH + 6 * HOUR_MS) && !begins("6h", MARCH + HOUR_MS));
    }

    #[test]
    fn a_year_of_hourly_snapshots_stays_within_the_rule() {
        let keep: Keep = "6mo, 24h,7d,4w".parse().unwrap();
        assert_eq!((keep.to_string().as_str(), keep.most()), ("24h,7d,4w,6mo", 38));
        let mut times = Vec::new();
        for hour in 0..365 * 24 {
            times.insert(0, Timestamp(MARCH + hour * HOUR_MS));
            times = keep.kept(&times).into_iter().map(|at| times[at]).collect();
            assert!(times.len() <= keep.most());
        }
        assert_eq!(times[0].0 - times[23].0, 23 * HOUR_MS);
        assert_eq!(times.last().unwrap().0, MARCH + 214 * DAY_MS - HOUR_MS, "the last one of September");
    }

    #[test]
    fn a_clock_that_jumps_expires_one_snapshot() {
        for now in [0, 2 * MARCH] {
            let times = [now, MARCH + 2 * DAY_MS, MARCH + DAY_MS, MARCH].map(Timestamp);
            assert_eq!("3d".parse::<Keep>().unwrap().kept(&times), [0, 1, 2].into());
        }
    }

    #[test]
    fn unclear_rules_are_refused() {
        for text in ["", "7", "0d", "6m", "1001h", "7d,", "7d,3d", "-1d"] {
            assert!(text.parse::<Keep>().is_err(), "{text}");
        }
    }
}
