//! A simulated machine. It outlives the daemon: guests, disks, files and the clock remain when the daemon crashes.

use super::clock::WallClock;
use std::{net::Ipv4Addr, path::PathBuf, sync::Arc};
use waifud_hypervisor::fake::FakeHypervisor;
use waifud_model::{
    command::NewNode,
    digest::Fingerprint,
    ids::{NodeId, VmId},
    name::{NameError, NodeName},
    node::{Arch, Capacity},
    size::ByteSize,
};
use waifud_net::fake::FakeNetwork;
use waifud_storage::{images::fake::FakeImages, volumes::fake::FakeVolumes};

#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) name: NodeName,
    /// The host's number, counted from 1.
    pub(crate) number: u8,
    /// The daemon's files.
    pub(crate) dir: PathBuf,
    pub(crate) hypervisor: FakeHypervisor,
    pub(crate) volumes: Arc<FakeVolumes>,
    pub(crate) images: Arc<FakeImages>,
    pub(crate) network: Arc<FakeNetwork>,
    pub(crate) clock: WallClock,
    /// A domain that does not belong to waifud.
    pub(crate) foreign: VmId,
}

impl Host {
    /// A new machine with one foreign domain.
    pub(crate) fn new(number: u8, dir: PathBuf, clock: WallClock, foreign: VmId) -> Result<Self, NameError> {
        let NewNode { id, name, .. } = join_data(number)?;
        let host = Self {
            id,
            name,
            number,
            dir,
            hypervisor: FakeHypervisor::default(),
            volumes: Arc::default(),
            images: Arc::default(),
            network: Arc::default(),
            clock,
            foreign,
        };
        host.hypervisor.connect_volumes(Arc::clone(&host.volumes));
        host.hypervisor.set_clock(Arc::new(host.clock.clone()));
        host.hypervisor.add_foreign(foreign);
        Ok(host)
    }

    /// Whether the host has a domain or a disk of the VM.
    pub(crate) fn has(&self, vm: VmId) -> bool {
        self.hypervisor.state(vm).is_some() || self.volumes.has(vm)
    }
}

/// A host's data for joining the cluster. Its capacity is small, so that placement and apply must reject some VMs.
pub(crate) fn join_data(number: u8) -> Result<NewNode, NameError> {
    Ok(NewNode {
        id: NodeId::from_random(u64::from(number)),
        name: NodeName::new(format!("n{number}"))?,
        advertise: (Ipv4Addr::new(192, 0, 2, number), 7777).into(),
        fingerprint: Fingerprint([number; 32]),
        capacity: Capacity {
            cpus: 16,
            threads: 4,
            memory: ByteSize::gib(4),
            disk: ByteSize::gib(60),
            arch: Arch::X86_64,
            kvm: false,
            bridges: Vec::new(),
        },
    })
}
