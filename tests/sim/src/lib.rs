//! The simulation and the benchmarks. Unlike the lab, they link the daemon's crates.

pub mod bench;
pub mod sim;
