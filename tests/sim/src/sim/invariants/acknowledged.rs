//! Acknowledged writes are in every replica that has applied them, until another request replaces them. Deleted VMs never
//! return.

use super::{ClusterView, Invariant, Replica};
use crate::sim::oracle::Oracle;
use std::collections::BTreeMap;
use waifud_model::{
    ids::VmId,
    vm::{Phase, Vm},
};

/// Where each VM was seen in the log.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    /// The last index at which a VM existed.
    seen: BTreeMap<VmId, u64>,
    /// The first later index at which it did not exist.
    gone: BTreeMap<VmId, u64>,
}

impl Invariant for Acknowledged {
    fn name(&self) -> &'static str {
        "acknowledged writes are not lost"
    }

    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String> {
        for replica in view.replicas {
            let problem = creates(replica, view.oracle)
                .or_else(|| deletes(replica, view.oracle))
                .or_else(|| changes(replica, view.oracle))
                .or_else(|| templates(replica, view.oracle))
                .or_else(|| self.resurrected(replica));
            if let Some(problem) = problem {
                return Err(format!("on {} at index {}: {problem}", replica.node, replica.index));
            }
        }
        Ok(())
    }
}

fn creates(replica: &Replica, oracle: &Oracle) -> Option<String> {
    oracle.created().filter(|(index, _)| *index <= replica.index).find_map(|(index, acked)| {
        let same = |vm: &Vm| {
            (vm.node, vm.ip, vm.mac, vm.created_at) == (acked.node, acked.ip, acked.mac, acked.created_at)
                && (*vm.last_name() == acked.name || oracle.renamed.contains(&vm.id))
        };
        match replica.state.vms.get(&acked.id) {
            Some(vm) if same(vm) => None,
            Some(vm) => Some(format!("acknowledged at {index} as {acked:?}, but now {vm:?}")),
            None if oracle.deletes.contains_key(&acked.id) => None,
            None => Some(format!("VM {} was acknowledged at {index} and never deleted, but is missing", acked.id)),
        }
    })
}

fn deletes(replica: &Replica, oracle: &Oracle) -> Option<String> {
    oracle.deletes.iter().find_map(|(vm, accepted)| {
        let index = accepted.filter(|index| *index <= replica.index)?;
        let record = replica.state.vms.get(vm)?;
        (record.phase == Phase::Live).then(|| format!("VM {vm} is live, although its deletion was accepted at {index}"))
    })
}

/// Every change creates a generation, except deletions, power commands that change nothing, and the end of a boot from the CD.
fn changes(replica: &Replica, oracle: &Oracle) -> Option<String> {
    oracle.changes.iter().filter(|(_, (index, _))| *index <= replica.index).find_map(|(vm, (index, acked))| {
        // `creates` checks whether the VM exists.
        let record = replica.state.vms.get(vm)?;
        let lost = record.generation < acked.generation;
        let mut undeleted = Vm { name: record.last_name().clone(), phase: acked.phase, ..record.clone() };
        undeleted.history.deletion = None;
        undeleted.cd_boot = undeleted.cd_boot.or(acked.cd_boot);
        let same = Vm { power_at: acked.power_at, ..undeleted } == *acked;
        let changed = record.generation == acked.generation && !same;
        (lost || changed).then(|| format!("at {index} VM {vm} became {acked:?}, but now it is {record:?}"))
    })
}

fn templates(replica: &Replica, oracle: &Oracle) -> Option<String> {
    oracle.templates().filter(|(index, _)| *index <= replica.index).find_map(|(index, acked)| {
        let exists = replica.state.templates.contains_key(&(acked.template.clone(), acked.version));
        (!exists).then(|| format!("{}@{} was acknowledged at {index}, but is missing", acked.template, acked.version))
    })
}

impl Acknowledged {
    fn resurrected(&mut self, replica: &Replica) -> Option<String> {
        let vms = &replica.state.vms;
        let index = replica.index;
        if let Some((vm, gone)) = self.gone.iter().find(|(vm, gone)| vms.contains_key(vm) && index >= **gone) {
            return Some(format!("VM {vm} was gone at {gone} and exists again"));
        }
        for vm in vms.keys() {
            let last = self.seen.entry(*vm).or_insert(index);
            *last = index.max(*last);
        }
        for (vm, _) in self.seen.iter().filter(|(vm, last)| !vms.contains_key(vm) && index > **last) {
            let first = self.gone.entry(*vm).or_insert(index);
            *first = index.min(*first);
        }
        None
    }
}
