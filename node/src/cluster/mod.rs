//! This node as a member: how it joins and recovers, what it tells the others about itself, and what it knows of them.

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
pub(crate) mod nearby;
pub(crate) mod new_members;
pub(crate) mod own_record;
pub(crate) mod peer_http;
pub(crate) mod pool_monitor;
pub(crate) mod proposer;
pub(crate) mod raft_link;
pub(crate) mod recover;
pub(crate) mod skew;
pub(crate) mod survivors;
