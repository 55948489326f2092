//! The VMs that this node has placed and the cluster has not recorded yet. Without them, requests at the same moment would
//! all choose the same node.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering},
    },
};
use waifud_common::mutex::lock;
use waifud_model::{
    ids::{NodeId, VmId},
    placement::{Candidate, Decision, PlacementError, QEMU_MEMORY, Request, place},
    vm::Allocation,
};

type Placed = BTreeMap<VmId, (NodeId, Allocation)>;

#[derive(Debug, Default)]
pub struct Placing(Mutex<Placed>);

/// One VM, which counts for other requests until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    placing: &'a Placing,
    pub(crate) vm: VmId,
    /// These may be recorded, and leave the list, after the state was read without them.
    earlier: Placed,
    /// The number of other VMs on the chosen node.
    beside: AtomicU32,
}

impl Placing {
    /// Must be called before the state is read.
    pub(crate) fn begin(&self, vm: VmId) -> Turn<'_> {
        Turn { placing: self, vm, earlier: lock(&self.0).clone(), beside: AtomicU32::new(0) }
    }
}

impl Turn<'_> {
    /// Chooses a node. The other VMs may never be recorded, so they are no reason for a refusal.
    pub(crate) fn place(&self, request: &Request, candidates: &[Candidate]) -> Result<Decision, PlacementError> {
        let mut placed = lock(&self.placing.0);
        placed.remove(&self.vm);
        let mut loaded = candidates.to_vec();
        let earlier = self.earlier.iter().filter(|(vm, _)| !placed.contains_key(vm));
        for (_, (node, taken)) in placed.iter().chain(earlier) {
            if let Some(Candidate { reserved, .. }) = loaded.iter_mut().find(|candidate| candidate.id == *node) {
                reserved.cpus += u64::from(taken.cpus);
                reserved.memory = reserved.memory + taken.memory + QEMU_MEMORY;
                reserved.disk = reserved.disk + taken.disk;
                reserved.vms += 1;
            }
        }
        let decision = place(request, &loaded).or_else(|_| place(request, candidates))?;
        let Request { cpus, memory, disk, .. } = *request;
        let chosen = loaded.iter().find(|candidate| candidate.id == decision.node);
        self.beside.store(chosen.map_or(0, |chosen| chosen.reserved.vms), Ordering::Relaxed);
        placed.insert(self.vm, (decision.node, Allocation { cpus, memory, disk }));
        Ok(decision)
    }

    /// The most VMs that the chosen node may have when this one is recorded. Only the cluster knows those that other nodes
    /// have placed. On a node with many VMs, a few more are not worth another try.
    pub(crate) fn beside_at_most(&self) -> u32 {
        let beside = self.beside.load(Ordering::Relaxed);
        beside + beside / 4
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        lock(&self.placing.0).remove(&self.vm);
    }
}
