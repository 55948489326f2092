//! Commands that move VMs to other nodes, and empty nodes.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::{
            self,
            migrations::{self as rule, cut},
        },
        stop::Stop,
    },
    Work, failovers, leases, nodes, reboots, replicas,
    vms::subject,
};
use waifud_model::{
    command::Reply,
    digest::Blake3,
    event::EventKind,
    ids::{NodeId, VmId},
    migration::{Evacuation, Home, Migration, MigrationCommand, MigrationPhase, Mode, Moves, Stay, WayBack},
    node::Node,
    replica::Replica,
    storage::Orphans,
    token::Role,
    vm::Vm,
};

pub(super) fn apply(work: &mut Work<'_>, command: &MigrationCommand) -> Result<Reply, Stop> {
    let vm = match command {
        MigrationCommand::Begin { vm, migration, expect } => {
            work.caller.operator_or_node()?;
            work.caller.at_least_or_owner(Role::Operator, rules::vms::find(work.view, *vm)?.node)?;
            let mut vm = rule::may_begin(work.view, *vm, migration, *expect)?;
            rows::node::recount(work.db, migration.to, [None, Some(migration.allocation(&vm.spec))], None)?;
            vm.moves.stays = None;
            let target = format!("{} ({})", migration.to_name, migration.mode);
            enter(work, vm, Migration::clone(migration), Changes::none().set("migration_to", target))?
        }
        MigrationCommand::Advance { vm, id, from, to, why } => {
            let (mut vm, current) = rule::find(work.view, *vm, *id)?;
            work.caller.owner(vm.node)?;
            rule::may_advance(work.view, (&vm, &current), *from, *to)?;
            match *to {
                MigrationPhase::Switched => switch(work, &vm, &current)?,
                MigrationPhase::Undone => undo(work, &mut vm, why.as_deref().unwrap_or_default()).map(|()| vm)?,
                phase => enter(work, vm, Migration { phase, ..current }, Changes::none())?,
            }
        }
        MigrationCommand::Cancel(vm, id) => {
            work.caller.at_least(Role::Operator)?;
            let (mut vm, current) = rule::find(work.view, *vm, *id)?;
            // Its node would otherwise begin again.
            let why = "its move was cancelled".to_owned();
            vm.moves.stays = current.by.is_none().then_some(Stay { why, is_final: true });
            enter(work, vm, Migration { phase: MigrationPhase::Cancelling, ..current }, Changes::none())?
        }
        MigrationCommand::Stay(vm, Stay { why, is_final }) => {
            let mut vm = rules::vms::find(work.view, *vm)?;
            work.caller.owner(vm.node)?;
            vm.moves.stays = Some(Stay { why: cut(why).to_owned(), is_final: *is_final });
            write(work, &vm, Changes::none().text("stays", cut(why)))?;
            vm
        }
        MigrationCommand::Replicate { vm, replica, expect } => replicas::set(work, *vm, replica.as_ref(), *expect)?,
        MigrationCommand::RelocateReplica { vm, replica, expect } => replicas::relocate(work, *vm, replica, *expect)?,
        MigrationCommand::SwitchReplica(vm, next) => replicas::switch(work, *vm, *next)?,
        MigrationCommand::FailOver { vm, point, expect, any_platform } => {
            work.caller.at_least(Role::Operator)?;
            replicas::fail_over(work, *vm, point, *expect, *any_platform, None)?
        }
        MigrationCommand::Lease(command) => leases::apply(work, command)?,
        MigrationCommand::CephFailover(command) => failovers::fail_over(work, command)?,
        MigrationCommand::Reboot(command) => return reboots::apply(work, command).map(|()| Reply::Done),
        MigrationCommand::Evacuate(node, evacuation) => {
            work.caller.at_least_or_owner(Role::Admin, *node)?;
            return set_evacuation(work, *node, Some(*evacuation));
        }
        MigrationCommand::Restore(node) => {
            work.caller.at_least_or_owner(Role::Admin, *node)?;
            return set_evacuation(work, *node, None);
        }
    };
    Ok(Reply::Vm(Box::new(vm)))
}

/// Nodes find out from these changes how a move has ended.
fn reached(migration: &Migration, phase: MigrationPhase) -> Changes {
    Changes::none().set("migration", phase).set("task", migration.id)
}

pub(super) fn write(work: &mut Work<'_>, vm: &Vm, changes: Changes) -> Result<(), Stop> {
    rows::vm::update(work.db, vm, vm.allocation())?;
    work.events.add(subject(vm), EventKind::Changed, changes)
}

fn enter(work: &mut Work<'_>, mut vm: Vm, migration: Migration, more: Changes) -> Result<Vm, Stop> {
    let changes = reached(&migration, migration.phase).and(more);
    vm.moves.current = Some(Box::new(migration));
    write(work, &vm, changes)?;
    Ok(vm)
}

/// Frees what the target of a VM's move holds for it.
pub(super) fn release(work: &Work<'_>, vm: &Vm) -> Result<(), Stop> {
    let Some(current) = &vm.moves.current else { return Ok(()) };
    rows::node::recount(work.db, current.to, [Some(current.allocation(&vm.spec)), None], None)
}

/// Ends the move of a VM, if it has one. The VM stays on its node.
pub(super) fn undo(work: &mut Work<'_>, vm: &mut Vm, why: &str) -> Result<(), Stop> {
    let Some(current) = vm.moves.current.take() else { return Ok(()) };
    // The caller may be changing the VM in other ways, which it writes itself.
    let mut record = rules::vms::find(work.view, vm.id)?;
    release(work, &record)?;
    record.moves.current = None;
    for moves in [&mut record.moves, &mut vm.moves] {
        moves.home.take_if(|home| home.node == record.node);
    }
    let before = record.generation;
    // Otherwise the guest would seem to have shut itself down.
    if current.mode == Mode::Restart {
        record.generation = before.next();
        vm.generation = vm.generation.max(record.generation);
    }
    let changes = reached(&current, MigrationPhase::Undone).text("error", cut(why));
    write(work, &record, changes.diff("generation", &before, &record.generation))
}

