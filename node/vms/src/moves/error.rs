//! Why a move to another node cannot go on. The target's reasons reach users after its name, so they call it "it".

use crate::jobs::JobError;
use waifud_common::causes::chain;
use waifud_hypervisor::HypervisorError;

#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("an older state was put back")]
    OlderState,
    #[error("it was cancelled")]
    Cancelled,
    #[error("the guest has other disks than its record; reboot it, or move it with --restart")]
    OtherDisks,
    #[error("the guest had to be stopped, paused or resumed")]
    PowerChanged,
    #[error("its copy of the cluster's state lacks this move")]
    Unknown,
    #[error("it has not cleared up after an earlier move of this VM")]
    EarlierMove,
    #[error("one of its nodes was removed")]
    NodeRemoved,
    /// One that the plan would have shown has come up since.
    #[error("{0}")]
    Obstacle(String),
    /// The target has other disks or another domain of the VM.
    #[error("it {0}")]
    InTheWay(String),
    #[error("the guest uses {0}, which is no image of this cluster")]
    UnknownImage(String),
    /// Either may have caused the other.
    #[error("{}; {}", chain(&**link), chain(hypervisor))]
    LinkBroke { link: Box<JobError>, hypervisor: HypervisorError },
}
