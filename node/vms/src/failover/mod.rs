//! The owner's side of a failover: it makes sure that a VM which another node has taken over does not run here too.
//! [`waifud_control::failover`] decides when a VM fails over.
//!
//! An image's name has the only node that may use it, and the VM's `Moves::epoch` (`volumes/rbd/names.rs`). So the rest of the
//! storage treats a shared pool as this node's own, and a move or a failover renames the images (`volumes/pools/sharing.rs`).
//!
//! On NFS, the same steps work on a directory for each VM (`volumes/nfs/fence.rs`).
//!
//! Ceph's locks alone let two guests write. The fence is in `volumes/rbd/fence.rs`: a guest starts paused, registers its Ceph
//! clients, and checks the names before it runs. A failover renames the images, and then puts the registered clients on the
//! blocklist. Neither asks the other node, so a start needs no quorum. **Each resume must register first**
//! (`fencing.rs`, which also disconnects the guests of an isolated node), unless it ends a pause of our own in a guest that ran.
//! `waifud stop-guests` cannot register, because the daemon is gone. If it meets a guest that has just started, only that
//! guest's watch on its images lets a failover block it.
//!
//! The names do not tell a node from its copies. A restored one has another mark than the object `waifud-owner-<node>`. A clone
//! has the same, so no node blocks, renames or deletes under a live client that another host has registered in its name
//! (`rbd/watchers.rs`).
//!
//! Each node watches the others, and proposes `CephFailover` for the VMs that placement gives to it (`control/failover`).
//! Gossip and Ceph's watchers only decide when; safety depends on the fence alone.
//!
//! waifud runs Ceph's programs with deadlines, and does not link its library (`volumes/rbd/client.rs`). Calls to libvirt for
//! guests on Ceph have lanes of their own, because they hang while Ceph does (`hypervisor/libvirt/ceph.rs`).

pub(crate) mod dangers;
pub(crate) mod fencing;
pub(crate) mod ownership;
mod replaced;

use waifud_model::vm::{Mac, Vm};

/// The addresses of all cards in a VM's record.
pub(crate) fn cards_of(vm: &Vm) -> impl Iterator<Item = Mac> + use<> {
    crate::reconcile::cards(vm).into_iter().map(|card| card.mac).chain([vm.mac])
}
