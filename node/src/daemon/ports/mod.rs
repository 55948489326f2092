//! Adapters, which implement the traits of one part with the others.

pub(crate) mod agents;
pub(crate) mod backups;
pub(crate) mod consoles;
pub(crate) mod disks;
pub(crate) mod domains;
pub(crate) mod hardware;
pub(crate) mod links;
pub(crate) mod members;
pub(crate) mod observer;
pub(crate) mod reconcile;
pub(crate) mod storage;
pub(crate) mod unused_disks;
