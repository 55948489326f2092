//! The traits through which reconcile uses the rest of the node: the desired state, reports and observations. The node
//! implements them with consensus and gossip, simulations with plain maps.

use async_trait::async_trait;
use std::{collections::BTreeMap, fmt::Debug, sync::Arc};
use tokio::sync::watch;
use waifud_model::{
    command::Command,
    host::DeviceSource,
    ids::VmId,
    name::{DeviceName, VmName},
    observed::VmObservation,
    reject::Reject,
    size::ByteSize,
    template::TemplateVersion,
    time::Timestamp,
    vm::Vm,
};
use waifud_storage::volumes::DataVolume;

/// A VM of this node, with the images that it uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredVm {
    pub vm: Vm,
    /// The template version that `vm.spec.image` names; none if the replicated state lacks it, which is then reported as an error.
    pub image: Option<TemplateVersion>,
    /// The image for its CD drive; none if the drive is empty or the replicated state lacks the image.
    pub cd: Option<TemplateVersion>,
    /// The same for its second CD drive.
    pub drivers_cd: Option<TemplateVersion>,
    /// What the names of its devices stand for on this node.
    pub devices: BTreeMap<DeviceName, DeviceSource>,
    /// Set if the desired power state in `vm` is a local override, given on this node at this time without the cluster: either the
    /// record differs, or it had the same state before another override was given here.
    pub overridden_at: Option<Timestamp>,
}

/// The desired state of this node.
///
/// An implementation may apply power overrides that were given without quorum on top of the records: reconcile acts on what it
/// gets here, whatever the source.
#[async_trait]
pub trait Intent: Send + Sync + Debug {
    /// Changes whenever the result of [`Self::desired_vms`] may have changed; the value is the applied index.
    fn changed(&self) -> watch::Receiver<u64>;

    /// Whether a leader has confirmed the replica since this node started. A domain that is ahead of it then stays ahead.
    fn is_current(&self) -> bool {
        false
    }

    /// All VMs that this node owns, including those being deleted. Read from the local replica, however old it is. A replica
    /// without a cluster is an error; an error never means that this node owns no VMs.
    async fn desired_vms(&self) -> Result<Vec<Arc<DesiredVm>>, IntentError>;

    /// The contents of the small disk that gives `vm`'s cloud-init the data it needs before it has a network; none if the VM needs no
    /// such disk.
    async fn seed(&self, vm: &Vm) -> Result<Option<Vec<u8>>, IntentError>;

    /// The VMs of `vm`'s start order that should run, and are not up yet. Those of silent nodes count only `after_boot` of this
    /// host, because their hosts may be booting too.
    async fn awaited(&self, _vm: &Vm, _after_boot: bool) -> Result<Vec<VmName>, IntentError> {
        Ok(Vec::new())
    }

    /// The memory that all guests together may take, if the cluster does not keep it free for stopped VMs.
    async fn memory_limit(&self) -> Result<Option<ByteSize>, IntentError> {
        Ok(None)
    }

    /// What happened to a VM that exists on this node but is not assigned to it by the replica. Called before anything of the VM is
    /// removed, so the answer must be *linearizable*: a stale replica may not know a VM that was just created. Fails without
    /// quorum.
    async fn locate(&self, vm: VmId) -> Result<VmLocation, IntentError>;

    /// True if a user removed this data disk from `vm`. A disk that the record does not name may also have been created after the
    /// backup that the state was restored from.
    async fn was_removed(&self, vm: VmId, disk: &DataVolume) -> Result<bool, IntentError>;

    /// True if a guest of `vm` has used this disk, so that the disk must have existed. `None` is the root disk of the VM's current life.
    async fn was_used(&self, vm: VmId, disk: Option<&DataVolume>) -> Result<bool, IntentError>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VmLocation {
    /// This node owns it after all.
    Here,
    /// Another node owns it, or the cluster does not know it and nobody requested its deletion. We must not remove what is left of
    /// it here.
    Elsewhere,
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IntentError {
    #[error("this node has not heard from its cluster yet")]
    NotReady,
    #[error("the cluster has no quorum")]
    NoQuorum,
    #[error("the replicated state cannot be read: {0}")]
    Unreadable(String),
}

/// Sends a node's commands to the cluster.
#[async_trait]
pub trait Proposer: Send + Sync + Debug {
    /// Proposes a command in the node's own name. The same `key` always comes with the same command, so a repetition is
    /// harmless. [`ProposeFailure::Refused`] is final; after [`ProposeFailure::NotNow`] the caller retries.
    async fn propose(&self, key: &str, command: Command) -> Result<(), ProposeFailure>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeFailure {
    /// The command is invalid: every node would refuse it.
    #[error("the cluster refused it")]
    Refused(#[source] Reject),
    /// There was no leader, no quorum or no answer. The command may still have been accepted.
    #[error("the cluster did not take it: {0}")]
    NotNow(String),
}

/// Publishes what this node observes of its VMs to the other nodes. Must not block.
pub trait Observations: Send + Sync + Debug {
    /// Replaces the VM's last observation.
    fn publish(&self, vm: VmId, seen: VmObservation);

    fn withdraw(&self, vm: VmId);

    /// Replaces the moment of the replica that this node has of a VM.
    fn publish_replica(&self, _vm: VmId, _at: Option<Timestamp>) {}

    /// Whether the guest is cut off the network, because its lease has run out.
    fn publish_silenced(&self, _vm: VmId, _is_silenced: bool) {}
}
