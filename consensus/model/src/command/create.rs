//! The command that creates a VM, or restores a deleted one.

use crate::{
    expiry::Expiry,
    forward::Ports,
    ids::{Generation, NodeId, VmId},
    migration::Moves,
    name::VmName,
    storage::DiskHistory,
    time::Timestamp,
    vm::{Desired, Mac, Phase, Vm, VmSpec},
};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateVm {
    pub id: VmId,
    pub name: VmName,
    pub node: NodeId,
    pub spec: VmSpec,
    /// The power state it starts with.
    pub desired: Desired,
    /// What to keep of a deleted VM that is being restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub past: Option<PreservedState>,
    /// The most VMs that the node may have. With more, other requests have chosen it at the same moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside_at_most: Option<u32>,
    /// The address that it must get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// Ports of all hosts that lead to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forwards: Vec<Ports>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
}

/// What a restored VM keeps from before its deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreservedState {
    /// Its address, if that is still free.
    pub ip: Ipv4Addr,
    pub generation: Generation,
    /// See [`Vm::instance`].
    pub instance: u32,
    /// See [`Vm::disk_life`].
    pub disk_life: u32,
    /// See [`Vm::reboots`].
    pub reboots: u32,
    /// See [`Vm::history`].
    #[serde(default, skip_serializing_if = "DiskHistory::is_empty")]
    pub history: DiskHistory,
    /// See [`Moves::epoch`]. Other nodes remember it, and would take a lower one for a replaced owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u32>,
}

impl From<&Vm> for PreservedState {
    fn from(vm: &Vm) -> Self {
        let Vm { ip, generation, instance, disk_life, reboots, .. } = *vm;
        Self {
            ip,
            generation,
            instance,
            disk_life,
            reboots,
            history: vm.history.clone(),
            epoch: Some(vm.moves.epoch).filter(|epoch| *epoch > 0),
        }
    }
}

impl CreateVm {
    /// The VM in its first generation, with the address `ip`.
    pub fn record(&self, ip: Ipv4Addr, created_at: Timestamp) -> Vm {
        let past = self.past.as_ref();
        Vm {
            id: self.id,
            name: self.name.clone(),
            node: self.node,
            spec: self.spec.clone(),
            desired: self.desired,
            phase: Phase::Live,
            ip,
            mac: past.and_then(|past| past.history.identity).map_or(Mac::of(ip), |identity| identity.mac),
            generation: past.map_or(Generation::FIRST, |past| past.generation.next()),
            instance: past.map_or(1, |past| past.instance),
            disk_life: past.map_or(1, |past| past.disk_life),
            reboots: past.map_or(0, |past| past.reboots),
            grace: None,
            power_at: None,
            delete_now: false,
            cd_boot: None,
            removal: None,
            expiry: self.expiry,
            history: past.map(|past| past.history.clone()).unwrap_or_default(),
            moves: Moves { epoch: past.and_then(|past| past.epoch).unwrap_or(0), ..Moves::default() },
            created_at,
        }
    }
}