pub(super) fn change_owner(work: &Work<'_>, before: &Vm, after: &Vm) -> Result<(), Stop> {
    rows::node::recount(work.db, before.node, [Some(before.allocation()), None], None)?;
    rows::node::recount(work.db, after.node, [None, Some(after.allocation())], None)?;
    rows::vm::update(work.db, after, after.allocation())
}

/// The node that a VM returns to after this move from an emptied node.
fn home_after(vm: &Vm, source: &Node, current: &Migration) -> Home {
    let left = Home { node: source.id, name: source.name.clone(), restart: current.mode == Mode::Restart };
    vm.moves.home.clone().unwrap_or(left)
}

fn switch(work: &mut Work<'_>, before: &Vm, current: &Migration) -> Result<Vm, Stop> {
    let source = rules::nodes::find(work.view, before.node)?;
    let home = match source.evacuation {
        Some(_) => Some(home_after(before, &source, current)),
        None => before.moves.home.clone().filter(|_| current.by.is_none()),
    };
    let replica = before.moves.replica.clone().map(|replica| match replica.node == current.to {
        true => Replica { node: source.id, name: source.name.clone(), ..replica },
        false => replica,
    });
    let home = home.filter(|home| home.node != current.to);
    let way_back = (current.mode == Mode::Restart).then(|| WayBack {
        node: source.id,
        pool: current.pool.as_ref().map(|_| before.spec.hardware.pool_for_new_disks()),
        generation: before.generation.next(),
    });
    let mut after = Vm {
        node: current.to,
        spec: current.applied(&before.spec),
        generation: before.generation.next(),
        moves: Moves { home, replica, way_back, current: None, stays: None, ..before.moves.clone() },
        ..before.clone()
    };
    leases::end(work, &mut after, "it has just moved");
    leave_detached(work, &mut after, source.id, &current.id.to_string())?;
    release(work, before)?;
    change_owner(work, before, &after)?;
    let changes = reached(current, MigrationPhase::Switched).diff("node", &source.name, &current.to_name);
    work.events.add(subject(&after), EventKind::Changed, changes)?;
    Ok(after)
}

/// Records that the detached disks of a VM stay on this node. Their record gets an id that is made from `unique`.
pub(super) fn leave_detached(work: &Work<'_>, vm: &mut Vm, node: NodeId, unique: &str) -> Result<(), Stop> {
    let disks = std::mem::take(&mut vm.history.detached);
    if disks.is_empty() {
        return Ok(());
    }
    let Blake3(digest) = Blake3::of(unique.as_bytes());
    let id = VmId::from_random(std::array::from_fn(|at| digest[at]));
    named::put(work.db, &Orphans { vm: id, node, labels: vm.spec.labels.clone(), disks })
}

pub(super) fn set_evacuation(work: &mut Work<'_>, id: NodeId, wanted: Option<Evacuation>) -> Result<Reply, Stop> {
    let old = rules::nodes::find(work.view, id)?;
    if old.is_witness() {
        return Ok(Reply::Node(Box::new(old)));
    }
    // A boot must not uncordon a node that a user has cordoned.
    let ends_at_boot = old.evacuation.map_or(!old.cordoned, |old| old.at_shutdown);
    let evacuation = wanted.map(|wanted| Evacuation {
        at_shutdown: wanted.at_shutdown && ends_at_boot,
        only_automatic: wanted.only_automatic && old.evacuation.is_none_or(|old| old.only_automatic),
        ..wanted
    });
    change_moves(work, |vm| {
        if vm.node == id || vm.has_home(id) {
            vm.moves.stays = None;
        }
        if evacuation.is_some() {
            cancel_towards(vm, id);
        } else if let Some(current) = vm.moves.current.as_ref().filter(|current| current.by.is_none())
            && vm.node == id
        {
            // It is on its way out, and returns like the others.
            vm.moves.home = Some(home_after(vm, &old, current));
        }
    })?;
    let cordoned = evacuation.is_some();
    let changes = Changes::none().diff("cordoned", &old.cordoned, &cordoned);
    let changes = changes.diff("evacuated", &old.evacuation.is_some(), &cordoned);
    nodes::change(work, Node { cordoned, evacuation, ..old }, changes)
}

/// For a node that is removed, or no longer emptied: its VMs stay where they are.
pub(super) fn forget_node(work: &mut Work<'_>, node: NodeId) -> Result<(), Stop> {
    change_moves(work, |vm| {
        if vm.node == node || vm.has_home(node) {
            vm.moves.stays = None;
        }
        vm.moves.home.take_if(|home| home.node == node);
        cancel_towards(vm, node);
    })
}

fn cancel_towards(vm: &mut Vm, node: NodeId) {
    if let Some(current) = vm.moves.current.as_mut().filter(|current| current.to == node) {
        current.phase = MigrationPhase::Cancelling;
    }
}

fn change_moves(work: &Work<'_>, change: impl Fn(&mut Vm)) -> Result<(), Stop> {
    for brief in work.view.vms_brief()?.iter().filter(|brief| !brief.vm.moves.is_empty()) {
        let mut vm = rules::vms::find(work.view, brief.vm.id)?;
        change(&mut vm);
        rows::vm::update(work.db, &vm, vm.allocation())?;
    }
    Ok(())
}
