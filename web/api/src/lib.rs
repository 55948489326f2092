//! The HTTP interface of waifud: the types of requests and answers, the problems, and a typed client.
//!
//! This crate defines the JSON of `/api/v1`, its paths and headers, and the problem codes, each with its HTTP status
//! and the command line's exit status. With the feature `client` it also has a [`client::Client`] for all of it. Ids,
//! names, sizes and enums come from `waifud-model`.
//!
//! The log format and the HTTP format never share a struct, so that a field can be added to one without changing the
//! other. Nothing here is a `Command` or a stored record, and nothing here makes decisions: there are only types,
//! their text forms, and pure functions on them.

pub mod agent;
pub mod app;
pub mod backup;
pub mod batch;
pub mod ca;
pub mod catalog;
#[cfg(feature = "client")]
pub mod client;
pub mod cloud_init;
pub mod cluster;
pub mod console;
pub mod device;
pub mod disk;
pub mod doctor;
pub mod document;
pub mod domain;
pub mod drive;
pub mod event;
pub mod exit;
pub mod filter;
pub mod firewall;
pub mod forward;
pub mod headers;
pub mod history;
pub mod import;
pub mod metrics;
pub mod migration;
pub mod net;
pub mod node;
pub mod object;
pub mod page;
pub mod paths;
pub mod power;
pub mod problem;
pub mod replica;
pub mod safety;
pub mod schema;
pub mod select;
pub mod sentence;
pub mod session;
pub mod setting;
pub mod settings;
pub mod snapshot;
pub mod sso;
pub mod task;
pub mod template;
mod text;
pub mod time;
pub mod token;
pub mod updates;
pub mod usage;
pub mod user_data;
pub mod vm;
pub mod vm_change;
