//! Rules for events that owners observed for their VMs.

use super::{super::view::View, RuleError, bad};
use waifud_model::{
    command::VmReport,
    event::EventKind,
    ids::NodeId,
    reject::Reject,
    vm::{Phase, RestartPolicy, Vm},
};

/// Nodes send accumulated reports in batches of at most this size.
const REPORTS_MAX: usize = 1000;

/// Checks the size of a batch and the kinds of its events.
pub(in crate::state) fn may_report(reports: &[VmReport]) -> Result<(), Reject> {
    if !(1..=REPORTS_MAX).contains(&reports.len()) {
        return bad("reports", format!("{} given; 1 to {REPORTS_MAX}", reports.len()));
    }
    let observed =
        |kind| matches!(kind, EventKind::Started | EventKind::Stopped | EventKind::Crashed | EventKind::Failed);
    match reports.iter().find(|report| !observed(report.kind)) {
        Some(report) => bad("kind", format!("{:?} is not something that an owner observes", report.kind)),
        None => Ok(()),
    }
}

/// The VM that `node` reports about; none if it no longer exists, or has moved away.
pub(in crate::state) fn reported_vm(view: View<'_>, report: &VmReport, node: NodeId) -> Result<Option<Vm>, RuleError> {
    match view.vm(report.vm)? {
        Some(vm) if vm.node != node && view.has_moved(vm.id)? => Ok(None),
        Some(vm) if vm.node != node => Err(Reject::NotYours(node).into()),
        found => Ok(found),
    }
}

/// Whether a shutdown from inside the guest changes the desired state. It does, unless the VM's restart policy says
/// otherwise or another command came in between.
pub(in crate::state) fn changes_desired_state(report: &VmReport, vm: &Vm) -> bool {
    report.by_guest
        && report.kind == EventKind::Stopped
        && report.generation == vm.generation
        && vm.phase == Phase::Live
        && vm.spec.restart != RestartPolicy::Always
}
