//! The daemon of one node: configuration, hypervisor, network, and the services that connect them with the cluster.

mod ahead;
pub mod backups;
pub mod config;
pub mod console;
pub mod daemon;
pub mod facts;
pub mod hypervisor;
mod import;
mod jobs;
pub mod names;
pub mod net;
pub mod reconcile;
