//! The port to the devices, the time zones and the sockets of this node's machine.

use async_trait::async_trait;
use std::fmt;
use waifud_api::{
    device::{DeviceChoice, FoundDevice},
    problem::ProblemCode,
};
use waifud_model::{
    forward::Forward,
    hardware::TimeZone,
    host::{DeviceSource, Host},
    name::DeviceName,
    vm::Mac,
};

/// No call changes anything. `host` is from this node's record.
#[async_trait]
pub trait HostHardware: Send + Sync + fmt::Debug {
    async fn scan(&self, host: Host) -> Result<Vec<FoundDevice>, String>;

    /// What the name will stand for, or why no VM can have that device.
    async fn choose(
        &self,
        host: Host,
        name: DeviceName,
        choice: DeviceChoice,
    ) -> Result<DeviceSource, (ProblemCode, String)>;

    /// What uses the ports or the floating address of a forward already, if anything does. `nodes` are the MAC addresses of
    /// the hosts that may hold that address.
    async fn forward_obstacle(&self, forward: Forward, nodes: Vec<Mac>) -> Result<Option<String>, String>;

    fn time_zone(&self) -> TimeZone;

    /// The zone as the machine's database spells it; none if it has no such zone.
    fn spell_zone(&self, zone: &TimeZone) -> Option<TimeZone>;
}
