//! A retention rule that has become smaller takes effect only after some days, whatever the reason was.
//!
//! Whoever applies a rule first has it recorded. So the state knows the last one, even while no schedule covers the VM.

use super::{Keep, KeepRule};
use crate::{ids::VmId, name::TargetName, time::Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a larger rule stays in force.
pub const EARLIER_RULE_LASTS: Duration = Duration::from_hours(7 * 24);

/// The snapshots or backups that one rule decides about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    /// Their VM; none for the cluster's state.
    pub vm: Option<VmId>,
    /// Their target; none for snapshots.
    pub target: Option<TargetName>,
}

/// The last rule of a series.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub series: Series,
    /// What its schedules kept when this was recorded.
    pub keep: KeepRule,
    pub since: Timestamp,
    /// What is kept in addition, and until when.
    pub earlier: Option<(KeepRule, Timestamp)>,
}

/// How the present rule of a series is recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleChange {
    /// It follows the recorded one, if there is one.
    Usual,
    /// It would delete something. If no rule is recorded, that was kept by an unknown one.
    Costly,
    /// The node remembers that this was kept since that time. A recorded rule from before it is that of an older state.
    Forgotten(KeepRule, Timestamp),
    /// A user wants it to take effect at once.
    Now,
}

impl Retention {
    /// The record after the rule has become `keep`.
    pub fn after(known: Option<Self>, series: Series, keep: KeepRule, change: RuleChange, now: Timestamp) -> Self {
        let until = now.plus(EARLIER_RULE_LASTS);
        let earlier = match (known, change) {
            (_, RuleChange::Now) | (None, RuleChange::Usual) => None,
            (None, RuleChange::Costly) => Some((Keep::ALL.into(), until)),
            (None, RuleChange::Forgotten(kept, _)) => Some((kept, until)),
            (Some(known), RuleChange::Forgotten(kept, since)) if known.since < since => {
                Some((kept.with(&known.in_force(now)), until))
            }
            (Some(known), _) if keep.covers(&known.keep) => known.earlier,
            (Some(known), _) => Some((known.in_force(now), until)),
        };
        let earlier = earlier.filter(|(earlier, until)| now < *until && !keep.covers(earlier));
        Self { series, keep, since: now, earlier }
    }

    pub fn in_force(&self, now: Timestamp) -> KeepRule {
        let earlier = self.earlier.as_ref().filter(|(_, until)| now < *until);
        self.keep.with(earlier.map_or(&self.keep, |(earlier, _)| earlier))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rule in force on each day, after these rules were set on these days.
    fn in_force(rules: &[(u64, &str, &RuleChange)], days: [u64; 2]) -> [String; 2] {
        let day = |number: u64| Timestamp(number * 86_400_000);
        let after = |known, (at, keep, change): &(u64, &str, &RuleChange)| {
            Some(Retention::after(
                known,
                Series { vm: None, target: None },
                keep.parse().unwrap(),
                (*change).clone(),
                day(*at),
            ))
        };
        let record = rules.iter().fold(None, after).unwrap();
        days.map(|at| record.in_force(day(at)).to_string())
    }

    #[test]
    fn smaller_rule_waits_seven_days() {
        use RuleChange::{Costly, Forgotten, Now, Usual};
        let (long, short) = ((0, "7d,4w", &Usual), (100, "2d", &Costly));
        assert_eq!(in_force(&[long, short], [106, 107]), ["7d,4w", "2d"]);
        assert_eq!(in_force(&[long, short, (105, "2d", &Costly)], [106, 107]), ["7d,4w", "2d"], "it is not prolonged");
        assert_eq!(in_force(&[long, short, (105, "1d", &Usual)], [111, 112]), ["7d,4w", "1d"]);
        assert_eq!(in_force(&[long, short, (101, "2d", &Now)], [101, 107]), ["2d", "2d"]);
        assert_eq!(in_force(&[long, (1, "24h", &Usual)], [7, 8]), ["24h,7d,4w", "24h"]);
        assert_eq!(in_force(&[short], [106, 107]), [Keep::ALL.to_string(), "2d".to_owned()]);
        let moved = [(0, "7d Asia/Tokyo", &Usual), (100, "7d Europe/Berlin", &Usual)];
        assert_eq!(in_force(&moved, [106, 107]), ["7d Asia/Tokyo; 7d Europe/Berlin", "7d Europe/Berlin"]);
        let forgotten = [(0, "2d", &Usual), (100, "2d", &Forgotten("7d".parse().unwrap(), Timestamp(1)))];
        assert_eq!(in_force(&forgotten, [106, 107]), ["7d", "2d"]);
        assert_eq!(in_force(&[forgotten[0], (99, "2d", &Now), forgotten[1]], [100, 107]), ["2d", "2d"]);
    }
}
