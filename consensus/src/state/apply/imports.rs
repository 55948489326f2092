//! Commands that take over libvirt domains and give them back, and that take disks from their VM.

use super::{
    super::{
        events::Changes,
        rows::{self, Word as _},
        rules::{imports as rules, vms::Edit},
        stop::Stop,
    },
    Work, changes, forwards, vms,
};
use waifud_model::{
    command::{CreateVm, Reply},
    event::EventKind,
    ids::{Generation, VmId},
    name::DiskName,
    token::Role,
};

pub(super) fn import(work: &mut Work<'_>, create: &CreateVm) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let vm = rules::may_import(work.view, create, work.now)?;
    let domain = create.spec.hardware.imported.iter().map(|imported| &imported.domain);
    vms::insert(work, vm, domain.fold(Changes::none(), |origin, domain| origin.text("imported", domain)))
}

pub(super) fn release(work: &mut Work<'_>, id: VmId, expect: Option<Generation>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let edit = rules::may_release(work.view, id, expect)?;
    begin_deletion(work, edit, "released")
}

pub(super) fn delete_with_disks(work: &mut Work<'_>, id: VmId, expect: Option<Generation>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let edit = rules::may_delete_with_disks(work.view, id, expect)?;
    begin_deletion(work, edit, "user_disks")
}

fn begin_deletion(work: &mut Work<'_>, Edit { before, after }: Edit, kind: &str) -> Result<Reply, Stop> {
    forwards::take(work, after.id)?;
    rows::vm::update(work.db, &after, before.allocation())?;
    let changes = Changes::none().diff("phase", &before.phase.word(), &after.phase.word()).set(kind, true);
    work.events.add(vms::subject(&after), EventKind::Deleting, changes)?;
    Ok(Reply::Vm(Box::new(after)))
}

pub(super) fn detach(
    work: &mut Work<'_>,
    id: VmId,
    disk: &DiskName,
    expect: Option<Generation>,
) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let edit = rules::may_detach(work.view, id, disk, expect)?;
    // The disk must not appear as removed, because the owner would then delete it.
    changes::write(work, edit, Changes::none().set("detached", disk))
}
