//! Incidents that a small cluster can expect within a year, simulated on real hosts with running guests, in the same order of events as
//! on real machines. The tests check what a user sees. `tests/lab/test.sh incidents` runs the ignored ones.

mod busy;
mod crashes;
mod disks;
mod findings;
mod host_changes;
mod images;
mod mesh;
mod reboot;
mod recovery;
