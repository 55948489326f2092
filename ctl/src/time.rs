//! Formats and parses times and time spans.

use crate::exit::Failure;
use jiff::{civil, tz::TimeZone};
use std::time::Duration;
use waifud_api::{event::Since, time::Time};
use waifud_model::time::{Timestamp, span_in};

pub(crate) fn now() -> Time {
    Time(Timestamp(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)))
}

/// A time span in its largest unit: `42s`, `12min`, `3h`, `41d`.
pub(crate) fn short_span(span: Duration) -> String {
    match span.as_secs() {
        s @ 0..60 => format!("{s}s"),
        s @ 60..3600 => format!("{}min", s / 60),
        s @ 3600..86_400 => format!("{}h", s / 3600),
        s => format!("{}d", s / 86_400),
    }
}

/// How long a step took: `0.1s`, `9.8s`, `83s`.
pub(crate) fn elapsed(span: Duration) -> String {
    if span < Duration::from_secs(60) { format!("{:.1}s", span.as_secs_f64()) } else { format!("{}s", span.as_secs()) }
}

/// Parses a time span. A number without a unit is seconds.
pub(crate) fn parse_span(text: &str) -> Result<Duration, String> {
    let span = text.parse().ok().map(Duration::from_secs).or_else(|| span_in(text));
    span.ok_or_else(|| format!("{text:?} is not a time span; write it like 90s, 5m, 1h or 7d"))
}

/// Parses the time between two rounds of a replica, as seconds.
pub(crate) fn parse_every(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(parse_span(text)?.as_secs())
        .ok()
        .filter(|seconds| waifud_model::replica::EVERY.contains(seconds));
    seconds.ok_or_else(|| format!("{text:?} is not between 10s and 1d"))
}

/// A number up to the days of a year is probably meant in days, or in minutes.
const DAYS: u64 = 366;

/// Parses how long a token is valid. Refuses a small number without a unit, which would mean seconds.
pub(crate) fn parse_validity(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(number @ 1..=DAYS) => Err(format!("{number} without a unit means seconds; write {number}d, or {number}s")),
        _ => parse_span(text),
    }
}

/// The time as clocks here show it: `2026-03-01 12:30:00`. [`moment`] parses it.
pub(crate) fn clock(at: Time) -> String {
    clock_in(at, &TimeZone::system())
}

