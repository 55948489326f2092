//! Tests of the applied state through its public interface: single rules, random logs against a simple model, and
//! pinned encodings.

#![expect(clippy::unwrap_used, reason = "in a test, a panic is the report")]

mod addresses;
mod ahead;
mod apply_cache;
mod apps;
mod backups;
mod capacity;
mod cds;
mod cost;
mod dry_run;
mod expiry;
mod failovers;
mod firewall;
mod fixture;
mod forwards;
mod golden;
mod history;
mod hosts;
mod imports;
mod levels;
mod limits;
mod migrations;
mod moving_scenario;
mod overcommit;
mod person;
mod pools;
mod property;
mod reboots;
mod reference;
mod replicas;
mod restores;
mod rules;
mod safety;
mod scenario;
mod scope;
mod sessions;
mod sso;
mod storage;
mod upstreams;
