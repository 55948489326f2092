//! The life of the VMs of one node. [`reconcile`] brings each guest to the state that its record asks for. All other work on a
//! VM's disks stands in that VM's queue, in [`jobs`].

pub mod ahead;
pub mod backups;
pub mod console;
mod failover;
mod for_api;
mod import;
pub mod jobs;
pub mod leases;
pub mod moves;
pub mod notify;
pub mod reconcile;
pub mod replicas;
pub mod usage;
