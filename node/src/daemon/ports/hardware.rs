//! Gives the web crate the devices, the time zones and the sockets of this machine.

use super::storage::NodeStorage;
use crate::{config::Config, guests::forwards};
use async_trait::async_trait;
use std::path::PathBuf;
use tokio::task::spawn_blocking;
use waifud_api::{
    device::{DeviceChoice, FoundDevice},
    problem::ProblemCode,
};
use waifud_common::causes::chain;
use waifud_control::ports::HostHardware;
use waifud_hypervisor::devices;
use waifud_model::{
    forward::Forward,
    hardware::TimeZone,
    host::{DeviceSource, Host},
    name::DeviceName,
    vm::Mac,
};

#[derive(Debug)]
pub(crate) struct MachineHardware {
    data_dir: PathBuf,
    storage: NodeStorage,
    bridge: String,
}

impl MachineHardware {
    pub(crate) fn new(config: &Config, storage: NodeStorage) -> Self {
        Self { data_dir: config.node.data_dir.clone(), storage, bridge: config.network.bridge.clone() }
    }
}

#[async_trait]
impl HostHardware for MachineHardware {
    async fn scan(&self, host: Host) -> Result<Vec<FoundDevice>, String> {
        spawn_blocking(move || devices::scan(&host)).await.map_err(|error| error.to_string())
    }

    async fn choose(
        &self,
        host: Host,
        name: DeviceName,
        choice: DeviceChoice,
    ) -> Result<DeviceSource, (ProblemCode, String)> {
        let jobs = self.storage.jobs().await.map_err(|error| (ProblemCode::Internal, error.to_string()))?;
        let pools = jobs.pools.settings().into_iter().filter(|pool| pool.kind.has_files());
        let own_dirs = Vec::from_iter([self.data_dir.clone()].into_iter().chain(pools.map(|pool| pool.place.into())));
        spawn_blocking(move || devices::choose(&host, &name, &choice, &own_dirs))
            .await
            .map_err(|error| (ProblemCode::Internal, error.to_string()))?
    }

    async fn forward_obstacle(&self, forward: Forward, nodes: Vec<Mac>) -> Result<Option<String>, String> {
        forwards::obstacle(&self.bridge, &forward, &nodes).await.map_err(|error| chain(&*error))
    }

    fn time_zone(&self) -> TimeZone {
        crate::host::clock::own_zone()
    }

    fn spell_zone(&self, zone: &TimeZone) -> Option<TimeZone> {
        jiff::tz::TimeZone::get(&zone.to_string()).ok()?.iana_name()?.parse().ok()
    }
}
