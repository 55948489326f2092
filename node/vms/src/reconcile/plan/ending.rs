//! Plans what a node does when a VM has changed its node, or has not after all: at the end of a move, and after a failover.
//!
//! Each node goes by its own copy of the state, and asks no other, so one that is off holds up nothing. The last step removes
//! what shows that there is work, so after a crash all steps are repeated.

use std::net::Ipv4Addr;
use waifud_model::{
    ids::TaskId,
    vm::{Desired, Phase, Vm},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// This node has the note of a move.
    Move {
        id: TaskId,
        is_incoming: bool,
        ip: Ipv4Addr,
        outcome: MoveOutcome,
        /// The record, if it names this node.
        here: Option<Vm>,
    },
    /// A failover has given the VM with this record to another node, and its disks are still here.
    Replaced(Vm),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveOutcome {
    /// It still runs, or this node's state may be behind.
    Open,
    Switched,
    Undone,
    /// The newest state knows nothing of it, because an older one was put back.
    Forgotten,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndStep {
    /// Register and resume the guest, if it has moved with its memory.
    ResumeArrived,
    /// Make its firmware and its disks those of a VM of this node.
    Adopt,
    /// Merge the files that the move has put on top of the disks.
    MergeCovers,
    /// Name the shared disks for this node again.
    ReclaimImages,
    /// Close what libvirt has opened for the move.
    CloseChannels,
    /// Resume a guest that was paused to be sent. If it had left, remove its domain, so that it is started in a new one.
    ContinueGuest,
    DestroyGuest,
    /// Note that the VM has left, so that not even an older state starts it here.
    NoteDeparture,
    /// Keep the writes since the last round as a snapshot, if this node becomes the replica.
    SaveLostWrites,
    /// Destroy the guest, and remove its domain and its log.
    RemoveGuest,
    ReleaseAddress(Ipv4Addr),
    /// Keep the disks as an old copy, or their snapshots as the replica.
    SetDisksAside,
    /// Delete the target's copy, on which the guest never ran.
    DiscardCopy,
    DeleteNote,
}

impl Ending {
    /// The record of a VM that has come to this node.
    pub fn arrival(&self) -> Option<&Vm> {
        match self {
            Self::Move { is_incoming: true, outcome: MoveOutcome::Switched | MoveOutcome::Forgotten, here, .. } => {
                here.as_ref()
            }
            _ => None,
        }
    }

    /// Whether this node is still sending the VM, which it looks after as usual meanwhile.
    pub(in crate::reconcile) fn is_sending(&self, vm: Option<&Vm>) -> bool {
        matches!(self, Self::Move { id, is_incoming: false, outcome: MoveOutcome::Open, .. } if Some(*id) == move_of(vm))
    }
}

pub(in crate::reconcile) fn move_of(vm: Option<&Vm>) -> Option<TaskId> {
    Some(vm?.moves.current.as_ref()?.id)
}

/// Without steps, the VM is left alone until the outcome is known. So the target never runs a guest whose move can be undone.
pub(in crate::reconcile) fn plan_ending(ending: &Ending) -> Vec<EndStep> {
    use {EndStep::*, MoveOutcome::*};
    let (is_incoming, ip, outcome, here) = match ending {
        // The snapshot needs the UEFI variables, which go with the domain.
        Ending::Replaced(vm) => {
            return vec![
                DestroyGuest,
                NoteDeparture,
                SaveLostWrites,
                ReleaseAddress(vm.ip),
                RemoveGuest,
                SetDisksAside,
            ];
        }
        Ending::Move { is_incoming, ip, outcome, here, .. } => (is_incoming, ip, outcome, here),
    };
    let steps: &[_] = match (is_incoming, outcome, here) {
        (_, Open, _) => return Vec::new(),
        (true, Undone, _) => &[RemoveGuest, DiscardCopy],
        // The guest stands still until it is resumed, so that comes first. One that cannot be resumed can still be deleted.
        (true, _, Some(vm)) if vm.desired == Desired::Running && vm.phase == Phase::Live => {
            &[ResumeArrived, Adopt, CloseChannels]
        }
        (true, _, Some(_)) => &[Adopt, CloseChannels],
        // The VM was deleted or has failed over since. The next pass sees to that.
        (true, Switched, None) => &[],
        // No record says what these disks are, so they are kept, and listed as unclaimed.
        (true, Forgotten, None) => &[RemoveGuest],
        (false, Switched, _) => &[NoteDeparture, RemoveGuest, ReleaseAddress(*ip), SetDisksAside],
        (false, Undone, Some(_)) => &[MergeCovers, ReclaimImages, ContinueGuest],
        // A failover or a deletion has ended it, so the guest must not go on.
        (false, Undone, None) => &[MergeCovers, ReclaimImages, CloseChannels],
        // The target may run the guest, so it keeps the images.
        (false, Forgotten, _) => &[MergeCovers],
    };
    [steps, &[DeleteNote]].concat()
}
