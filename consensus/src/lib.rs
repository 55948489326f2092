//! The replicated state: openraft with two SQLite files on each node.
//!
//! A [`Handle`] accepts typed [`Command`](waifud_model::command::Command)s, answers requests of other nodes
//! ([`Handle::serve_call`]) and gives access to the applied state ([`Handle::read`]) and [`Status`]. [`Liveness`]
//! passes in which nodes are alive, and a [`Transport`] carries messages between nodes. This crate knows no
//! addresses, HTTP, gossip or hypervisor, and apply depends on nothing but the log.
//!
//! ```text
//!   propose ──> Handle ──(leader here)────────> openraft ──> log/    log.db: entries and vote, fsynced, group commit
//!                  │                               │
//!                  └──(leader elsewhere)──> Transport        └──> state/  state.db: the applied state, last_applied, membership
//!                                                                    │
//!   read ──> read-only connections ──────────────────────────────────┘      snapshot/  the state in one file
//!                                                   voters/  on the leader: the choice of voters
//! ```
//!
//! `state.db` is not synced at every commit, so a power cut may remove its end. At the next start the node applies those
//! entries again from `log.db`, up to the last one that is recorded there as committed (`consensus/src/raft/recovery.rs`). Code
//! that deletes something because the local state has changed must call `Handle::sync` first. In a burst of changes, one
//! transaction takes many entries, and watchers are woken only four times a second; a read commits it first
//! (`raft/applied.rs`). Work that depends only on nodes, templates or settings watches `Handle::setup`, and sleeps while VMs
//! are created, started and stopped.
//!
//! When a write fails, the node stops taking part in consensus. If the reason was its disk, the daemon exits as soon as the
//! disk is writable again, and systemd restarts it (`cluster/ballast.rs`).
//!
//! A proposal waits as long as the leader gives signs of life, at most eight seconds
//! (`consensus/src/handle/leader_activity.rs`). A repeated request joins the first one (`pending.rs`). Followers answer
//! heartbeats only after their disk has finished, so before a leader considers the voters lost it sends them a question that
//! needs no disk (`raft/check_quorum.rs`). If a write to the log takes longer than five seconds, the node hands over leadership
//! (`raft/disk_stall.rs`).
//!
//! Each node remembers how far the others have applied the log. If a node returns with less, its vote does not count until a
//! leader has brought it up to date (`liveness.rs`). After a start, a node acts on its state only if no member that it reaches
//! knows more (`cluster/copy_check.rs`).

pub mod backup;
pub mod config;
mod database;
mod handle;
pub mod liveness;
mod log;
mod raft;
pub mod recover;
mod snapshot;
pub mod state;
pub mod transport;
pub mod voters;

pub use config::{Clock, Config, SnapshotRule, Storage, Timing, VoterRule};
pub use database::LockError;
pub use handle::{
    Applied, BootstrapError, Committed, Handle, LinearizeError, Metrics, Proposal, ProposeError, ReadError,
    RemovalError, Role, ServeError, StartError, Status, Stopped,
};
pub use liveness::Liveness;
pub use raft::runtime::seed as seed_this_thread;
pub use transport::{RpcKind, Transport, TransportError};
