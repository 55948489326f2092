//! The clock times at which a schedule runs.

use super::schedule::{DAY_MS, HOUR_MS, Interval, ScheduleError, month_of};
use crate::time::Timestamp;
use jiff::tz::{Offset, TimeZone};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, str::FromStr, time::Duration};

const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const MINUTE_MS: u64 = 60_000;

/// A time of day, perhaps on some days of the week: `03:00`, `mon-fri 22:30`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Times {
    minute: u16,
    /// One bit for each day, from Monday on. Zero if none is named.
    days: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct At {
    pub times: Times,
    /// When they were set. No run before that was missed.
    pub since: Timestamp,
}

impl Times {
    /// The interval of a schedule that states none.
    pub const fn usual_interval(self) -> Interval {
        Interval { count: 1, unit: if self.days.count_ones() == 1 { 2 } else { 1 } }
    }

    /// Fails unless the runs of this interval fall on these times.
    pub const fn check(self, Interval { count, unit }: Interval) -> Result<(), &'static str> {
        match unit {
            0 if !24_u16.is_multiple_of(count) => {
                Err("it needs an interval of 1, 2, 3, 4, 6, 8 or 12 hours, or a day or more")
            }
            1 if count > 1 && self.days != 0 => {
                Err("days of the week need an interval of hours, one day, weeks or months")
            }
            _ => Ok(()),
        }
    }

    pub(super) const fn on_all_days(self) -> Self {
        Self { days: 0, ..self }
    }

    /// The longest time between two runs of this interval.
    pub(super) fn longest_pause(self, every: Interval) -> Duration {
        if self.days == 0 {
            return every.length();
        }
        let left_out_from = |first: u64| (first..first + 7).take_while(|day| self.days >> (day % 7) & 1 == 0).count();
        let left_out = (0..7).map(left_out_from).max().unwrap_or_default() as u64;
        match every.unit {
            0 | 1 => every.length() + Duration::from_hours(24 * left_out),
            _ => every.length() - Duration::from_hours(24 * (6 - left_out)),
        }
    }

    /// The runs until `now`, the last one first.
    pub(super) fn until(self, every: Interval, zone: &TimeZone, now: Timestamp) -> impl Iterator<Item = Timestamp> {
        let days = (0..=now.0 / DAY_MS + 1).rev();
        days.flat_map(move |day| self.on(day, every, zone).into_iter().rev()).filter(move |at| *at <= now)
    }

    pub(super) fn after(self, every: Interval, zone: &TimeZone, now: Timestamp) -> Timestamp {
        // More than the longest interval.
        let days = ((now.0 / DAY_MS).saturating_sub(1)..).take(40_000);
        days.flat_map(|day| self.on(day, every, zone)).find(|at| *at > now).unwrap_or(Timestamp(u64::MAX))
    }

    /// The runs of a local day, counted from 1970. A time that summer time leaves out is an hour later. One that it repeats
    /// counts the first time, unless there is a run in every hour.
    fn on(self, day: u64, every: Interval, zone: &TimeZone) -> BTreeSet<Timestamp> {
        let Interval { count, unit } = every;
        let weekday = (day + 3) % 7;
        let (is_named, has_days) = (self.days >> weekday & 1 == 1, self.days != 0);
        let is_in_first = |days| day < days || month_of(day - days) != month_of(day);
        let is_its_day = match unit {
            2 if !has_days => weekday == 0,
            3 => is_in_first(if has_days { 7 } else { 1 }),
            _ => true,
        };
        let first_of_period = Interval { count: 1, unit }.period(Timestamp(day * DAY_MS)).is_multiple_of(count.into());
        if !is_its_day || (has_days && !is_named) || (unit > 0 && !first_of_period) {
            return BTreeSet::new();
        }
        let step = if unit == 0 { u64::from(count) * HOUR_MS } else { DAY_MS };
        let mut found = BTreeSet::new();
        for of_day in (u64::from(self.minute) * MINUTE_MS % step..DAY_MS).step_by(step as usize) {
            let wall = zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(instant(Timestamp(day * DAY_MS + of_day))));
            let runs = [wall.compatible().ok(), wall.later().ok().filter(|_| step == HOUR_MS)];
            found
                .extend(runs.into_iter().flatten().filter_map(|at| at.as_millisecond().try_into().ok()).map(Timestamp));
        }
        found
    }
}

