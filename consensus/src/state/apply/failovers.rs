//! The command by which a node takes over a VM whose disks are in shared pools.

use super::{
    super::{
        events::Changes,
        rules::{self, failovers as rule},
        stop::Stop,
    },
    Work, migrations,
    vms::subject,
};
use waifud_model::{
    event::EventKind,
    failover::{Failover, FailoverPolicy},
    migration::{CephFailover, Moves},
    token::Role,
    vm::{Desired, Vm},
};

pub(super) fn fail_over(
    work: &mut Work<'_>,
    &CephFailover { vm: id, to, epoch, by, expect }: &CephFailover,
) -> Result<Vm, Stop> {
    match by {
        FailoverPolicy::Manual | FailoverPolicy::ByRules => work.caller.at_least(Role::Operator)?,
        FailoverPolicy::Automatic => work.caller.owner(to)?,
    }
    let mut moving = rule::may_fail_over(work.view, id, to, (!by.is_manual()).then_some(work.now), Some(expect))?;
    migrations::undo(work, &mut moving, "another node has taken it over")?;
    let before = rules::vms::find(work.view, id)?;
    let [from, target] = [rules::nodes::find(work.view, before.node)?, rules::nodes::find(work.view, to)?];
    let moves = Moves {
        epoch: epoch.max(before.moves.epoch).saturating_add(1),
        failovers: before.failovers_with(Failover { at: work.now, from: from.name.clone(), by, lost: None }),
        ..Moves::default()
    };
    let desired = if before.desired == Desired::Paused { Desired::Running } else { before.desired };
    let after = Vm { node: to, moves, desired, generation: before.generation.next(), ..before.clone() };
    migrations::change_owner(work, &before, &after)?;
    let how = if by.is_manual() { "on request" } else { "automatically" };
    let changes = Changes::none().diff("node", &from.name, &target.name).set("failover", how);
    work.events.add(subject(&after), EventKind::Changed, changes)?;
    Ok(after)
}
