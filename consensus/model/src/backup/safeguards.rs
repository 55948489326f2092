//! What a schedule does with its backups besides making them: boot tests, and copies in a second target.

use super::BootTimes;
use crate::name::TargetName;
use std::fmt;

/// Like [`Terms`](crate::storage::Terms), a request may name only some.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Safeguards {
    pub boot_test: Option<BootTimes>,
    pub copy_to: Option<TargetName>,
}

impl Safeguards {
    pub const fn is_empty(&self) -> bool {
        self.boot_test.is_none() && self.copy_to.is_none()
    }

    /// These, with the old ones for all that they do not name.
    #[must_use]
    pub fn over(self, old: &Self) -> Self {
        Self { boot_test: self.boot_test.or(old.boot_test), copy_to: self.copy_to.or_else(|| old.copy_to.clone()) }
    }

    /// Whether these lack one of the old ones.
    pub const fn protect_less(&self, old: &Self) -> bool {
        (old.boot_test.is_some() && self.boot_test.is_none()) || (old.copy_to.is_some() && self.copy_to.is_none())
    }
}

/// Continues the description of a schedule.
impl fmt::Display for Safeguards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.boot_test.map_or(Ok(()), |at| write!(f, ", boot test at {at}"))?;
        self.copy_to.as_ref().map_or(Ok(()), |to| write!(f, ", copy to {to}"))
    }
}
