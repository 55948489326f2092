//! The failover of a VM whose disks are in shared pools, on request. And that of any VM by itself, when its node or its pool is lost.

mod decide;
pub(crate) mod replica;
mod watch;

pub use decide::{CUT_OFF_AFTER, LOST_AFTER, check_whole, still_runs};
pub(crate) use watch::findings;
pub use watch::maintain;

use crate::{
    Control,
    error::{ControlError, failure_of},
    placement::{
        candidates::{self, Need},
        judge,
        planned::Planned,
    },
    ports::{Diagnosis, FenceStatus, Judgement},
    propose::{self, Author, Done, vm_of},
    view,
};
use waifud_api::problem::ProblemCode;
use waifud_model::{
    command::Command,
    failover::{FailoverPolicy, FenceRights},
    migration::{CephFailover, MigrationCommand},
    name::NodeName,
    placement::{Candidate, Decision, Request},
    scope::Scope,
    vm::{Vm, VmSpec},
};

pub async fn is_all_shared(control: &Control, vm: &Vm) -> Result<bool, ControlError> {
    let owner = vm.node;
    Ok(control
        .consensus
        .read(move |view| view.node(owner))
        .await?
        .is_some_and(|node| vm.spec.is_all_shared(&node.pools)))
}

/// The node that takes a VM over, by the rules of placement.
pub async fn choose(
    control: &Control,
    vm: &Vm,
    to: Option<NodeName>,
    planned: &Planned,
) -> Result<Decision, ControlError> {
    if let Some(to) = to.clone() {
        let node =
            control.consensus.read(move |view| view::find_node(view, &to)).await?.map_err(ControlError::Missing)?;
        if node.id == vm.node {
            return Err(ControlError::Field { field: "to", why: format!("{} is on {} already", vm.name, node.name) });
        }
    }
    let (request, mut candidates) = nodes_for(control, vm, to, planned).await?;
    judge::place(control, &vm.spec, &request, &mut candidates).await.map_err(ControlError::Refused)
}

pub(crate) async fn nodes_for(
    control: &Control,
    vm: &Vm,
    to: Option<NodeName>,
    planned: &Planned,
) -> Result<(Request, Vec<Candidate>), ControlError> {
    let (request, mut candidates) = candidates::others(control, vm, &vm.spec, to, Need::of(vm, planned)).await?;
    // A VM in shared pools needs no template, and nodes that differ in what they know of this could each choose the other.
    candidates.iter_mut().for_each(|candidate| candidate.has_template = false);
    Ok((request, candidates))
}

/// Fails unless this node could take the VM over. See [`Failovers::fence_status`](crate::ports::Failovers::fence_status).
pub async fn check(
    control: &Control,
    scope: &Scope,
    vm: &Vm,
    by: FailoverPolicy,
    is_decided: bool,
) -> Result<FenceStatus, ControlError> {
    let id = vm.id;
    let me = control.node;
    let unasked = (!by.is_manual()).then(|| control.clock.now());
    propose::dry_run(&control.consensus, scope, move |view| view.try_ceph_failover(id, me, unasked)).await?;
    control.failovers.fence_status(vm, is_decided).await.map_err(failure_of(vm))
}

/// Fails if Ceph denies this node a right that a failover of the VM needs.
pub async fn check_fence(control: &Control, spec: &VmSpec, rights: FenceRights) -> Result<(), ControlError> {
    let Some(Diagnosis { seen, remedy }) = control.failovers.missing_right(spec, rights).await else { return Ok(()) };
    Err(ControlError::Conflict { code: ProblemCode::Invalid, detail: format!("on {}, {seen}", control.name), remedy })
}

pub async fn record(
    control: &Control,
    author: &Author,
    vm: &Vm,
    found: &FenceStatus,
    by: FailoverPolicy,
) -> Result<Done<Vm>, ControlError> {
    let command = CephFailover { vm: vm.id, to: control.node, epoch: found.epoch, by, expect: vm.generation };
    propose::expect(
        author.propose(&control.consensus, Command::Migration(MigrationCommand::CephFailover(command))).await?,
        vm_of,
    )
}

/// What this node's libvirt says about a guest.
#[derive(Debug)]
pub struct Judged {
    /// None if there is nothing to ask.
    pub judgement: Option<Judgement>,
    /// Whether a VM with a replica must give up its platform to start here.
    pub any_platform: bool,
}

pub async fn judged(control: &Control, vm: &Vm) -> Judged {
    let judgement = judge::ask(control, control.node, &vm.spec).await;
    if !matches!(judgement, Some(Judgement::Refused(_))) || vm.moves.replica.is_none() {
        return Judged { judgement, any_platform: false };
    }
    let judgement = judge::ask(control, control.node, &judge::at_worst(&vm.spec)).await;
    let any_platform = !matches!(judgement, Some(Judgement::Refused(_)));
    Judged { judgement, any_platform }
}
