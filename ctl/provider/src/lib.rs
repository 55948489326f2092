//! The provider for OpenTofu: VMs, apps, templates, forwards, rules and all settings as resources; VMs and nodes as data sources.
//!
//! ```text
//!   tofu ──> plugin.rs  the handshake, TLS, gRPC ──> service.rs  one function for each call of protocol 6
//!            protocol.rs, value.rs  its messages and values          │
//!                                                                    v
//!            schema.rs  attributes, from the documents of `apply`    vm/, app.rs, template.rs, network.rs, setting/, data.rs ──> waifuctl::managed
//!            configured.rs  which of them were set
//! ```
//!
//! It must never ask for a replacement, and never take an object out of the state unless a node with a quorum has said that it is
//! gone. An error after a creation would make OpenTofu replace the object, so such a failure is a warning.

mod app;
mod configured;
mod data;
mod network;
mod plugin;
mod protocol;
#[cfg(test)]
mod reference;
mod resource;
mod schema;
mod service;
mod setting;
mod template;
mod value;
mod vm;

pub use plugin::run;
