//! The long-running work of one node.
//!
//! Work that has an end is a [`Task`], and [`Tasks`] lists it. [`Periodic`] drives the work that repeats. This crate needs
//! no quorum and does no I/O. It gets the clock and new ids from its caller.

mod periodic;
mod record;
mod registry;
mod spawn;

pub use periodic::{LastRound, Next, Periodic, RoundError, Work, backoff};
pub use record::{End, Kind, Object, Outcome, Record};
pub use registry::{Cancelled, Task, Tasks};
pub use spawn::{spawn, spawn_blocking};
