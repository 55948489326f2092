//! Power commands: start, stop, pause, resume, reboot. They only set the desired state, which the owner then carries
//! out.

use super::{
    super::{events::Changes, rows, rows::Word, rules, stop::Stop},
    Work,
    vms::subject,
};
use std::time::Duration;
use waifud_model::{
    command::Reply,
    event::EventKind,
    ids::{Generation, VmId},
    time::Timestamp,
    vm::{Desired, Vm},
};

/// See [`Command::SetPower`](waifud_model::command::Command::SetPower).
pub(super) struct PowerCommand {
    pub(super) desired: Desired,
    pub(super) grace: Option<u32>,
    pub(super) asked: Option<Timestamp>,
}

pub(super) fn set(
    work: &mut Work<'_>,
    id: VmId,
    PowerCommand { desired, grace, asked }: PowerCommand,
    expect: Option<Generation>,
) -> Result<Reply, Stop> {
    let node = work.caller.operator_or_node()?;
    let mut vm = rules::power::may_set(work.view, id, node, desired, asked, expect)?;
    let (grace_before, before, allocation) = (vm.grace, vm.generation, vm.allocation());
    // Only a stop has a grace period. A repeated stop may set a shorter one.
    vm.grace = grace.filter(|_| desired == Desired::Stopped);
    vm.cd_boot = vm.cd_boot.filter(|_| desired != Desired::Stopped);
    vm.power_at = power_time(work, &vm, asked);
    let mut changes = set_desired(&mut vm, desired);
    if vm.grace != grace_before {
        changes = changes.diff("grace", &seconds(grace_before), &seconds(vm.grace));
        vm.generation = before.next();
    }
    rows::vm::update(work.db, &vm, allocation)?;
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// The time to store for a power command that is accepted now. It only increases. So a node that was given a command
/// while it could not reach the cluster can tell whether the record has that command or a later one, regardless of
/// its clock.
pub(super) fn power_time(work: &Work<'_>, vm: &Vm, asked: Option<Timestamp>) -> Option<Timestamp> {
    vm.power_at.map(|last| last.plus(Duration::from_millis(1)).max(work.now).max(asked.unwrap_or_default()))
}

pub(super) fn reboot(
    work: &mut Work<'_>,
    id: VmId,
    grace: Option<u32>,
    from_cd: bool,
    expect: Option<Generation>,
) -> Result<Reply, Stop> {
    let node = work.caller.operator_or_node()?;
    let (mut vm, reboots) = rules::power::may_reboot(work.view, id, node, from_cd, expect)?;
    let (allocation, desired) = (vm.allocation(), vm.desired);
    let before = std::mem::replace(&mut vm.reboots, reboots);
    vm.desired = Desired::Running;
    vm.grace = grace;
    vm.power_at = power_time(work, &vm, None);
    vm.generation = vm.generation.next();
    // A second reboot hurries one that waits for the guest.
    vm.cd_boot = (from_cd || vm.cd_boot.is_some()).then_some(vm.generation);
    rows::vm::update(work.db, &vm, allocation)?;
    let changes =
        Changes::none().diff("reboots", &before, &vm.reboots).diff("desired", &desired.word(), &vm.desired.word());
    let changes = if from_cd { changes.set("boot_once", "cd") } else { changes };
    work.events.add(subject(&vm), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// Changes the desired state of a VM. Changes nothing if it is already set.
pub(super) fn set_desired(vm: &mut Vm, desired: Desired) -> Changes {
    if vm.desired == desired {
        return Changes::none();
    }
    let before = std::mem::replace(&mut vm.desired, desired);
    vm.generation = vm.generation.next();
    Changes::none().diff("desired", &before.word(), &desired.word())
}

fn seconds(grace: Option<u32>) -> String {
    grace.map_or_else(|| "usual".to_owned(), |seconds| format!("{seconds} s"))
}
