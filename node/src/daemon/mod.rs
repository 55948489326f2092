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
//!
//! ```text
//! identity, first table ─► Peers ─► consensus Handle ─► Gossip ─► store, web App ─► local socket ─► ready
//!                                         │ this node's record, once the replica has it
//!                                         ▼
//!                         HTTPS ─► upkeep (facts, certificate) ─► libvirt, volumes, network ─► reconcile
//!                                                                  ─► mesh ─► metadata; names; cache
//! ```
//!
//! A machine that has just joined does not know its subnet. Until its state has caught up, it serves only the local socket and
//! its peers. While it catches up, it passes through states in which it does not exist yet, so a node counts as *removed* only
//! after it was a member (`cluster/membership.rs`). libvirtd may be absent at any time; VMs then report it.
//!
//! The daemon stops in the opposite order: clients get a moment to finish, reconcile ends between two steps, leadership is
//! handed over, peers are informed. No step touches a guest. A second signal ends the process at once, which loses nothing
//! either.
//!
//! The daemon feeds systemd's watchdog only while it answers a request through its own socket, so a daemon that hangs is
//! restarted; the content of the answer does not matter (`host/watchdog.rs`).
//!
//! A separate unit shuts guests down with the host: the daemon ends first, then `waifud stop-guests` asks libvirt alone, then
//! systemd stops the guests' processes and libvirtd (`package/`). No command is proposed meanwhile, so the desired state stays.
//! At the next boot the daemon finds domains that are off for an unknown reason, and starts them.
//!
//! A witness is a node with no CPU threads in its capacity, because the messages of a join cannot gain a field. `View::hosts`
//! leaves it out. Its daemon stops short of `daemon/run/hosting.rs`, the only way to libvirt, so the linker drops that library
//! from `waifud-witness`. `web/src/request/witness.rs` passes requests that need images or backup targets on to a host.

mod guest_services;
mod ports;
mod run;
mod task_file;
mod vm_service;
mod workload;

pub use crate::cluster::init::{InitError, Initialised, init};
pub use crate::cluster::join::{JoinError, Joined, join};
pub use crate::cluster::migrate::MigrateError;
pub(crate) use crate::cluster::migrate::advice as upgrade_advice;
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
