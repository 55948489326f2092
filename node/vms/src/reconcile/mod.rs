//! Makes the VMs on this node match the cluster's desired state. It is level-triggered: the next pass corrects whatever an
//! earlier one missed, and after a restart waifud adopts running guests without touching them.
//!
//! Inputs: the records of this node's VMs ([`Intent`]), and the observed domains, disks, images and addresses. Outputs: calls
//! to the hypervisor, volumes, images and network, [observations](Observations) for the other nodes, and
//! [reports](Proposer) to the cluster. Errors are not returned: they are part of a VM's [`VmStatus`], and the work is retried.
//!
//! This module must never touch a domain that is not ours, remove something because a stale replica does not know it, treat a
//! VM as *gone* because the hypervisor did not answer, or keep state that cannot be observed again.
//!
//! ```text
//!   Intent ──────> supervisor ──> task (one per VM): observe ──> plan (pure) ──> execute ──> observe …
//!   DomainEvents ─────┘  │                 │                                        │
//!   sweep (bulk) ────────┘                 ├──> Statuses: VmStatus, Observations    └──> hypervisor, volumes,
//!                                          └──> Reports ──> Proposer                     images, network
//! ```
//!
//! The task is the one driver of its VM. A pass first ends a move or a failover (`plan/ending.rs`), then makes sure that the
//! disks are this node's (`plan/claim.rs`), and only then looks at the domain. The copy for a move is a child of the task, and
//! runs beside its passes (`task/ending.rs`).
//!
//! The owner compares a VM's record with what libvirt reports and plans steps (`reconcile/plan`, pure). All differences between
//! a running guest and its record are in one list (`plan/differences.rs`): each is applied live or waits for the next start,
//! with a reason that users see. If a guest refuses a change, this is remembered only for the present generation; forgetting it
//! costs one more try. `reconcile/tests/faults.rs` runs every verb with every fault before and after every call.
//! `reconcile/tests/real.rs` does the same on a real libvirtd that is killed, stopped and runs out of disk space
//! (`tests/lab/contract.sh`).
//!
//! Power is the only thing that an owner changes without the cluster. It keeps the command in a file, with the generation to
//! which it refers, and applies it on top of the record. When there is a quorum again, it proposes the command, or drops it
//! with an event if another power command came later. The owner asks the cluster first; when it gives up, it withdraws what is
//! still on its way to other nodes (`gossip/src/peers/protocol.rs`), which would otherwise arrive late and override newer
//! decisions. `docs/foreign-changes.md` describes what happens when other tools change domains.

mod disk_jobs;
mod domain_spec;
mod execute;
pub mod fake_jobs;
mod guest_probe;
mod history;
mod memory;
pub mod override_replay;
pub mod overrides;
mod plan;
mod ports;
mod reports;
mod reserved;
#[cfg(test)]
pub(crate) mod samples;
mod settings;
mod status;
mod step_error;
mod step_limits;
mod supervisor;
mod task;
#[cfg(test)]
mod tests;

pub use disk_jobs::{DiskJobError, DiskJobs};
pub use domain_spec::{DomainDefaults, Files};
pub use domain_spec::{answer_file, cards};
pub use plan::{
    Adjust, Attempt, Difference, GuestTimeouts, Hold, MoveAttempt, MoveStep, Observed, Obstacle, Pending, Plan, Recent,
    Step, TargetGuest, Way, differences, plan, plan_move,
};
pub use plan::{
    claim::{ClaimStep, Claims, Import, Owner},
    ending::{EndStep, Ending, MoveOutcome},
};
pub use ports::{DesiredVm, Intent, IntentError, Observations, ProposeFailure, Proposer, VmLocation};
pub use settings::Settings;
pub use status::{StepFailure, VmStatus};
pub use task::START_AFTER_AT_MOST;
pub use waifud_common::clock::{Clock, SystemClock};

use execute::Executor;
use reports::Reports;
use reserved::Reserved;
use status::Statuses;
use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};
use step_limits::StepLimits;
use supervisor::Supervisor;
use task::Shared;
use tokio::{sync::Mutex, task::JoinHandle};
use tokio_util::sync::CancellationToken;
use waifud_hypervisor::Hypervisor;
use waifud_model::{ids::VmId, observed::SeenBy};
use waifud_net::GuestNetwork;
use waifud_storage::{images::ImageStore, volumes::Volumes};

#[derive(Debug, Clone)]
pub struct Services {
    pub hypervisor: Arc<dyn Hypervisor>,
    pub volumes: Arc<dyn Volumes>,
    /// Takes snapshots of disks, and moves disks.
    pub jobs: Arc<dyn DiskJobs>,
    pub images: Arc<dyn ImageStore>,
    pub network: Arc<dyn GuestNetwork>,
    pub intent: Arc<dyn Intent>,
    pub proposer: Arc<dyn Proposer>,
    pub observations: Arc<dyn Observations>,
    /// The clock for timestamps that people read.
    pub clock: Arc<dyn Clock>,
}

/// The running reconciler. Dropping it stops its work at once; guests keep running.
#[derive(Debug)]
pub struct Reconciler {
    shared: Arc<Shared>,
    stop: CancellationToken,
    main: Mutex<Option<JoinHandle<()>>>,
}

impl Reconciler {
    /// Starts reconciling. Must be called within a tokio runtime.
    pub fn start(services: Services, domain_defaults: DomainDefaults, settings: Settings) -> Self {
        let Services { hypervisor, volumes, jobs, images, network, intent, proposer, observations, clock } = services;
        let shared = Arc::new(Shared {
            executor: Executor {
                hypervisor,
                volumes,
                jobs,
                images,
                network,
                domain_defaults,
                reserved: Reserved::default(),
                admission: Default::default(),
            },
            intent,
            reports: Reports::new(settings.boot),
            statuses: Statuses::new(observations, clock),
            step_limits: StepLimits::new(settings.at_once),
            settings,
        });
        let stop = CancellationToken::new();
        let supervisor = Supervisor::new(Arc::clone(&shared));
        let main = tokio::spawn(supervisor.run(proposer, stop.clone()));
        Self { shared, stop, main: Mutex::new(Some(main)) }
    }

    /// Records that the guest at this address requested its metadata.
    pub fn asked(&self, ip: Ipv4Addr) {
        if let Some(vm) = self.shared.executor.reserved.vm_at(ip) {
            self.shared.statuses.record_seen(vm, SeenBy::Metadata, None);
        }
    }

    pub fn status(&self, vm: VmId) -> Option<VmStatus> {
        self.shared.statuses.get(vm)
    }

    /// The status of all VMs of this node. Only tests need it.
    pub fn statuses(&self) -> BTreeMap<VmId, VmStatus> {
        self.shared.statuses.all()
    }

    /// Stops all work and waits until it has ended. Guests keep running. An interrupted step may or may not have taken effect; the
    /// next start observes which.
    pub async fn stop(&self) {
        self.stop.cancel();
        // The lock is held during the wait, so that a second caller does not return early either.
        let mut main = self.main.lock().await;
        if let Some(main) = main.take()
            && let Err(error) = main.await
        {
            tracing::error!(%error, "reconcile failed while stopping");
        }
    }
}

impl Drop for Reconciler {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
