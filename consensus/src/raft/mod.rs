//! Adapts openraft to waifud: its types, storage and network.
//!
//! Requests from other nodes and proposals go through openraft's `Raft`. It sends messages through the
//! [`Transport`](crate::Transport) and applies entries to the state in order. The effect of commands is defined in
//! `state`, and the set of voters in `voters`.

pub(crate) mod applied;
pub(crate) mod check_quorum;
pub(crate) mod disk_stall;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod pulse;
pub(crate) mod recovery;
pub(crate) mod retry;
pub(crate) mod runtime;
pub(crate) mod state_file;
pub(crate) mod stored;
pub(crate) mod types;
pub(crate) mod wire;

use openraft::async_runtime::WatchReceiver as _;

pub(crate) type Raft = openraft::Raft<types::Types, machine::StateMachine>;

/// For tasks that sleep until `server_metrics` change. openraft updates `metrics` only after it has woken them, so with those
/// a new leader could go back to sleep for its whole term.
pub(crate) fn leads(raft: &Raft) -> bool {
    let server = raft.server_metrics();
    let server = server.borrow_watched();
    server.current_leader == Some(server.id)
}
