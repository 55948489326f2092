//! Commands that create and delete VMs and confirm their deletion.

use super::{
    super::{differences::diff, events::Changes, rows, rows::Word, rules, stop::Stop},
    Work,
};
use std::net::Ipv4Addr;
use waifud_model::{
    command::{CreateVm, Reply},
    event::{EventKind, Subject},
    ids::{Generation, VmId},
    level,
    storage::Schedule,
    token::Role,
    vm::{Console, Phase, Vm, VmSpec},
};

pub(super) fn subject(vm: &Vm) -> Subject {
    Subject::Vm(vm.id, vm.name.clone())
}

pub(super) fn create(work: &mut Work<'_>, create: &CreateVm) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let ip = rules::vms::may_create(work.view, create)?;
    add(work, create, ip)
}

/// Writes a new VM that a rule has allowed.
pub(super) fn add(work: &mut Work<'_>, create: &CreateVm, ip: Ipv4Addr) -> Result<Reply, Stop> {
    let mut vm = create.record(ip, work.now);
    vm.power_at = (work.level >= level::SECOND).then_some(work.now);
    rows::vm::insert(work.db, &vm)?;
    let mut changes = created_changes(&vm);
    if create.past.is_some() {
        changes = changes.set("undeleted", true);
    } else if let Some(imported) = &vm.spec.hardware.imported {
        changes = changes.text("imported", &imported.domain);
    }
    work.events.add(subject(&vm), EventKind::Created, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// The changes in the event of a new VM.
fn created_changes(vm: &Vm) -> Changes {
    let spec = &vm.spec;
    let mut changes = Changes::none()
        .set("node", vm.node)
        .set("cpus", spec.cpus)
        .set("memory", spec.memory)
        .set("disk", spec.disk)
        .set("image", format_args!("{}@{}", spec.image.template, spec.image.version))
        .set("desired", vm.desired.word())
        .set("ip", vm.ip)
        .set("mac", vm.mac);
    let cloud_init = &spec.cloud_init;
    for key in &cloud_init.ssh_keys {
        changes = changes.set("ssh_keys", key);
    }
    for (field, document) in [("user_data", &cloud_init.user_data), ("network_config", &cloud_init.network_config)] {
        if let Some(document) = document {
            changes = changes.secret(field, document.as_bytes());
        }
    }
    let plain = VmSpec::new(spec.cpus, spec.memory, spec.disk, spec.image.clone());
    changes.set("datasource", cloud_init.datasource).set("imds", cloud_init.imds).and(diff(&plain, spec))
}

pub(super) fn delete(work: &mut Work<'_>, id: VmId, expect: Option<Generation>, now: bool) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let mut vm = rules::vms::may_delete(work.view, id, expect)?;
    let before = std::mem::replace(&mut vm.phase, Phase::Deleting);
    let mut changes = Changes::none().diff("phase", &before.word(), &vm.phase.word());
    if now && !vm.delete_now {
        vm.delete_now = true;
        changes = changes.set("now", true);
        rows::vm::update(work.db, &vm, vm.allocation())?;
    } else {
        rows::vm::update_desired_state(work.db, &vm, vm.allocation())?;
    }
    work.events.add(subject(&vm), EventKind::Deleting, changes)?;
    Ok(Reply::Vm(Box::new(vm)))
}

/// Records a console that is already open. So a VM that is being deleted is accepted too.
pub(super) fn open_console(work: &mut Work<'_>, id: VmId, console: Console) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let vm = rules::vms::find(work.view, id)?;
    work.events.add(subject(&vm), EventKind::Opened, Changes::none().set("console", console))?;
    Ok(Reply::Vm(Box::new(vm)))
}

pub(super) fn confirm_gone(work: &mut Work<'_>, id: VmId) -> Result<Reply, Stop> {
    let node = work.caller.node()?;
    let vm = rules::vms::may_confirm_deletion(work.view, id, node)?;
    delete_record(work, &vm)?;
    Ok(Reply::Done)
}

/// Deletes the VM's record, which frees its name, address and MAC.
pub(super) fn delete_record(work: &mut Work<'_>, vm: &Vm) -> Result<(), Stop> {
    rows::vm::delete(work.db, vm)?;
    super::templates::reserve_for(work, vm)?;
    if let Some(schedule) = rows::named::one::<Schedule>(work.view, &vm.id.to_string())? {
        rows::named::delete(work.db, &schedule)?;
    }
    let changes = Changes::none().unset("node", vm.node).unset("ip", vm.ip).unset("mac", vm.mac);
    work.events.add(subject(vm), EventKind::Deleted, changes)
}
