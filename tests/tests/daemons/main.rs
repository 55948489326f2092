//! Tests with real daemons on hosts without guests: what a cluster must survive, with one file for each kind of problem.
//!
//! VMs never boot here, because libvirt's test driver simulates them. Tests with real guests are in `tests/guests`.

mod alerts;
mod apply;
mod apply_speed;
mod backups;
mod browsers;
mod catalog;
mod cluster_address;
mod creates;
mod deleted;
mod downloads;
mod events;
mod expiry;
mod failover;
mod floating;
mod garbage;
mod grammar;
mod https_ca;
mod incidents;
mod lab;
mod lines;
mod mixed;
mod moved;
mod node_ca;
mod openapi;
mod own_certificate;
mod placement;
mod plans;
mod quorum;
mod rebuilding;
mod refresh;
mod released;
mod rolling;
mod scope;
mod secrets;
mod snapshots;
mod sso;
mod stuck;
mod support;
mod template_versions;
mod templates;
mod tofu;
mod unchecked;
mod warnings;
mod witness;
