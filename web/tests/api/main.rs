//! Tests of the whole HTTP API on one to four nodes with real consensus. Only the ports are fakes.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers panic like the tests that call them")]

mod access;
mod across;
mod agent;
mod cloud_init;
mod cluster;
mod conditional;
mod console;
mod disks;
mod dry_runs;
mod events;
mod fixture;
mod history;
mod https_ca;
mod ids;
mod imports;
mod large_bodies;
mod limits;
mod lists;
mod manual;
mod merge_patches;
mod metrics;
mod net;
mod nodes;
mod openapi;
mod pages;
mod panel;
mod placement;
mod problems;
mod scope;
mod session;
mod slow;
mod tasks;
mod templates;
mod tokens;
mod vms;
