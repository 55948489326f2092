//! What a guest's operating system expects of its hardware.

use super::devices::{DeviceError, parse};
use crate::cloud_init::Datasource;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum GuestOs {
    #[default]
    Other,
    Windows,
}

impl GuestOs {
    pub const ALL: [Self; 2] = [Self::Other, Self::Windows];

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
    pub const fn is_other(&self) -> bool {
        matches!(self, Self::Other)
    }

    /// Whether a new VM gets virtio-mem. With the datasource `ec2`, a guest has neither the agent nor the script that bring new
    /// memory online.
    pub fn suits_virtio_mem(self, datasource: Datasource) -> bool {
        self.is_other() && datasource != Datasource::Ec2
    }
}

impl fmt::Display for GuestOs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(if self.is_other() { "other" } else { "windows" })
    }
}

impl FromStr for GuestOs {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        parse(&Self::ALL, text)
    }
}

crate::stored_as_text!(GuestOs);

/// A name of the time zone database, such as `Europe/Berlin`; empty for none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeZone(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("that is no time zone; use a name such as Europe/Berlin, from timedatectl list-timezones")]
pub struct TimeZoneError;

impl TimeZone {
    pub const fn is_none(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for TimeZone {
    type Err = TimeZoneError;

    fn from_str(text: &str) -> Result<Self, TimeZoneError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/_+-".contains(c);
        let is_valid = text.len() <= 64 && text.chars().all(is_allowed) && !text.starts_with('/');
        is_valid.then(|| Self(text.to_owned())).ok_or(TimeZoneError)
    }
}

impl fmt::Display for TimeZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

crate::stored_as_text!(TimeZone);
