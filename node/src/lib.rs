//! The daemon of one node: its configuration, its membership and its listeners, and the wiring of the other crates.

pub mod cli;
mod cluster;
pub mod config;
pub mod daemon;
mod doctor;
pub mod facts;
mod guests;
mod host;
mod images;
mod listeners;
