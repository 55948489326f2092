//! What is wrong with a backup.
//!
//! The log, the state and the API have it as one text, as they were released. Only this file knows that format, whose bytes must
//! not change.

use serde::{Deserialize, Serialize};
use std::fmt;

const VANISHED: &str = "it has vanished from its target, and waifud did not delete it";
const DIFFERS: &str = "it differs from the VM's disks where no write was reported. Either it lacks a write, as may other backups \
                       of the last week, or the node's storage has changed data and this backup has the right version. \
                       Check the guest's files and the node's disks before you delete it";
const ALSO: &str = ". Also, ";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Damage {
    /// Its target no longer has it.
    Vanished,
    /// Its successor has found a change in the data that it would have skipped.
    Differs,
    /// A check has failed with this error.
    Broken(String),
    BrokenAndDiffers(String),
}

impl Damage {
    pub const fn differs(&self) -> bool {
        matches!(self, Self::Differs | Self::BrokenAndDiffers(_))
    }

    pub const fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_) | Self::BrokenAndDiffers(_))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vanished => f.write_str(VANISHED),
            Self::Differs => f.write_str(DIFFERS),
            Self::Broken(why) => f.write_str(why),
            Self::BrokenAndDiffers(why) => write!(f, "{why}{ALSO}{DIFFERS}"),
        }
    }
}

impl From<String> for Damage {
    fn from(text: String) -> Self {
        match text.as_str() {
            VANISHED => Self::Vanished,
            DIFFERS => Self::Differs,
            other => match other.strip_suffix(DIFFERS).and_then(|rest| rest.strip_suffix(ALSO)) {
                Some(why) => Self::BrokenAndDiffers(why.to_owned()),
                None => Self::Broken(text),
            },
        }
    }
}

impl From<Damage> for String {
    fn from(damage: Damage) -> Self {
        damage.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_stored_as_its_text() {
        let why = || "a pack is missing".to_owned();
        for damage in [Damage::Vanished, Damage::Differs, Damage::Broken(why()), Damage::BrokenAndDiffers(why())] {
            let stored = serde_json::to_value(&damage).unwrap();
            assert_eq!(stored, damage.to_string());
            assert_eq!(serde_json::from_value::<Damage>(stored).unwrap(), damage);
        }
    }
}
