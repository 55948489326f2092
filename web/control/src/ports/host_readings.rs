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

/// What a guest has used since its QEMU started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestCounters {
    pub cpu: std::time::Duration,
    /// What its kernel could not give to another program, if it says so.
    pub memory: Option<ByteSize>,
    /// The bytes that it has read, written, received and sent.
    pub traffic: [Option<u64>; 4],
}
