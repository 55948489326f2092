//! What guests and nodes really use, as opposed to what is allocated.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::size::ByteSize;

/// The query of `GET /vms/{name}/usage` and `GET /nodes/{name}/usage`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct UsageQuery {
    /// How far back: `hour` (the default), `day` or `week`.
    #[serde(default)]
    #[param(inline)]
    pub span: UsageSpan,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UsageSpan {
    #[default]
    Hour,
    Day,
    Week,
}

/// The last hour, day or week of a guest or a node. For a node, disks and network are the sums of its guests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct UsageHistory {
    /// The time between two measurements.
    pub interval_seconds: u64,
    /// Oldest first. There are none for times at which the guest was off.
    pub samples: Vec<UsageSample>,
}

/// One measurement, or the average of those of an interval. Rates are averages since the previous one. What could not be measured is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageSample {
    /// When it was made.
    pub at: Time,
    /// In percent of all the guest's CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u8>,
    /// The bytes that the guest's kernel could not give to another program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory: Option<ByteSize>,
    /// The bytes a second that it read from all disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_read: Option<u64>,
    /// The bytes a second that it wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_write: Option<u64>,
    /// The bytes a second that it received on all network cards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net_in: Option<u64>,
    /// The bytes a second that it sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net_out: Option<u64>,
}

/// What all programs of a node use, guests included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeUsage {
    /// In percent of all its hardware threads.
    pub cpu: u8,
    /// The bytes that its kernel could not give to another program.
    #[schema(value_type = u64)]
    pub memory: ByteSize,
}
