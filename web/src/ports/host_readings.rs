//! What monitoring systems watch on a node's host. The daemon reads it; `/metrics` shows it.

use std::collections::BTreeMap;
use waifud_model::{size::ByteSize, time::Timestamp};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostReadings {
    /// The file systems that waifud uses, each once.
    pub disks: Vec<DiskSpace>,
    pub pools: super::PoolReadings,
    /// When this node's certificates expire, by what they are for: `peers` or `https`.
    pub certificates: BTreeMap<&'static str, Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    /// A directory of waifud on it.
    pub directory: String,
    /// How many bytes can still be written.
    pub free: ByteSize,
    pub size: ByteSize,
}
