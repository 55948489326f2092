//! A lab of several hosts on one machine, and clusters of real daemons in it.
//!
//! The tests themselves are under `tests/`. They start the built programs and link none of the daemon's crates, so a change of
//! the daemon does not recompile them. The product must not depend on this crate.

pub mod cluster;
pub mod lab;
