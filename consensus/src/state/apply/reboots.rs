//! Commands that update and reboot hosts in turn.

use super::{
    super::{
        events::Changes,
        rows::named,
        rules::{self, bad},
        stop::Stop,
    },
    Work, migrations,
};
use waifud_model::{
    event::{EventKind, Subject},
    ids::{NodeId, TaskId},
    migration::Evacuation,
    reboot::{Reboot, RebootCommand, TurnPhase},
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &RebootCommand) -> Result<(), Stop> {
    match command {
        RebootCommand::Advance(_, node, _) | RebootCommand::Updated(_, node, _) => work.caller.owner(*node)?,
        RebootCommand::Stop(..) => work.caller.node().map(drop)?,
        _ => work.caller.at_least(Role::Admin)?,
    }
    let changes = match command {
        RebootCommand::Begin(new) => begin(work, new)?,
        RebootCommand::Advance(id, node, phase) => return advance(work, find(work, *id)?, *node, *phase),
        RebootCommand::Updated(id, node, boot) => {
            let mut reboot = find(work, *id)?;
            reboot.turns.iter_mut().filter(|turn| turn.node == *node).for_each(|turn| turn.boot.clone_from(boot));
            return advance(work, reboot, *node, TurnPhase::Emptying);
        }
        RebootCommand::Stop(id, why) => {
            let mut reboot = find(work, *id)?;
            if !reboot.is_running() {
                bad("reboot", "it has ended")?;
            }
            let why = rules::migrations::cut(why);
            reboot.stopped = Some(why.to_owned());
            restore(work, &mut reboot)?;
            named::put(work.db, &reboot)?;
            Changes::none().set(reboot.noun(), "stopped").text("error", why)
        }
        RebootCommand::Cancel(id) => cancel(work, find(work, *id)?)?,
        RebootCommand::ShutDown => {
            let running = work.view.reboot()?.filter(Reboot::is_running);
            running.map_or(Ok(Changes::none()), |reboot| cancel(work, reboot))?.set("shutdown", "requested")
        }
    };
    work.events.add(Subject::Cluster, EventKind::Changed, changes)
}

fn find(work: &Work<'_>, id: TaskId) -> Result<Reboot, Stop> {
    match work.view.reboot()? {
        Some(reboot) if reboot.id == id => Ok(reboot),
        _ => Ok(bad("reboot", "it was cancelled")?),
    }
}

fn begin(work: &Work<'_>, new: &Reboot) -> Result<Changes, Stop> {
    if work.view.reboot()?.is_some_and(|reboot| reboot.is_running()) {
        bad("reboot", "hosts are being rebooted already; waifuctl cluster reboot --cancel ends that")?;
    }
    let mut names = Vec::new();
    for turn in &new.turns {
        let name = rules::nodes::find(work.view, turn.node)?.name.to_string();
        if names.contains(&name) || turn.phase != TurnPhase::Waiting {
            bad("nodes", format!("{name} can have only one turn, from its beginning"))?;
        }
        names.push(name);
    }
    let since = if new.update.is_some() { new.since.max(work.now) } else { work.now };
    named::put(work.db, &Reboot { since, has_cordoned: false, stopped: None, ..new.clone() })?;
    Ok(Changes::none().set(new.noun(), "requested").set("nodes", names.join(", ")))
}

fn advance(work: &mut Work<'_>, mut reboot: Reboot, id: NodeId, phase: TurnPhase) -> Result<(), Stop> {
    if !reboot.is_running() || reboot.turn().is_none_or(|turn| turn.node != id || turn.phase >= phase) {
        bad("reboot", "it is in another phase")?;
    }
    let node = rules::nodes::find(work.view, id)?;
    // A node that a user has cordoned stays as it is.
    if phase == TurnPhase::Emptying && !node.cordoned {
        let evacuation = Evacuation { restart: reboot.restart, leaves_stopped: true, ..Evacuation::default() };
        migrations::set_evacuation(work, id, Some(evacuation))?;
        reboot.has_cordoned = true;
    } else if phase > TurnPhase::Rebooting {
        restore(work, &mut reboot)?;
    }
    reboot.turns.iter_mut().filter(|turn| turn.node == id).for_each(|turn| turn.phase = phase);
    let changes = Changes::none().set(reboot.noun(), phase);
    named::put(work.db, &Reboot { since: work.now, ..reboot })?;
    work.events.add(Subject::Node(id, node.name), EventKind::Changed, changes)
}

fn cancel(work: &mut Work<'_>, mut reboot: Reboot) -> Result<Changes, Stop> {
    restore(work, &mut reboot)?;
    named::delete(work.db, &reboot)?;
    Ok(Changes::none().set(reboot.noun(), "cancelled"))
}

/// Ends the evacuation that the present turn has begun.
fn restore(work: &mut Work<'_>, reboot: &mut Reboot) -> Result<(), Stop> {
    let cordoned = std::mem::take(&mut reboot.has_cordoned);
    if let Some(turn) = reboot.turn().filter(|_| cordoned)
        && work.view.node(turn.node)?.is_some_and(|node| node.evacuation.is_some())
    {
        migrations::set_evacuation(work, turn.node, None)?;
    }
    Ok(())
}
