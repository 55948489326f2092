//! The daemon of one node: configuration, hypervisor, network, and the services that connect them with the cluster.

mod ahead;
pub mod backups;
pub mod cli;
mod cluster;
pub mod config;
pub mod console;
pub mod daemon;
mod devices;
mod doctor;
pub mod facts;
mod guests;
mod host;
pub mod hypervisor;
mod images;
mod import;
mod jobs;
mod listeners;
pub mod names;
pub mod net;
mod notify;
pub mod reconcile;
