//! Commands that record a restored VM, and that undo a restore over a VM.

use super::{
    super::{
        differences::diff,
        events::Changes,
        rows::{self, Word as _},
        rules::{
            backups::{Restoration, may_restore},
            restores::{Undone, may_undo},
            vms::Edit,
        },
        stop::Stop,
    },
    Work, changes, forwards, migrations, power, vms,
};
use std::net::Ipv4Addr;
use waifud_model::{
    backup::{RestoreVm, UndoRestore, short_id},
    command::Reply,
    token::Role,
    vm::{Mac, Vm},
};

pub(super) fn restore(work: &mut Work<'_>, request: &RestoreVm) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let Restoration { mut new, old } = may_restore(work.view, request, work.now)?;
    let mut inherited = Vec::new();
    if let Some(Edit { before, mut after }) = old {
        inherited = forwards::take(work, before.id)?;
        after.power_at = power::power_time(work, &before, None);
        migrations::undo(work, &mut after, "a backup was restored in its place")?;
        new.moves.home = after.moves.home.take().filter(|home| home.node != new.node);
        let changes = other_place(&before, &after)
            .labels(&before.spec.labels, &after.spec.labels)
            .diff("passive", &before.spec.passive, &after.spec.passive)
            .set("replaced_by", new.id);
        vms::hand_over_schedules(work, &before, Some(new.id))?;
        vms::free_name(work, &after.name)?;
        changes::write(work, Edit { before, after }, changes)?;
    }
    take_backups(work, &new)?;
    let mut origin = Changes::none().set("restored", short_id(request.backup));
    if let Some(replica) = &new.moves.replica {
        origin = origin.set("replica", format_args!("on {} every {} s", replica.name, replica.every));
    }
    let reply = vms::insert(work, new, origin)?;
    forwards::give(work, &inherited, request.create.id).map(|()| reply)
}

pub(super) fn undo(work: &mut Work<'_>, undo: UndoRestore) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Operator)?;
    let Undone { restored, replaced } = may_undo(work.view, undo)?;
    let inherited = forwards::take(work, undo.restored)?;
    vms::hand_over_schedules(work, &restored.before, Some(undo.replaced))?;
    return_backups(work, &restored, &replaced)?;
    // Names and addresses are unique after each statement, so one of the two must step aside first.
    let parked =
        Vm { name: undo.replaced.into(), ip: Ipv4Addr::UNSPECIFIED, mac: Mac([0; 6]), ..replaced.before.clone() };
    rows::vm::update(work.db, &parked, parked.allocation())?;
    change_place(work, restored, Changes::none().set("undone_for", undo.replaced))?;
    let reply = change_place(work, replaced, Changes::none().set("back_for", undo.restored))?;
    forwards::give(work, &inherited, undo.replaced).map(|()| reply)
}

/// Lets the backups that each of the two has made since the restore stay with it, although their guests change places.
fn return_backups(work: &Work<'_>, restored: &Edit, replaced: &Edit) -> Result<(), Stop> {
    let last = replaced.before.replacement().map_or(0, |lost| lost.last_backup);
    let mut moved = Vec::new();
    for (Edit { before, after }, since) in [(restored, last), (replaced, 0)] {
        let own = work.view.backups_of(Some(before.guest_id()))?.into_iter().filter(|backup| backup.order > since);
        moved.extend(own.map(|backup| (backup, after.guest_id())));
    }
    for (mut backup, guest) in moved {
        backup.of.iter_mut().for_each(|of| of.guest = guest);
        rows::backup::put(work.db, &backup)?;
    }
    Ok(())
}

fn change_place(work: &mut Work<'_>, mut edit: Edit, why: Changes) -> Result<Reply, Stop> {
    edit.after.power_at = power::power_time(work, &edit.before, None);
    take_backups(work, &edit.after)?;
    let changes = other_place(&edit.before, &edit.after).and(diff(&edit.before.spec, &edit.after.spec)).and(why);
    changes::write(work, edit, changes)
}

fn other_place(before: &Vm, after: &Vm) -> Changes {
    Changes::none()
        .diff("name", &before.name, &after.name)
        .diff("desired", &before.desired.word(), &after.desired.word())
        .diff("ip", &before.ip, &after.ip)
        .diff("mac", &before.mac, &after.mac)
}

/// The fate of this VM decides from now on whether the guest of its backups was deleted or is lost.
fn take_backups(work: &Work<'_>, vm: &Vm) -> Result<(), Stop> {
    for mut backup in work.view.backups_of(Some(vm.guest_id()))? {
        backup.of.iter_mut().for_each(|of| of.vm = vm.id);
        rows::backup::put(work.db, &backup)?;
    }
    Ok(())
}
