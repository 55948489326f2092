//! The shared state of request handlers: the replicated state and the ports.
//!
//! [`App`] exists because axum's state is a single value. Prefer to pass the two or three fields that an operation
//! needs.

pub(crate) mod digest;
pub(crate) mod exposition;
pub(crate) mod metrics;
pub(crate) mod placing;
pub(crate) mod quorum_status;
pub(crate) mod rates;
pub(crate) mod request_id;
pub(crate) mod takeover;
mod uploads;
pub(crate) mod upstreams;

use crate::{
    caller::Caller,
    ports::{
        Backups, CaGenerator, Clock, Consoles, Disks, Doctor, Domains, Downloads, ForwardError, Forwarder, GuestAgents,
        HostHardware, Images, JoinTokens, NodeSeen, Observed, Observer, Random, Reconciler, Storage,
    },
};
use axum::body::Body;
use digest::DigestCache;
use http::{Request, Response};
use metrics::Metrics;
use rates::Rates;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use upstreams::Upstreams;
use waifud_api::problem::Problem;
use waifud_common::opaque::Opaque;
use waifud_consensus::Handle;
use waifud_model::{
    ids::{NodeId, VmId},
    name::NodeName,
};
use waifud_tasks::{Periodic, Tasks};

/// Each layer of each route keeps a clone, and makes more for every request.
pub type App = Opaque<Parts>;

/// Everything that the router needs.
#[derive(Debug, Clone)]
pub struct Parts {
    /// The node that answers.
    pub node: NodeId,
    pub name: NodeName,
    /// The version of waifud, as `waifud --version` prints it.
    pub version: &'static str,
    pub consensus: Handle,
    pub observer: Arc<dyn Observer>,
    pub forwarder: Arc<dyn Forwarder>,
    pub images: Arc<dyn Images>,
    pub downloads: Arc<dyn Downloads>,
    /// This node's settings for the catalog and for refreshes, and what it remembers of them.
    pub upstreams: Arc<Upstreams>,
    pub disks: Arc<dyn Disks>,
    /// The snapshots and jobs of this node's VMs.
    pub storage: Arc<dyn Storage>,
    pub backups: Arc<dyn Backups>,
    /// This node's libvirt domains that are no VMs.
    pub domains: Arc<dyn Domains>,
    pub hardware: Arc<dyn HostHardware>,
    pub reconciler: Arc<dyn Reconciler>,
    /// This node's running and finished tasks.
    pub tasks: Tasks,
    pub periodic: Periodic,
    pub consoles: Arc<dyn Consoles>,
    pub agents: Arc<dyn GuestAgents>,
    pub doctor: Arc<dyn Doctor>,
    pub join_tokens: Arc<dyn JoinTokens>,
    pub ca_generator: Arc<dyn CaGenerator>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub metrics: Arc<Metrics>,
    pub rates: Arc<Rates>,
    /// The VMs that this node has placed, and the cluster has not recorded yet.
    pub placing: Arc<placing::Placing>,
    /// Why VMs of lost nodes did not fail over at this node's last try.
    pub stuck_failovers: Arc<Mutex<BTreeMap<VmId, Problem>>>,
    /// How long all nodes must run a new version before the cluster uses its features. A node that has been silent for
    /// this long is not waited for.
    pub upgrade_after: Duration,
    pub digests: Arc<DigestCache>,
    pub uploads: Arc<uploads::Uploads>,
}

impl Parts {
    /// The newest observations of all nodes.
    pub(crate) fn observed(&self) -> Arc<Observed> {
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
    pub(crate) fn is_parted_from(&self, node: NodeId) -> bool {
        let observed = self.observed();
        let history = |node| observed.seen(node)?.history;
        are_parted(history(self.node), history(node))
    }

    /// Forwards a request to another node, with the id of the current request.
    pub(crate) async fn forward(
        &self,
        node: NodeId,
        caller: &Caller,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, ForwardError> {
        if let Some(id) = request_id::current() {
            request_id::put(request.headers_mut(), &id);
        }
        self.forwarder.forward(node, caller, request).await
    }
}

/// A node that has no copy of the state yet is parted from no other.
fn are_parted(own: Option<u64>, theirs: Option<u64>) -> bool {
    own.zip(theirs).is_some_and(|(own, theirs)| own != theirs)
}
