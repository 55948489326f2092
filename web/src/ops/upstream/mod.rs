//! Templates from web servers: adding them, refreshing them, and running each download on one node.
//!
//! ```text
//!   add, refresh ─► locate (which file, which checksum) ─► claim (wait, or download and record)
//!                                          other nodes: standby (copy the bytes so far, take over) ─┘
//! ```
//!
//! Passwords and queries in URLs are only needed during a request. They are neither stored nor repeated in errors.

pub(crate) mod add;
pub(crate) mod change;
mod claim;
mod holder;
pub(crate) mod locate;
pub(crate) mod refresh;
mod schedule;
mod standby;

use crate::app::App;

/// Refreshes templates, and takes over the downloads of dead nodes. Runs until it is dropped.
pub async fn maintain(app: App) {
    tokio::join!(schedule::run(app.clone()), standby::run(&app));
}
