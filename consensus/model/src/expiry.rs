//! A recorded request to delete a VM after some time.
//!
//! It belongs to the record and not to the specification, so copies, restored and undeleted VMs do not inherit it.

use crate::time::{Timestamp, seconds_in, with_unit};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, time::Duration};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub at: Timestamp,
    /// How long before that it was requested. The VM's node must also have run for so long, because its clock may jump.
    pub seconds: u32,
    /// The history of the cluster in which it was requested. Any other state may lack an extension, so the expiry waits for a
    /// person there. None if the VM's node has seen a newer record.
    pub history: Option<u64>,
}

/// A time such as `2h`, or `never`, which is the longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Life {
    Seconds(u32),
    Unlimited,
}

impl Expiry {
    /// Whether it waits for a person on a node with this history.
    pub fn waits(self, history: Option<u64>) -> bool {
        self.history.is_none() || self.history != history
    }
}

impl Life {
    /// The request, if it is made now.
    pub fn expiry(self, now: Timestamp, history: Option<u64>) -> Option<Expiry> {
        let Self::Seconds(seconds) = self else { return None };
        Some(Expiry { at: now.plus(Duration::from_secs(seconds.into())), seconds, history })
    }
}

impl FromStr for Life {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match seconds_in(text) {
            _ if text == "never" => Ok(Self::Unlimited),
            Some(seconds @ 1..) => Ok(Self::Seconds(seconds)),
            _ => Err("give a time with its unit, such as 90m, 2h or 7d; or never"),
        }
    }
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Seconds(seconds) => f.pad(&with_unit(seconds)),
            Self::Unlimited => f.pad("never"),
        }
    }
}

crate::stored_as_text!(Life);
