//! Moves running guests between hosts. The hypervisor opens no network connection for it: the caller carries the bytes.

use super::{Cause, HypervisorError, Line};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};
use tokio::sync::mpsc;
use waifud_model::{ids::VmId, size::ByteSize};
use waifud_storage::volumes::Volume;

type Result<T> = std::result::Result<T, HypervisorError>;

#[async_trait]
pub trait Migrations {
    async fn host_facts(&self, vm: VmId) -> Result<HostFacts>;

    /// Why this host cannot start a guest with the CPU, the machine type and the firmware in this XML of a domain.
    async fn start_obstacle(&self, domain: &str) -> Result<Option<Cause>>;

    /// Sends a guest to another host, where it stays paused. Each connection that this needs is given to `channels`, and
    /// must be joined with one from [`Self::accept_channel`] there. Returns how long the guest has stood still.
    ///
    /// Closing the connections ends the move. After a failure, the guest may have left or not.
    async fn send_guest(&self, vm: VmId, outbound: Outbound, channels: Channels) -> Result<Duration>;

    async fn accept_channel(&self, vm: VmId, channel: Channel) -> Result<Box<dyn Line>>;

    /// The bytes that were sent, and all bytes; none if the guest is not being sent.
    async fn sending(&self, vm: VmId) -> Result<Option<(ByteSize, ByteSize)>>;

    /// Waits until the guest is no longer being sent, and removes the sockets of its move, on either host.
    async fn end_migration(&self, vm: VmId) -> Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Channel {
    /// Between the two hypervisors. It is opened first.
    Control,
    Memory,
    /// One connection for each disk.
    Disks,
}

pub type Channels = mpsc::UnboundedSender<(Channel, Box<dyn Line>)>;

/// What a guest has on the other host, by its paths here.
#[derive(Debug, Clone)]
pub struct Outbound {
    /// Its disks and its seed.
    pub volumes: BTreeMap<PathBuf, Volume>,
    /// Those of the disks that the two hosts share.
    pub shared: BTreeSet<PathBuf>,
    /// Its CD and its console's log.
    pub files: BTreeMap<PathBuf, PathBuf>,
    /// Whether that host has all but the files that the guest writes to.
    pub only_tops: bool,
    /// That of the other host.
    pub io_uring: super::IoUring,
    /// The most bytes per second.
    pub rate: Option<ByteSize>,
}

/// What decides whether a running guest can move between two hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HostFacts {
    pub uuid: String,
    /// QEMU's major and minor version.
    pub qemu: (u32, u32),
    pub cpu_vendor: String,
    /// The closest named model, and the features beyond it.
    pub cpu: (String, BTreeSet<String>),
    pub machines: BTreeSet<String>,
    /// The machine type that the guest has here, if it is on.
    pub guest_machine: Option<String>,
    /// That guest, for [`Migrations::start_obstacle`] on the other host.
    #[serde(skip)]
    pub guest: Option<super::Element>,
}
