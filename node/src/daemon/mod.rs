//! The composition root: the only place that knows every crate. It opens and starts everything, and stops it in reverse order. It must not
//! make decisions that could be tested elsewhere.
//!
//! ```text
//!   identity, first table ──> Peers ──> Gossip ──────────────┐
//!                              │          │ liveness          │ observations
//!                              v          v                   v
//!                           RaftLink ─> consensus Handle ─> web App ─> local socket, peers' HTTP
//!                                         │ own record (subnet)         HTTPS, once the CA is known
//!                                         v
//!                           libvirt, volumes, images, network ─> Reconciler
//! ```

mod guest_services;
mod ports;
mod run;
mod task_file;
mod vm_service;
mod workload;

pub use crate::cluster::init::{InitError, Initialised, init};
pub use crate::cluster::join::{JoinError, Joined, join};
pub use crate::cluster::nearby::own_address;
pub use crate::cluster::pool_monitor::PublishPools;
pub use crate::cluster::proposer::NodeProposer;
pub use crate::cluster::recover::{RecoverError, Replica, Restore, Stopped, replace_default_pool};
pub use crate::cluster::survivors::{NoHistory, Survey, Survivor, Unasked};
pub use crate::guests::stop_guests::{StopGuestsError, StoppedGuests};
pub use crate::host::layout::check_mounted;
pub use ports::reconcile::ReplicaIntent;
pub use run::{Hosting, RunError, run};
pub use vm_service::{Arrivals, Machine, OtherPorts, Started, VmService};
pub use waifud_vms::moves::{Link, Links};
pub use waifud_vms::reconcile::override_replay::OverrideReplay;
pub use waifud_vms::reconcile::overrides::{Override, Overrides, OverridesError};
pub use workload::WorkloadError;
