//! How reconcile shares the disks of a VM with its jobs: snapshots, merges and moves. The defaults are those for a node
//! without jobs, as in simulations.

use super::{DesiredVm, plan::Obstacle};
use std::{collections::BTreeSet, error::Error, fmt::Debug, path::PathBuf};
use waifud_macros::async_trait;
use waifud_model::{ids::VmId, vm::Vm};

pub type DiskJobError = Box<dyn Error + Send + Sync>;

/// While this exists, no job changes which files a VM's disks are, or pauses its guest.
#[derive(Debug, Default)]
pub struct DiskAccess {
    /// Keeps the jobs out.
    pub guard: Option<Box<dyn Debug + Send + Sync>>,
    /// Why the guest must not run.
    pub obstacle: Option<Obstacle>,
    /// Whether a job has had access since the last call.
    pub job_ran: bool,
    /// The disks of the VM that are outside the pools.
    pub user_disks: BTreeSet<PathBuf>,
    /// A move between nodes has left something here, and must complete or remove that first.
    pub has_unfinished_move: bool,
    /// The guest has come from another node since the last pass.
    pub has_arrived: bool,
}

#[async_trait]
pub trait DiskJobs: Send + Sync + Debug {
    /// Called before each pass, with the VM's record. It never waits for a copy of data.
    async fn access(&self, _id: VmId, _vm: Option<&DesiredVm>) -> DiskAccess {
        DiskAccess::default()
    }

    /// Stops a merge or move, which begins again later. Returns true if there was one.
    async fn interrupt(&self, _vm: VmId) -> bool {
        false
    }

    /// Keeps what the VM had before a restore or recreation as a snapshot. Its guest is off.
    async fn save_replaced(&self, _vm: &Vm) -> Result<(), DiskJobError> {
        Ok(())
    }

    /// Gives the domain the UEFI variables and the TPM that came with its root disk, once, and switches Secure Boot in them. Its
    /// guest is off.
    async fn install_variables(&self, _vm: &Vm) -> Result<(), DiskJobError> {
        Ok(())
    }

    /// Called before the guest starts. If this returns true, it must start paused, and run only after [`Self::admit`].
    async fn fence(&self, _vm: &Vm) -> Result<bool, DiskJobError> {
        Ok(false)
    }

    /// Called before a paused guest is resumed.
    async fn admit(&self, _vm: VmId) -> Result<(), DiskJobError> {
        Ok(())
    }

    /// Does what [`Step::HandOver`](super::Step::HandOver) says. The guest is off.
    async fn hand_over(&self, _vm: &Vm) -> Result<(), DiskJobError> {
        Ok(())
    }

    /// Waits until a job or a pool has changed something for a VM.
    async fn changed(&self) -> VmId {
        std::future::pending().await
    }
}

#[derive(Debug)]
pub struct NoDiskJobs;

impl DiskJobs for NoDiskJobs {}
