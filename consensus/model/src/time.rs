//! Wall-clock time in the log, and spans of time as text. The leader stamps the log; no clock is read here.

use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::Duration;
pub use waifud_common::clock::Timestamp;

const UNITS: [(&str, u32); 4] = [("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)];

/// The grammar of all spans of time: `90s`, `1h 30m`, `1.5h`, `2 weeks`, `6mo`. `12:00:00` could be a time of day, and
/// `1,000h` one hour, so these are refused.
pub(crate) fn units_in(text: &str) -> Option<Span> {
    let is_unclear =
        text.contains(':') || text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b',');
    text.trim().parse().ok().filter(|span: &Span| !span.is_negative() && !is_unclear)
}

/// Reads a span of time. A day has 24 hours, a month 30 days, and a year 365.
pub fn span_in(text: &str) -> Option<Duration> {
    let span = units_in(text)?;
    let days = i64::from(span.get_years()) * 365 + i64::from(span.get_months()) * 30;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    (rest + SignedDuration::from_hours(days * 24)).try_into().ok()
}

/// Reads a span of whole seconds.
pub fn seconds_in(text: &str) -> Option<u32> {
    span_in(text).filter(|span| span.subsec_nanos() == 0)?.as_secs().try_into().ok()
}

/// Writes seconds in the largest unit that divides them: `90s`, `2m`.
pub fn with_unit(seconds: u32) -> String {
    let (unit, length) = UNITS.into_iter().find(|(_, length)| seconds.is_multiple_of(*length)).unwrap_or(("s", 1));
    format!("{}{unit}", seconds / length)
}

#[cfg(test)]
mod tests {
    use crate::{expiry::Life, lease::MaxLoss, storage::Interval};

    #[test]
    fn all_settings_read_the_same_spans() {
        for (text, shown) in
            [("36h", "36h"), (" 2 days", "2d"), ("2w", "14d"), ("6mo", "180d"), ("1h 30m", "90m"), ("1.5h", "90m")]
        {
            assert_eq!(text.parse::<Life>().unwrap().to_string(), shown);
            assert_eq!(text.parse::<MaxLoss>().unwrap().to_string(), shown);
        }
        for (text, shown) in [("36 hours", "36h"), (" 2 days", "2d"), ("1week", "1w"), ("6 months", "6mo")] {
            assert_eq!(text.parse::<Interval>().unwrap().to_string(), shown);
        }
        for text in ["", "90", "6M", "-1h", "1h ago", "12:00:00", "1,000h", "1h 1ms", "999y"] {
            assert!(text.parse::<Life>().is_err() && text.parse::<Interval>().is_err(), "{text}");
        }
    }
}
