//! The results of booting backups for a test, and when the next test is due.

use super::{Backup, newest};
use crate::{
    digest::Sha256,
    name::{NodeName, TargetName},
    storage::{ScheduleError, Times},
    time::Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

/// How long a guest may take. Without a network, cloud-init and systemd each wait for minutes.
pub const BOOTS_WITHIN: Duration = Duration::from_mins(15);

/// When a schedule boots its backups. Days alone mean 05:00, which is after most backups of the night.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BootTimes(pub Times);

impl FromStr for BootTimes {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let has_time = text.contains(':') || text.trim().is_empty();
        let times = if has_time { text.parse() } else { format!("{text} 05:00").parse() };
        times.map(Self).map_err(|_| ScheduleError::Days(text.chars().take(40).collect()))
    }
}

impl fmt::Display for BootTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

crate::stored_as_text!(BootTimes);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootOutcome {
    Passed,
    Failed(String),
    /// It could not be tried, which says nothing about the backup.
    Skipped(String),
}

impl BootOutcome {
    /// The name in the API and in events.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed(_) => "failed",
            Self::Skipped(_) => "skipped",
        }
    }

    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Passed => None,
            Self::Failed(why) | Self::Skipped(why) => Some(why),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootTest {
    /// The backup that was tested, and its [order](Backup::order). When it expires, a later one keeps this record.
    pub backup: Sha256,
    pub order: u64,
    pub at: Timestamp,
    pub outcome: BootOutcome,
    /// The node that has a picture of the screen.
    pub screen_on: Option<NodeName>,
}

impl BootTest {
    pub const fn has_failed(&self) -> bool {
        matches!(self.outcome, BootOutcome::Failed(_))
    }

    pub const fn is_skipped(&self) -> bool {
        matches!(self.outcome, BootOutcome::Skipped(_))
    }

    /// The last test of the newest backup that has one. A skipped test never hides a failure.
    pub fn leading<'a>(all: impl Iterator<Item = &'a Self> + Clone) -> Option<&'a Self> {
        let rank = |test: &&Self| (test.order, test.at);
        let tried = all.clone().filter(|test| !test.is_skipped()).max_by_key(rank);
        tried.filter(|test| test.has_failed()).or_else(|| all.max_by_key(rank))
    }
}

fn tests_of(all: &[Backup]) -> impl Iterator<Item = &BootTest> + Clone {
    all.iter().filter(|backup| !backup.foreign && !backup.deleted).filter_map(|backup| backup.proof.boot_test.as_ref())
}

/// The [leading](BootTest::leading) test among the backups of a guest.
pub fn last_boot_test(all: &[Backup]) -> Option<&BootTest> {
    BootTest::leading(tests_of(all))
}

/// The backup of a guest that has to be booted now. `times` has the last time that its schedules set, for each target.
pub fn to_boot<'a>(all: &'a [Backup], times: &BTreeMap<TargetName, Timestamp>) -> Option<&'a Backup> {
    let last = times.values().max()?;
    if tests_of(all).any(|test| !test.is_skipped() && test.at >= *last) {
        return None;
    }
    newest(all.iter().filter(|backup| !backup.foreign && times.contains_key(&backup.target)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::policy::tests::{add, expire, hour, target};

    fn tested(backup: &mut Backup, at: u64, outcome: BootOutcome) {
        let test = BootTest { backup: backup.id, order: backup.order, at: hour(at), outcome, screen_on: None };
        backup.proof.boot_test = Some(test);
    }

    #[test]
    fn days_need_no_time() {
        let shown = |text: &str| text.parse::<BootTimes>().ok().map(|times| times.to_string());
        assert_eq!(shown("sun").unwrap(), "sun 05:00");
        assert_eq!(shown("Mon-Fri").unwrap(), "mon-fri 05:00");
        assert_eq!(shown("sat 22:30").unwrap(), "sat 22:30");
        assert_eq!(["", "weekly", "sun 25:00"].map(shown), [None, None, None]);
    }

    #[test]
    fn each_time_has_one_test_also_if_its_backup_expires() {
        let mut all = Vec::new();
        let due = |all: &[Backup], last| to_boot(all, &[(target(), hour(last))].into()).map(|backup| backup.at);
        assert_eq!(due(&all, 0), None);
        (0..2).for_each(|at| add(&mut all, hour(at)));
        assert_eq!(due(&all, 1), Some(hour(1)));
        tested(&mut all[1], 1, BootOutcome::Skipped("no room".to_owned()));
        assert_eq!(due(&all, 1), Some(hour(1)));
        tested(&mut all[1], 2, BootOutcome::Failed("no answer".to_owned()));
        add(&mut all, hour(3));
        expire(&mut all, "1h");
        assert_eq!((all.len(), due(&all, 1), due(&all, 3)), (1, None, Some(hour(3))));
        assert!(last_boot_test(&all).unwrap().has_failed());
    }

    #[test]
    fn only_a_backup_that_is_no_older_clears_a_failure() {
        let mut all = Vec::new();
        (0..3).for_each(|at| add(&mut all, hour(at)));
        tested(&mut all[1], 3, BootOutcome::Failed("no answer".to_owned()));
        tested(&mut all[0], 4, BootOutcome::Passed);
        tested(&mut all[2], 5, BootOutcome::Skipped("no room".to_owned()));
        assert!(last_boot_test(&all).unwrap().has_failed());
        tested(&mut all[2], 6, BootOutcome::Passed);
        expire(&mut all, "1h");
        assert_eq!(last_boot_test(&all).unwrap().outcome, BootOutcome::Passed);
    }
}