fn instant(Timestamp(at): Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(at.cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}

/// The time at which clocks in UTC show what those of the zone show at this one.
pub(super) fn local(at: Timestamp, zone: &TimeZone) -> Timestamp {
    Timestamp(at.0.saturating_add_signed(i64::from(zone.to_offset(instant(at)).seconds()) * 1000))
}

impl FromStr for Times {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let lower = text.trim().to_lowercase();
        let (names, time) = lower.rsplit_once([' ', ',']).unwrap_or(("", &lower));
        let day = |name: &str| DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(name));
        let parse = || {
            let (hour, minute) = time.split_once(':').filter(|(_, minute)| minute.len() == 2)?;
            let below = |text: &str, end| text.parse::<u16>().ok().filter(|number| *number < end);
            let mut days = 0;
            for range in names.split([',', ' ']).filter(|range| !range.is_empty()) {
                let (first, last) = range.split_once("..").or(range.split_once('-')).unwrap_or((range, range));
                let (first, last) = (day(first)?, day(last)?);
                (0..=(last + 7 - first) % 7).for_each(|later| days |= 1 << ((first + later) % 7));
            }
            Some(Self { minute: below(hour, 24)? * 60 + below(minute, 60)?, days })
        };
        parse().ok_or_else(|| ScheduleError::Times(text.chars().take(40).collect()))
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = Vec::from_iter((0..7).filter(|day| self.days >> day & 1 == 1).map(|day| &DAYS[day][..3]));
        let is_range =
            days.len() > 2 && (self.days >> self.days.trailing_zeros()).trailing_ones() as usize == days.len();
        let days = if is_range { format!("{}-{}", days[0], days[days.len() - 1]) } else { days.join(",") };
        f.pad(format!("{days} {:02}:{:02}", self.minute / 60, self.minute % 60).trim_start())
    }
}

crate::stored_as_text!(Times);

#[cfg(test)]
mod tests {
    use super::*;

    /// The next runs in Berlin after this local time.
    fn runs(times: &str, every: &str, from: &str, count: usize) -> String {
        let (zone, times) =
            (crate::storage::Zones::from_env().get("Europe/Berlin").unwrap(), times.parse::<Times>().unwrap());
        let every = every.parse().unwrap();
        let mut now = Timestamp(zone.to_timestamp(from.parse().unwrap()).unwrap().as_millisecond().cast_unsigned());
        let next = |_| {
            now = times.after(every, &zone, now);
            assert_eq!(times.until(every, &zone, now).next(), Some(now));
            instant(now).to_zoned_datetime(zone.clone()).strftime("%m-%d %H:%M%:z").to_string().replace(":00", "")
        };
        Vec::from_iter((0..count).map(next)).join(", ")
    }

    #[test]
    fn summer_time_neither_skips_nor_doubles_a_run() {
        assert_eq!(runs("02:30", "1d", "2027-03-27", 3), "03-27 02:30+01, 03-28 03:30+02, 03-29 02:30+02");
        assert_eq!(runs("02:30", "1d", "2027-10-30", 3), "10-30 02:30+02, 10-31 02:30+02, 11-01 02:30+01");
        assert_eq!(runs("00:30", "1h", "2027-03-28T01:00", 3), "03-28 01:30+01, 03-28 03:30+02, 03-28 04:30+02");
        assert_eq!(runs("00:30", "1h", "2027-10-31T02:00", 3), "10-31 02:30+02, 10-31 02:30+01, 10-31 03:30+01");
    }

    #[test]
    fn days_and_intervals_go_together() {
        assert_eq!(runs("fri-sat 22:15", "1d", "2027-01-04", 3), "01-08 22:15+01, 01-09 22:15+01, 01-15 22:15+01");
        assert_eq!(runs("15:15", "12h", "2027-01-04", 2), "01-04 03:15+01, 01-04 15:15+01");
        assert_eq!(runs("00:15", "1w", "2027-01-05", 2), "01-11 00:15+01, 01-18 00:15+01");
        assert_eq!(runs("00:15", "1mo", "2027-01-05", 2), "02-01 00:15+01, 03-01 00:15+01");
        assert_eq!(runs("sun 00:15", "1mo", "2027-01-05", 2), "02-07 00:15+01, 03-07 00:15+01");
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, shown) in [
            ("3:00", "03:00"),
            ("mon,tue,wed 01:00", "mon-wed 01:00"),
            ("Sat..Mon 23:59", "mon,sat,sun 23:59"),
            ("tuesday, thu,04:05", "tue,thu 04:05"),
        ] {
            assert_eq!(text.parse::<Times>().unwrap().to_string(), shown);
        }
        for text in ["", "3", "3pm", "24:00", "03:60", "3:5", "mo 03:00", "sat", "03:00 04:00"] {
            assert!(text.parse::<Times>().unwrap_err().to_string().contains("from 00:00 to 23:59"), "{text}");
        }
    }
}
