//! Templates from web servers: adding them, refreshing them, and running each download on one node.
//!
//! ```text
//!   add, refresh ─► locate (which file, which checksum) ─► claim (wait, or download and record)
//!                                          other nodes: standby (copy the bytes so far, take over) ─┘
//! ```
//!
//! Passwords and queries in URLs are only needed during a request. They are neither stored nor repeated in errors.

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
