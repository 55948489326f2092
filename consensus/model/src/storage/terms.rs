//! What a request makes of the schedule that exists, for snapshots and backups alike.

use super::{Interval, Keep, Times};
use std::{fmt, time::Duration};

const WEEK: Duration = Duration::from_hours(7 * 24);

/// The parts of a schedule that a person chooses. A request may name only some.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Terms {
    pub every: Option<Interval>,
    pub keep: Option<Keep>,
    pub at: Option<Times>,
    pub verify_at: Option<Times>,
}

impl Terms {
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// These terms, with the old ones for all that they do not name.
    #[must_use]
    pub fn over(self, old: Self) -> Self {
        // A time and a rule are a whole schedule, which runs at least on each of its days.
        let implied = self.at.filter(|_| self.keep.is_some()).map(Times::usual_interval);
        let every = self.every.or(old.every.into_iter().chain(implied).min_by_key(|every| every.length()));
        let old_at = match self.every {
            Some(every) if self.every != old.every => {
                // Old days of the week would make it run less often than was asked for.
                let at = if every.length() < WEEK { old.at.map(Times::on_all_days) } else { old.at };
                at.filter(|at| at.check(every).is_ok())
            }
            _ => old.at,
        };
        Self {
            every,
            keep: self.keep.or(old.keep),
            at: self.at.or(old_at),
            verify_at: self.verify_at.or(old.verify_at),
        }
    }

    /// Whether it runs or verifies less often than the old schedule, or does not keep all that that one keeps.
    pub fn protects_less(self, old: Self) -> bool {
        let pause =
            |terms: Self| terms.every.map(|every| terms.at.map_or(every.length(), |at| at.longest_pause(every)));
        let unverified = |terms: Self| terms.verify_at.map_or(WEEK, |at| at.longest_pause(at.usual_interval()));
        self.every.map(Interval::length) > old.every.map(Interval::length)
            || pause(self) > pause(old)
            || unverified(self) > unverified(old)
            || self.keep.zip(old.keep).is_some_and(|(keep, old)| !keep.covers(old))
    }
}

impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((every, keep)) = self.every.zip(self.keep) else { return f.write_str("none") };
        f.write_str(&super::describe(every, self.at, keep))?;
        self.verify_at.map_or(Ok(()), |at| write!(f, ", verify at {at}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `every|keep|at|verify_at`.
    fn terms(text: &str) -> Terms {
        let part = |number| text.split('|').nth(number).unwrap_or_default();
        Terms {
            every: part(0).parse().ok(),
            keep: part(1).parse().ok(),
            at: part(2).parse().ok(),
            verify_at: part(3).parse().ok(),
        }
    }

    #[test]
    fn parts_that_are_not_named_stay() {
        for (old, named, new) in [
            ("", "|7d|sun 03:00", "1w|7d|sun 03:00"),
            ("1d|7d|03:00|sun 05:00", "|7d,4w", "1d|7d,4w|03:00|sun 05:00"),
            ("1d|7d|mon-fri 03:00", "1d|9d", "1d|9d|mon-fri 03:00"),
            ("1h|24h", "|24h|00:30", "1h|24h|00:30"),
            ("1mo|6mo|04:00", "||03:00", "1mo|6mo|03:00"),
            ("1mo|6mo|04:00", "|7d|03:00", "1d|7d|03:00"),
            ("1w|4w|sun 03:00", "1d", "1d|4w|03:00"),
            ("1w|4w|sun 03:00", "1mo", "1mo|4w|sun 03:00"),
            ("1d|7d|03:00", "5h", "5h|7d"),
        ] {
            assert_eq!(terms(named).over(terms(old)), terms(new), "{named} over {old}");
        }
    }

    #[test]
    fn rarer_runs_and_smaller_rules_protect_less() {
        let old = terms("1d|7d|03:00|05:00");
        for less in
            ["1mo|7d,12mo|04:00|05:00", "1d|7d|mon-fri 03:00|05:00", "1h|7d|sun 03:00|05:00", "1d|4w||05:00", "1d|7d"]
        {
            assert!(terms(less).protects_less(old), "{less}");
        }
        for enough in ["1d|7d|03:00|05:00", "1d|7d,4w||06:00", "6h|7d|04:00|05:00"] {
            assert!(!terms(enough).protects_less(old), "{enough}");
        }
        assert!(!terms("1w|4w|sat 03:00").protects_less(terms("1w|4w")));
        assert!(terms("1w|4w|sat 03:00").protects_less(terms("1w|4w|wed,sat 03:00")));
    }
}
