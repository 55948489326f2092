//! The cluster's decisions: where VMs go, when they get a replica, fail over or leave a node, when they expire, when hosts reboot, what people are alerted to, when templates are
//! refreshed, and when the feature level rises.
//!
//! Every node runs all of it. A decision joins the replicated state with this node's observations, and ends in a command. The
//! state machine checks that again, so a node that decides from old knowledge, or at the same moment as another, does no harm.
//! The machine and the other nodes are behind [`ports`].

pub mod alerts;
pub mod boot_tests;
pub mod error;
pub mod expiry;
pub mod failover;
pub mod feature_level;
pub mod firewall;
pub mod forwards;
pub mod further_addresses;
pub mod moves;
mod parts;
pub mod placement;
pub mod ports;
pub mod power;
pub mod propose;
pub mod request_id;
pub mod safety;
pub mod templates;
pub mod view;

pub use parts::{Control, Parts};

use std::time::Duration;

/// How long a linearizable read may take. After one second the client gets an error.
pub const LINEARIZE_WITHIN: Duration = Duration::from_secs(1);
