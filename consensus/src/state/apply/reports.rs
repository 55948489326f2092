//! Events that owners observed for their VMs.

use super::{
    super::{events::Changes, rows, rules, stop::Stop},
    Work,
    power::set_desired,
    vms::subject,
};
use waifud_model::{
    command::{Reply, VmReport},
    event::EventKind,
    vm::Desired,
};

/// Longest stored error, in bytes: enough for a message from libvirt, not for its log.
const DETAIL_MAX: usize = 1 << 10;

/// Reports about VMs that no longer exist are ignored, so that the others of the batch are still accepted.
pub(super) fn report(work: &mut Work<'_>, reports: &[VmReport]) -> Result<Reply, Stop> {
    let node = work.caller.node()?;
    rules::reports::may_report(reports)?;
    for report in reports {
        let Some(mut vm) = rules::reports::reported_vm(work.view, report, node)? else { continue };
        let mut changes = Changes::none();
        if rules::reports::changes_desired_state(report, &vm) {
            let allocation = vm.allocation();
            changes = set_desired(&mut vm, Desired::Stopped);
            rows::vm::update_desired_state(work.db, &vm, allocation)?;
        }
        if report.kind == EventKind::Started && vm.cd_boot.take_if(|asked| *asked <= report.generation).is_some() {
            rows::vm::update(work.db, &vm, vm.allocation())?;
        }
        if let Some(detail) = &report.detail {
            changes = changes.text("error", start_of(detail));
        }
        work.events.add(subject(&vm), report.kind, changes)?;
    }
    Ok(Reply::Done)
}

/// The longest prefix of whole characters that fits.
fn start_of(detail: &str) -> &str {
    &detail[..detail.floor_char_boundary(DETAIL_MAX)]
}
