//! The applied state: `state.db`, and the only code that reads or changes its tables.
//!
//! [`Envelope`](waifud_model::command::Envelope)s are applied one at a time, in log order, within a transaction of
//! the caller. The caller stores in the same transaction (table `raft`) how far the log is applied. Each command
//! gives a reply or a reject, and readers use a [`View`]. This module must not use a clock, gossip, the node that it
//! runs on, or anything else that may differ between nodes: equal logs give equal [digests](View::digest).
//!
//! ```text
//!   Envelope ──> apply ──> actor's permissions ──> repeated key? ──> the command's rule ──> rows, events, reply
//!                  │               │                    │                    │
//!                  │               └────── Reject ──────┴────────────────────┘   the state is unchanged
//!                  └── Halt: the database fails, or this build is too old; the node stops applying
//! ```
//!
//! The modules depend on each other in one direction: [`View`] reads `rows`, `rules` read through a `View`, and both
//! `apply` and `dry_run` call the `rules`.

mod apply;
mod apply_cache;
mod brief;
mod differences;
mod digest;
mod dry_run;
mod events;
mod migrate;
mod read;
mod requests;
mod rows;
mod rules;
mod schema;
mod stop;
mod view;

pub use apply::{Accepted, FEATURE_LEVEL, apply, apply_all};
pub use apply_cache::ApplyCache;
pub use brief::{DocumentBrief, NodeBrief, VmBrief};
pub use digest::{TABLES, Table};
pub use events::{ByActor, BySubject, EventQuery, SubjectKey};
pub(crate) use migrate::{migrate, older_level};
pub use read::ReadError;
pub use schema::{OpenError, open, open_reader};
pub(crate) use schema::{known as known_layout, layout};
pub use stop::Halt;
pub use view::{TokenOrigins, View};
