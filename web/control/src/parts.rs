//! What all decisions share: the replicated state, the ports, and what this node remembers between two rounds.

use crate::{
    ports::{
        BackupTargets, Backups, Clock, DiskStatus, Doctor, Downloads, Failovers, Images, Moves, NodeSeen, Observed,
        Observer, Random, Reconciler,
    },
    power::Power,
    templates::upstreams::Upstreams,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use waifud_api::problem::Problem;
use waifud_consensus::Handle;
use waifud_model::{
    ids::{NodeId, VmId},
    name::NodeName,
};
use waifud_tasks::{Periodic, Tasks};

pub type Control = Arc<Parts>;

#[derive(Debug, Clone)]
pub struct Parts {
    /// This node.
    pub node: NodeId,
    pub name: NodeName,
    pub consensus: Handle,
    pub observer: Arc<dyn Observer>,
    pub images: Arc<dyn Images>,
    pub downloads: Arc<dyn Downloads>,
    /// This node's settings for the catalog and for refreshes, and what it remembers of them.
    pub upstreams: Arc<Upstreams>,
    pub disk_status: Arc<dyn DiskStatus>,
    pub moves: Arc<dyn Moves>,
    pub failovers: Arc<dyn Failovers>,
    pub backups: Arc<dyn Backups>,
    pub backup_targets: Arc<dyn BackupTargets>,
    pub reconciler: Arc<dyn Reconciler>,
    pub power: Arc<Power>,
    /// This node's running and finished tasks.
    pub tasks: Tasks,
    pub periodic: Periodic,
    pub doctor: Arc<dyn Doctor>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    /// Why VMs of lost nodes did not fail over at this node's last try.
    pub stuck_failovers: Arc<Mutex<BTreeMap<VmId, Problem>>>,
    /// How long all nodes must run a new version before the cluster uses its features. A node that has been silent for
    /// this long is not waited for.
    pub upgrade_after: Duration,
}

impl Parts {
    /// The newest observations of all nodes.
    pub fn observed(&self) -> Arc<Observed> {
        let mut observed = self.observer.observed().borrow().clone();
        // The generations of another history would pass for those of this one.
        let own = observed.seen(self.node).and_then(|seen| seen.history);
        let is_parted = |seen: &NodeSeen| are_parted(own, seen.history);
        if observed.nodes.values().any(|seen| is_parted(seen)) {
            let parted = Arc::make_mut(&mut observed).nodes.values_mut().filter(|seen| is_parted(seen));
            parted.for_each(|seen| Arc::make_mut(seen).vms.clear());
        }
        observed
    }

    /// Whether that node follows another history than this one.
    pub fn is_parted_from(&self, node: NodeId) -> bool {
        let observed = self.observed();
        let history = |node| observed.seen(node)?.history;
        are_parted(history(self.node), history(node))
    }
}

/// A node that has no copy of the state yet is parted from no other.
fn are_parted(own: Option<u64>, theirs: Option<u64>) -> bool {
    own.zip(theirs).is_some_and(|(own, theirs)| own != theirs)
}
