//! Tests of whole clusters in one process. Most run in simulated time on one thread, with inline storage. A few run
//! like real nodes, with threads and fsync.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod commands;
mod faults;
mod growth;
mod harness;
mod history;
mod latency;
mod older_log;
mod removal;
mod slow_disk;
mod slow_line;
mod slow_metrics;
mod storage;
mod upgrade;
mod writes;
