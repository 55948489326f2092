//! Communication between nodes: one QUIC endpoint, admission of peers, liveness, and observations.
//!
//! ```text
//!   replicated node table ──(PeerTable)──┐
//!   IdentityDir ──(Identity)─────────────┤
//!                                        v
//!        Raft, API, images <──> Peers: one UDP port, mutual TLS, one connection per peer
//!                                        │
//!                                        v
//!                            Gossip ──> Members (alive, since) and Observations (what each node sees)
//! ```
//!
//! Members find each other again after their addresses change: see [`addresses`].
//!
//! This crate does not know about consensus. It transports bytes between authenticated peers, detects which are
//! alive, and spreads small observations, but makes no decisions. Gossip is never stored, and apply never reads it.
//!
//! An idle node pays for its wake-ups, so nothing polls quickly. Regular work ends its pauses on a common grid (`consensus/tasks`).
//! Raft's timer runs only on a voter that hears no leader, and learners get one heartbeat a second
//! (`consensus/src/raft/pulse.rs`). Voters get four, because these decide how soon a leader is replaced.
//!
//! QUIC, Raft and gossip share a thread of their own (`node/src/host/threads.rs`), so **their tasks must not wait for a disk**
//! or compute for long. The connections that send moves and replicas have another thread. The workers serve all other streams
//! of peers.
//!
//! Each node gossips with three neighbours in a ring, and rarely while nothing happens. News, or a neighbour that does not
//! answer, makes all nodes gossip faster until they can tell who is dead (`gossip/src/membership/pace.rs`). Other connections
//! are opened on demand and closed after a minute without data, so **code must not assume that all pairs of nodes are
//! connected**.
//!
//! In a large cluster, a node that lacks CPU gossips less often and gets its entries in larger batches, so that late answers do
//! not add to the load that has caused them. For the same reason, **being late must not make a node contact all others**, or
//! all others contact it: it waits longer the more members there are, or asks only a few.

pub mod addresses;
pub mod identity;
pub mod join;
pub mod membership;
pub mod peers;
mod table;

pub use table::{Peer, PeerTable, PeerTableWatch};
