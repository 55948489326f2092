//! Finds VMs that need attention, and why, for `list`, `cluster status` and `doctor`.

use crate::{context::Context, output::now, views::doctor::DoctorRow};
use futures::future::{join, join_all};
use std::{collections::BTreeMap, time::Duration};
use waifud_api::{
    doctor::{Check, Finding},
    vm::{Vm, VmStatus},
};
use waifud_model::{
    observed::VmState,
    vm::{Desired, Phase},
};

/// The maximum number of VMs shown with a reason. More lines would hide the rest of the output.
const ASKED: usize = 5;

/// One line for each VM, and one with the number of others. Sends no requests about VMs on silent nodes.
pub(crate) async fn lines(context: &Context, vms: &[Vm]) -> Vec<String> {
    let (found, more) = find(context, vms).await;
    let mut lines: Vec<_> =
        found.iter().map(|found| format!("{} on {} {}", found.vm.name, found.vm.node, found.what)).collect();
    lines.extend(too_many(more));
    lines.extend(unknown(vms));
    lines
}

/// The same as findings for `doctor`, which reports silent nodes itself.
pub(crate) async fn rows(context: &Context, vms: &[Vm]) -> Vec<DoctorRow> {
    let (found, more) = find(context, vms).await;
    let row = |VmProblem { vm, what }: VmProblem<'_>| {
        let seen = format!("{} {what}", vm.name);
        let finding = if vm.status.unseen {
            let remedy = format!("waifuctl console {}", vm.name);
            Finding::warning(Check::Vms, seen, "its services cannot be reached", remedy)
        } else {
            Finding::wrong(Check::Vms, seen, "it is not in the desired state", format!("waifuctl show {}", vm.name))
        };
        DoctorRow::of(vm.node.as_str(), finding)
    };
    let mut rows: Vec<_> = found.into_iter().map(row).collect();
    rows.extend(too_many(more).map(|seen| {
        let finding = Finding::wrong(Check::Vms, seen, "usually for the same reason", "waifuctl list");
        DoctorRow::of("cluster", finding)
    }));
    rows
}

const SHUTS_DOWN_WITHIN: Duration = Duration::from_mins(5);

struct VmProblem<'a> {
    vm: &'a Vm,
    /// What is wrong with it, and why, as the end of a sentence that starts with its name.
    what: String,
}

/// The first few, and how many more there are.
async fn find<'a>(context: &Context, vms: &'a [Vm]) -> (Vec<VmProblem<'a>>, usize) {
    let affected: Vec<_> = vms.iter().filter_map(|vm| Some((vm, problem(vm)?))).collect();
    let asked = affected.iter().take(ASKED).map(async |(vm, problem)| {
        // Lists do not contain the reason. If this request fails, the line is shown without it.
        let answer = context.client.vm(&vm.name).await;
        let why = answer.ok().and_then(|answer| reason(answer.value.status));
        VmProblem { vm, what: why.map_or_else(|| (*problem).to_owned(), |why| format!("{problem}: {why}")) }
    });
    let changing = vms.iter().filter(|vm| is_changing(vm)).take(ASKED).map(async |vm| {
        let error = context.client.vm(&vm.name).await.ok()?.value.status.last_error?;
        Some(VmProblem { vm, what: format!("runs, but a change failed: {}", error.message) })
    });
    let (mut found, stuck) = join(join_all(asked), join_all(changing)).await;
    found.extend(stuck.into_iter().flatten());
    (found, affected.len().saturating_sub(ASKED))
}

fn too_many(more: usize) -> Option<String> {
    (more > 0).then(|| format!("{more} more VMs need attention"))
}

/// How many VMs each silent node has.
fn unknown(vms: &[Vm]) -> Vec<String> {
    let mut silent = BTreeMap::new();
    for vm in vms.iter().filter(|vm| vm.status.silent.is_some()) {
        *silent.entry(&vm.node).or_insert(0) += 1;
    }
    let line = |(node, count)| match count {
        1 => format!("1 VM is unknown while {node} is silent"),
        count => format!("{count} VMs are unknown while {node} is silent"),
    };
    silent.into_iter().map(line).collect()
}

/// The problem, as the end of a sentence; none if the VM is in its desired state or still getting there.
fn problem(vm: &Vm) -> Option<&'static str> {
    let settled = !vm.status.pending && vm.desired == Desired::Running;
    match vm.status.state {
        _ if vm.phase == Phase::Deleting || vm.status.silent.is_some() => None,
        VmState::Failed => Some("has failed"),
        VmState::Crashed => Some("has crashed"),
        VmState::Unknown => Some("is unknown to its node"),
        VmState::Stopping if vm.status.since.is_some_and(|since| since.age(now()) >= SHUTS_DOWN_WITHIN) => {
            Some("has not shut down")
        }
        VmState::Paused if settled => Some("is paused, but should run"),
        VmState::Running if vm.status.unseen => Some("does not answer at its address"),
        _ => None,
    }
}

/// Whether the VM runs with a change in progress, which may have failed.
fn is_changing(vm: &Vm) -> bool {
    vm.status.pending && vm.status.state == VmState::Running && vm.status.silent.is_none() && problem(vm).is_none()
}

fn reason(status: VmStatus) -> Option<String> {
    status.last_error.map(|error| error.message).or(status.held)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::vm;

    #[test]
    fn only_vms_with_problems_are_listed() {
        assert_eq!(problem(&vm()), None);
        let of = |change: fn(&mut Vm)| {
            let mut vm = vm();
            change(&mut vm);
            problem(&vm)
        };
        assert_eq!(of(|vm| vm.status.unseen = true), Some("does not answer at its address"));
        assert_eq!(of(|vm| vm.status.state = VmState::Failed), Some("has failed"));
        assert_eq!(of(|vm| vm.status.state = VmState::Stopping), Some("has not shut down"));
        assert_eq!(of(|vm| (vm.status.state, vm.status.since) = (VmState::Stopping, Some(now()))), None);
        assert_eq!(of(|vm| vm.status.state = VmState::Paused), Some("is paused, but should run"));
        assert_eq!(of(|vm| (vm.status.state, vm.desired) = (VmState::Paused, Desired::Paused)), None);
        assert_eq!(of(|vm| (vm.status.state, vm.phase) = (VmState::Failed, Phase::Deleting)), None);
    }
}