fn clock_in(at: Time, zone: &TimeZone) -> String {
    local(at, zone).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// The date and the time that clocks in a zone show.
pub(crate) fn local(Time(Timestamp(at)): Time, zone: &TimeZone) -> civil::DateTime {
    let at = i64::try_from(at).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    zone.to_datetime(at.unwrap_or(jiff::Timestamp::MAX))
}

/// Parses a day without a time: `2026-03-01`, `today`, `yesterday`, `tuesday` or `tue`. A weekday is the last one before today.
pub(crate) fn parse_day(text: &str, today: civil::Date) -> Option<civil::Date> {
    let text = text.trim().to_ascii_lowercase();
    let is_named =
        |day: &civil::Date| ["%A", "%a"].iter().any(|name| day.strftime(name).to_string().to_lowercase() == text);
    match text.as_str() {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        // The parser of dates also takes a time, and drops it.
        _ => text.parse().ok().filter(|day: &civil::Date| day.to_string() == text).or_else(|| {
            std::iter::successors(today.yesterday().ok(), |day| day.yesterday().ok()).take(7).find(is_named)
        }),
    }
}

/// Parses a time as clocks here show it, with or without the date: `2026-03-01 12:30`, `12:30`. Without the date, it is
/// the last time before `now` when they showed it.
fn parse_clock(text: &str, now: Time, zone: &TimeZone) -> Option<Time> {
    let at = |local: civil::DateTime| {
        let at = local.to_zoned_datetime(zone.clone()).ok()?.timestamp().as_millisecond();
        u64::try_from(at).ok().map(|ms| Time(Timestamp(ms)))
    };
    if let Ok(local) = text.parse() {
        return at(local);
    }
    let time: civil::Time = text.parse().ok().filter(|_| text.contains(':'))?;
    let now_here = zone.to_datetime(jiff::Timestamp::from_millisecond(i64::try_from(now.0.0).ok()?).ok()?);
    let today = now_here.date();
    at(if time <= now_here.time() { today.to_datetime(time) } else { today.yesterday().ok()?.to_datetime(time) })
}

/// Parses a time, an event, or a time span before `now`. A number without a unit is an event.
pub(crate) fn moment(text: &str, now: Time) -> Result<Since, Failure> {
    if let Ok(since) = text.parse() {
        return Ok(since);
    }
    if let Some(at) = parse_clock(text.trim(), now, &TimeZone::system()) {
        return Ok(Since::Time(at));
    }
    let span = parse_span(text).map_err(|_| {
        let forms = "\"2026-03-01 12:00\", 12:00, 2026-03-01T12:00:00Z, 1h, or 812.0";
        Failure::Usage(format!("{text:?} is not a time, time span or event; write {forms}"))
    })?;
    let before = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    Ok(Since::Time(Time(Timestamp(now.0.0.saturating_sub(before)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spans_are_parsed_and_shown() {
        for (text, seconds, shown) in [
            ("0", 0, "0s"),
            ("90", 90, "1min"),
            ("59s", 59, "59s"),
            ("5m", 300, "5min"),
            ("1h 30m", 5400, "1h"),
            ("7d", 604_800, "7d"),
        ] {
            let span = parse_span(text).unwrap();
            assert_eq!((span.as_secs(), short_span(span).as_str()), (seconds, shown), "{text}");
        }
        for bad in ["", "soon", "-5m", "5 parsecs", "99999999999999999999d"] {
            assert!(parse_span(bad).is_err(), "{bad}");
        }
        assert_eq!(elapsed(Duration::from_millis(9_840)), "9.8s");
        assert_eq!(elapsed(Duration::from_secs(83)), "83s");
    }

    #[test]
    fn times_spans_and_events_are_parsed() {
        let now = Time(Timestamp(1_760_000_000_000));
        assert_eq!(moment("1h", now).unwrap().to_string(), "2025-10-09T07:53:20.000Z");
        assert_eq!(moment("812.0", now).unwrap().to_string(), "812.0");
        assert_eq!(moment("2026-03-01T12:00:00Z", now).unwrap().to_string(), "2026-03-01T12:00:00.000Z");
        assert!(moment("yesterday", now).is_err());
    }

    #[test]
    fn clock_times_are_local() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        // 08:53:20 in UTC.
        let now = Time(Timestamp(1_760_000_000_000));
        assert_eq!(clock_in(now, &zone), "2025-10-09 10:53:20");
        for (text, at) in [
            ("2025-10-09 10:53:20", "2025-10-09T08:53:20.000Z"),
            ("2026-12-18 15:00", "2026-12-18T13:00:00.000Z"),
            ("2026-12-18T15:00:00", "2026-12-18T13:00:00.000Z"),
            ("2026-12-18", "2026-12-17T22:00:00.000Z"),
            ("10:00", "2025-10-09T08:00:00.000Z"),
            ("11:00", "2025-10-08T09:00:00.000Z"),
        ] {
            assert_eq!(parse_clock(text, now, &zone).map(|at| at.to_string()).as_deref(), Some(at), "{text}");
        }
        for other in ["", "1h", "7d", "25:00", "yesterday", "2026-13-01"] {
            assert_eq!(parse_clock(other, now, &zone), None, "{other}");
        }
        let shown = clock(now);
        assert_eq!(moment(&shown, now).unwrap().to_string(), "2025-10-09T08:53:20.000Z", "{shown}");
    }

    #[test]
    fn weekday_is_the_last_one_before_today() {
        let friday = civil::date(2027, 1, 1);
        let day = |text| parse_day(text, friday).map(|day| day.to_string());
        for (text, date) in [
            ("today", "2027-01-01"),
            ("yesterday", "2026-12-31"),
            ("Tuesday", "2026-12-29"),
            ("sat", "2026-12-26"),
            ("friday", "2026-12-25"),
            ("2026-03-01", "2026-03-01"),
        ] {
            assert_eq!(day(text).as_deref(), Some(date), "{text}");
        }
        for other in ["", "2d", "latest", "20260301", "2026-02-30", "2026-03-01 00:00", "2026-03-01T00:00:00Z"] {
            assert_eq!(day(other), None, "{other}");
        }
    }

    #[test]
    fn small_number_is_no_validity() {
        assert_eq!(parse_validity("30").unwrap_err(), "30 without a unit means seconds; write 30d, or 30s");
        assert_eq!(parse_validity("3600"), Ok(Duration::from_secs(3600)));
        assert_eq!(parse_validity("30s"), Ok(Duration::from_secs(30)));
        assert!(parse_validity("soon").is_err());
    }
}
