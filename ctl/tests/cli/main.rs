//! Tests of the program `waifuctl` against fake servers.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "helpers panic like the tests that call them")]

mod apply;
mod cluster;
mod compose;
mod contexts;
mod doctor;
mod edit;
mod fake;
mod firewall;
mod help;
mod live;
mod narrowing;
mod net;
mod output;
mod panel;
mod power;
mod run;
mod schema;
mod scripts;
mod selection;
mod stacks;
mod terminal;
mod tokens;
mod trials;
mod waits;
