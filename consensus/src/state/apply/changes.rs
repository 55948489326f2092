//! Commands that change a VM's specification, its name or its root disk.

use super::{
    super::{
        differences::{diff, expiry_diff},
        events::Changes,
        rows,
        rules::{self, vms::Edit},
        stop::Stop,
    },
    Work,
    vms::subject,
};
use waifud_model::{
    change::VmChange,
    command::Reply,
    event::EventKind,
    ids::{Generation, VmId},
    name::VmName,
    token::Role,
    vm::ImageRef,
};

/// Writes a change that a rule has allowed. If nothing has changed, the generation stays the same, so that the owner
/// need not act.
pub(super) fn write(work: &mut Work<'_>, edit: Edit, changes: Changes) -> Result<Reply, Stop> {
    let Edit { before, mut after } = edit;
    if after != before {
        after.generation = before.generation.next();
    }
    rows::vm::update(work.db, &after, before.allocation())?;
    work.events.add(subject(&after), EventKind::Changed, changes)?;
    Ok(Reply::Vm(Box::new(after)))
}

pub(super) fn change(
    work: &mut Work<'_>,
    id: VmId,
    change: &VmChange,
    expect: Option<Generation>,
) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let edit = rules::vms::may_change(work.view, id, change, expect)?;
    let changes = diff(&edit.before.spec, &edit.after.spec).and(expiry_diff(edit.before.expiry, edit.after.expiry));
    write(work, edit, changes)
}

pub(super) fn rename(work: &mut Work<'_>, id: VmId, name: &VmName, expect: Option<Generation>) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let edit = rules::vms::may_rename(work.view, id, name, expect)?;
    super::vms::free_name(work, name)?;
    for follower in rules::start_order::after_rename(work.view, &edit)? {
        let changes = diff(&follower.before.spec, &follower.after.spec);
        write(work, follower, changes)?;
    }
    let changes = Changes::none().diff("name", &edit.before.name, &edit.after.name);
    write(work, edit, changes)
}

pub(super) fn recreate(
    work: &mut Work<'_>,
    id: VmId,
    image: &ImageRef,
    expect: Option<Generation>,
) -> Result<Reply, Stop> {
    rules::storage::operator_or_updater(work.view, &work.caller, id)?;
    let edit = rules::vms::may_recreate(work.view, id, image, expect)?;
    let Edit { before, after } = &edit;
    let shown = |image: &ImageRef| format!("{}@{}", image.template, image.version);
    let changes = Changes::none()
        .diff("image", &shown(&before.spec.image), &shown(&after.spec.image))
        .diff("instance", &before.instance, &after.instance)
        .diff("disk_life", &before.disk_life, &after.disk_life);
    write(work, edit, changes)
}
