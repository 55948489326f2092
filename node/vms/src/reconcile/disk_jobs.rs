//! Reconcile's port to the rest of the work on a VM's disks. Looking changes neither a guest nor a disk: only steps do.

use super::{ClaimStep, Claims, DesiredVm, EndStep, Ending};
use crate::jobs::queue::Queue;
use async_trait::async_trait;
use std::{error::Error, fmt::Debug, sync::Arc};
use waifud_model::{
    ids::{TaskId, VmId},
    vm::Vm,
};

pub type DiskJobError = Box<dyn Error + Send + Sync>;

#[async_trait]
pub trait DiskJobs: Send + Sync + Debug {
    fn queue(&self, vm: VmId) -> Arc<Queue>;

    /// Gives the jobs the record that a pass begins with. They give up the work that it no longer asks for.
    fn follow_record(&self, id: VmId, vm: Option<&Vm>);

    /// Waits until a job, a move or a pool has changed something for a VM, which may be another node's.
    async fn changed(&self) -> VmId;

    /// Adds a message to the VM's history.
    fn report(&self, vm: VmId, message: String);

    /// What a move has left to do here; or a failover, unless the VM is assigned to this node.
    async fn ending(&self, vm: VmId, is_assigned: bool) -> Result<Option<Ending>, DiskJobError>;

    async fn claims(&self, desired: &DesiredVm) -> Result<Claims, DiskJobError>;

    /// Which of the VM's pools is too full for a guest, as text for users. Fails if its disks cannot be used.
    async fn full_pool(&self, vm: &Vm) -> Result<Option<String>, DiskJobError>;

    async fn end(&self, vm: VmId, ending: &Ending, step: EndStep) -> Result<(), DiskJobError>;

    async fn claim(&self, vm: &Vm, step: ClaimStep) -> Result<(), DiskJobError>;

    /// Copies the VM to the target of this move, until the record no longer has that.
    async fn send_vm(&self, vm: VmId, id: TaskId) -> Result<(), DiskJobError>;

    /// Keeps what the VM had before a restore or recreation as a snapshot. Its guest is off.
    async fn save_replaced(&self, vm: &Vm) -> Result<(), DiskJobError>;

    /// Gives the domain the UEFI variables and the TPM that came with its root disk, once, and switches Secure Boot in them. Its
    /// guest is off.
    async fn install_variables(&self, vm: &Vm) -> Result<(), DiskJobError>;

    /// Does what [`Step::Fence`](super::Step::Fence) says. The guest is off.
    async fn fence(&self, vm: &Vm) -> Result<(), DiskJobError>;

    /// Registers the guest with its shared pools, if it has any. It must not be resumed before this has succeeded.
    async fn register(&self, vm: VmId) -> Result<(), DiskJobError>;

    /// Does what [`Step::HandOver`](super::Step::HandOver) says. The guest is off.
    async fn hand_over(&self, vm: &Vm) -> Result<(), DiskJobError>;
}
