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

mod advertised;
mod agent_ports;
mod backup_ports;
mod ballast;
mod cache;
mod clock;
mod console_ports;
mod copies;
pub(crate) mod doctor;
mod domain_ports;
mod guest_services;
mod guests;
mod history;
mod host_disks;
mod host_registration;
mod https;
mod https_ca;
mod image_ports;
mod init;
mod instance;
mod join;
mod join_handler;
mod layout;
mod level;
mod listen;
mod membership;
mod mesh;
mod mesh_probe;
mod nearby;
mod observer;
mod override_replay;
mod overrides;
mod peer_http;
mod pool_monitor;
mod raft_link;
mod random;
mod reconcile_ports;
mod recover;
mod run;
mod skew;
mod stop_guests;
mod storage_ports;
mod survivors;
mod systemd;
mod tailscale_certificate;
mod task_file;
mod upkeep;
mod usage;
mod watchdog;
mod workload;

pub use init::{InitError, Initialised, init};
pub use join::{JoinError, Joined, join};
pub use layout::check_mounted;
pub use nearby::own_address;
pub use override_replay::OverrideReplay;
pub use overrides::{Override, Overrides, OverridesError};
pub use reconcile_ports::{NodeProposer, ReplicaIntent};
pub use recover::{RecoverError, Replica, Restore, Stopped, replace_default_pool};
pub use run::{RunError, run};
pub use stop_guests::{StopGuestsError, StoppedGuests, stop_guests};
pub use survivors::{NoHistory, Survey, Survivor, Unasked};
