//! The shared state of request handlers: the replicated state and the ports.
//!
//! [`App`] exists because axum's state is a single value. Prefer to pass the two or three fields that an operation
//! needs.

mod apps;
pub(crate) mod digest;
pub(crate) mod exposition;
pub(crate) mod metrics;
pub(crate) mod placing;
pub(crate) mod rates;
pub(crate) mod request_id;
pub(crate) mod shared_answers;
pub(crate) mod sign_ins;
pub(crate) mod takeover;
mod uploads;

use crate::{
    caller::Caller,
    forwarder::{ForwardError, Forwarder},
};
use axum::body::Body;
use digest::DigestCache;
use http::{Request, Response};
use metrics::Metrics;
use rates::Rates;
use std::{ops::Deref, sync::Arc};
use waifud_control::{
    Control,
    ports::{CaGenerator, Consoles, DiskCopier, Disks, Domains, GuestAgents, HostHardware, JoinTokens, Snapshots},
};
use waifud_model::ids::NodeId;

/// Each layer of each route keeps a clone, and makes more for every request.
pub type App = Arc<Parts>;

/// Everything that the router needs.
#[derive(Debug, Clone)]
pub struct Parts {
    pub control: Control,
    /// The version of waifud, as `waifud --version` prints it.
    pub version: &'static str,
    pub forwarder: Arc<dyn Forwarder>,
    pub disks: Arc<dyn Disks>,
    pub disk_copier: Arc<dyn DiskCopier>,
    pub snapshots: Arc<dyn Snapshots>,
    /// This node's libvirt domains that are no VMs.
    pub domains: Arc<dyn Domains>,
    pub hardware: Arc<dyn HostHardware>,
    pub consoles: Arc<dyn Consoles>,
    pub agents: Arc<dyn GuestAgents>,
    pub join_tokens: Arc<dyn JoinTokens>,
    pub ca_generator: Arc<dyn CaGenerator>,
    pub metrics: Arc<Metrics>,
    pub rates: Arc<Rates>,
    /// The VMs that this node has placed, and the cluster has not recorded yet.
    pub placing: Arc<placing::Placing>,
    pub digests: Arc<DigestCache>,
    pub apps: Arc<apps::Apps>,
    pub uploads: Arc<uploads::Uploads>,
    pub sign_ins: Arc<sign_ins::SignIns>,
    /// Held while a token with a scope makes a backup, so that simultaneous requests cannot exceed its limit.
    pub scoped_backup: Arc<tokio::sync::Mutex<()>>,
}

impl Deref for Parts {
    type Target = Control;

    fn deref(&self) -> &Control {
        &self.control
    }
}

impl Parts {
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
