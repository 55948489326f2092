//! The long-running work of one node.
//!
//! Work that has an end is a [`Task`], and [`Tasks`] lists it. [`Periodic`] drives the work that repeats. This crate needs
//! no quorum and does no I/O. It gets the clock and new ids from its caller.
//!
//! A task's code calls `Tasks::begin`, reports progress, waits only through
//! `Task::cancellable`, and ends it with its result. A task that is dropped, or that a crash leaves behind, was interrupted.
//! The list only informs: it is not in Raft, and no work resumes from it. Requests run their work detached from the client
//! (`request_id::detached`). Work that repeats runs under `Periodic`: a round says when the next one is due, or that only a
//! wake-up starts it. The driver backs off after failures, and keeps the last result for the doctor and the metrics.

pub mod faults;
mod periodic;
mod record;
mod registry;

pub use periodic::{LastRound, Next, Periodic, RoundError, Work};
pub use record::{End, Kind, Object, Outcome, Record};
pub use registry::{Cancelled, Task, Tasks};
