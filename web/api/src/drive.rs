//! The drives of hosts, and the arrays on them.

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use waifud_model::{
    name::{DeviceName, NodeName, PoolName},
    size::ByteSize,
};

/// A drive, an md array or a ZFS pool, as its host last reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Drive {
    /// Its host.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// The kernel's name, such as `sda` or `md0`, which may change at a boot; or `zfs:POOL`.
    pub name: String,
    /// For an array, its level.
    pub model: String,
    /// Its serial number, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// In bytes. Absent for a ZFS pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub size: Option<ByteSize>,
    /// What it says of itself.
    #[serde(flatten)]
    pub reading: DriveReading,
    /// waifud's pools on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub pools: Vec<PoolName>,
    /// The host's devices that stand for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub devices: Vec<DeviceName>,
}

/// The state of a [`Drive`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct DriveReading {
    /// The verdict.
    pub health: DriveHealth,
    /// Its reason, as text for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// How much of its rated writes it has had, in percent. That can be more than 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wear: Option<u32>,
    /// In degrees Celsius. Absent while it sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub temperature: Option<i32>,
    /// True if it sleeps, so that the other values are from before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asleep: bool,
}

/// `failing` is a drive's own verdict. `degraded` is an array that lacks a drive, or does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DriveHealth {
    Ok,
    Warning,
    Degraded,
    Failing,
    #[default]
    #[serde(other)]
    Unknown,
}

impl Drive {
    /// Whether the data on it may be lost soon.
    pub const fn is_at_risk(&self) -> bool {
        matches!(self.reading.health, DriveHealth::Degraded | DriveHealth::Failing)
    }

    /// What stays the same after a boot.
    pub fn id(&self) -> &str {
        self.serial.as_deref().unwrap_or(&self.name)
    }

    /// How a person finds it.
    pub fn label(&self) -> String {
        let serial = self.serial.as_ref().map(|serial| format!(", serial number {serial}")).unwrap_or_default();
        format!("{} ({}{serial})", self.name, self.model)
    }
}

impl fmt::Display for DriveHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
            Self::Unknown => "unknown",
        })
    }
}
