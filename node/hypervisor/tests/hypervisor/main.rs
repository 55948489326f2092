//! Contract suites that the fake hypervisor and libvirt must both pass.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, helpers included")]

mod contract;
mod hardware;
mod jobs;
