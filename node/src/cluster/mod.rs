//! This node as a member: how it joins and recovers, what it tells the others about itself, and what it knows of them.
//!
//! `waifud recover` and `waifud restore` make one node the only voter, with everything that its log or the backup contains
//! (`consensus/src/recover.rs`). Other nodes may have changes that it lacks, so they must not simply follow it, and they must
//! not continue as a majority without it. Each takeover therefore raises the term above anything that elections can reach, and
//! a node with a log exchanges Raft messages only with nodes that share its takeovers. `waifud rejoin` asks the other nodes,
//! chooses a history (`node/src/cluster/survivors.rs`), and gives the node an empty log that accepts only that one
//! (`raft/follow`). The node then receives a snapshot first: replaying the old log would make it believe that it is a voter.
//! `cluster/members` lists whom to ask when `raft/` is unreadable.
//!
//! Members learn each other's history by gossip. A node that was removed gets no gossip, so the refusal of its connection names
//! the history.
//!
//! Within one history, logs can contradict each other only if a majority has lost entries, as with machine images. A node halts
//! if a leader's log contradicts what it has applied (`consensus/src/handle/contradiction.rs`). When that leader has committed
//! an entry without it, the daemon does what `rejoin` does, and restarts.
//!
//! Generations and the numbers of disks go back with an older state, and would be used twice. So a VM's owner notes each record
//! with the VM's last event, and a state that lacks this event is of another history (`node/vms/src/ahead`). The owner then
//! runs the record with the disks of the note, and reports that. `apply` raises the record's counters above the node's,
//! withholds the address, and refuses changes of the disks until a user adopts them. This works for a copied directory too,
//! which begins no history.
//!
//! Backups are tagged with their history. The state lists the histories that the cluster has had, and when each ended
//! (`model::backup::Lineage`). A backup of any other history, or of a later time, is foreign.
//!
//! The leader stamps commands. Log time never goes back, so one stamp from the future would stay. Each node gossips its clock
//! every 30 s. A leader whose clock is five minutes off the median stops accepting commands and hands over leadership
//! (`cluster/skew.rs`). With two nodes it is impossible to tell which clock is wrong, and nothing is refused. All waiting uses
//! monotonic clocks.

pub(crate) mod advertised;
pub(crate) mod ballast;
pub(crate) mod connections;
pub(crate) mod copies;
pub(crate) mod copy_check;
pub(crate) mod history;
pub(crate) mod https_ca;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod join_handler;
pub(crate) mod keys;
pub(crate) mod level;
pub(crate) mod membership;
pub(crate) mod migrate;
pub(crate) mod nearby;
pub(crate) mod new_members;
pub(crate) mod own_record;
pub(crate) mod peer_http;
mod pool_follower;
pub(crate) mod pool_monitor;
pub(crate) mod proposer;
pub(crate) mod raft_link;
pub(crate) mod recover;
pub(crate) mod skew;
pub(crate) mod survivors;
pub(crate) mod unused_shares;
