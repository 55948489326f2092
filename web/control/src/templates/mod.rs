//! Templates from web servers: adding them, refreshing them, and running each download on one node.
//!
//! ```text
//!   add, refresh ─► locate (which file, which checksum) ─► claim (wait, or download and record)
//!                                          other nodes: standby (copy the bytes so far, take over) ─┘
//! ```
//!
//! Passwords and queries in URLs are only needed during a request. They are neither stored nor repeated in errors.
//!
//! A version has two digests. `version` is that of the published file, and identifies it in the state and the API.
//! `TemplateVersion::image` is that of the stored bytes, and names it in the store and in gossip.
//!
//! A download runs under a claim in the state (`claim.rs`). Its holder gossips the progress. When that stops, another node
//! proposes a claim that names the one it replaces; `apply` only compares the ids. The version is recorded by the command that
//! ends the claim, so a holder that was replaced or cancelled records nothing.

pub mod add;
pub mod catalog;
pub mod change;
mod claim;
pub mod holder;
pub mod locate;
pub mod refresh;
mod schedule;
mod standby;
pub mod upstreams;
pub mod versions;

use crate::Control;

/// Refreshes templates, and takes over the downloads of dead nodes. Runs until it is dropped.
pub async fn maintain(control: Control) {
    tokio::join!(schedule::run(control.clone()), standby::run(&control));
}
