//! The cluster's data model: ids, validated names, sizes, records, commands and rules.
//!
//! Everything here is a pure value or a pure function. Time, randomness and new ids are arguments, so that the same
//! input gives the same output on every node and in every test. This crate uses no tokio, no SQLite, no clock and no
//! network; `clippy.toml` bans the calls that would bring them in.
//!
//! ```text
//!   names, sizes, ids ──> records (Node, Vm, Template…) ──> Command + Envelope ──> (consensus applies) ──> Reply | Reject
//!                                  │
//!                                  ├──> settings    every setting of a VM, once
//!                                  ├──> change      a VM's specification after a change
//!                                  ├──> limits      what the holder of a token may use
//!                                  ├──> placement   the node for a new VM, and why not the others
//!                                  ├──> network     subnets, addresses, MACs
//!                                  └──> invariant   the rules that every state must obey
//! ```

// The macros of `settings` name functions by this path, in this crate too.
#[allow(unused_extern_crates, reason = "only the paths in serde's attributes use it")]
extern crate self as waifud_model;

pub mod alert;
pub mod app;
pub mod backup;
mod bytes;
pub mod ca;
pub mod change;
pub mod checksum;
pub mod cloud_init;
pub mod cluster_settings;
pub mod command;
pub mod digest;
pub mod event;
pub mod expiry;
pub mod failover;
pub mod firewall;
pub mod forward;
pub mod hardware;
pub mod host;
pub mod ids;
pub mod import;
pub mod invariant;
pub mod ipv6;
pub mod labels;
pub mod lease;
pub mod level;
pub mod limits;
pub mod mesh;
pub mod migration;
pub mod name;
pub mod network;
pub mod node;
pub mod observed;
pub mod placement;
pub mod reboot;
pub mod reject;
pub mod replica;
pub mod safety;
pub mod scope;
pub mod settings;
pub mod side_files;
pub mod size;
pub mod sso;
pub mod state;
pub mod storage;
pub mod template;
pub mod time;
pub mod token;
pub mod untagged;
mod verb;
pub mod vm;

/// The conversions that serde needs to store a type as its text.
macro_rules! stored_as_text {
    ($type:ty) => {
        impl TryFrom<String> for $type {
            type Error = <Self as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> Self {
                value.to_string()
            }
        }
    };
}
use stored_as_text;
