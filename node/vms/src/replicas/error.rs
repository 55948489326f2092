//! Why the work on a replica cannot go on. The reasons of the replica's node reach users after its name, so they call it "it".

use crate::{jobs::JobError, moves::link::explain};
use waifud_model::name::NodeName;
use waifud_storage::volumes::VolumeError;

#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("its state lacks this VM")]
    UnknownVm,
    #[error("its state has another owner of this VM; if that lasts, see waifuctl doctor")]
    OtherOwner,
    #[error("its state lacks this replica")]
    Unknown,
    #[error("it still has disks of this VM; if that lasts, an older state was put back: waifuctl adopt")]
    HasDisks,
    #[error("a failover was asked for")]
    Failover,
    #[error("the replica has changed")]
    Changed,
    #[error("the VM is moving here; cancel that, or wait for it")]
    MovingHere,
    #[error("this node has not become its replica yet; if that lasts, see waifuctl doctor")]
    StillOwner,
    #[error("{0} has taken the VM over")]
    Replaced(NodeName),
    #[error("what it had before the failover did not arrive")]
    LostWrites(#[source] VolumeError),
    #[error("{}", explain(cause, node))]
    Round { node: NodeName, cause: Box<JobError> },
}
