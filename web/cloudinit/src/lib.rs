//! Everything about cloud-init: checks and merges user-data, and renders the documents of three datasources.
//!
//! [`Documents`] are rendered from an [`Instance`], which contains the replica's data about one VM; the metadata
//! service only looks up paths in them. There is also the image of a [`seed`] disk, and [`user_data::check`] for user
//! input.
//!
//! ```text
//! Instance ─▶ Documents::render ─▶ nocloud("/user-data"), ec2("/latest/…"), openstack("/openstack/…")
//!          └▶ seed::image       ─▶ a disk labelled `cidata`, for a VM with a network-config
//! ```
//!
//! This crate is pure: no I/O, no clock, no randomness; the same input gives the same bytes on every node. User-data
//! contains secrets, so messages must never quote it: they name only lines and keys.
//!
//! The formats follow cloud-init's sources, releases 22.4 (Debian 12) and 24.4; each module names the relevant files.

pub mod documents;
mod ec2;
pub mod instance;
mod lan;
pub mod merge;
mod nocloud;
mod openstack;
pub mod phone_home;
pub mod seed;
pub mod user_data;

pub use documents::{Document, Documents};
pub use instance::{Instance, InstanceId};
