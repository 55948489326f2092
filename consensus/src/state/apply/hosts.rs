//! Commands about the devices, abilities and settings of nodes.

use super::{
    super::{events::Changes, rows, rules, stop::Stop},
    Work, nodes,
};
use waifud_model::{
    cluster_settings::{ClusterSettings, Overcommit, SettingsChange},
    command::Reply,
    event::{EventKind, Subject},
    host::HostCommand,
    ids::NodeId,
    time::with_unit,
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &HostCommand) -> Result<Reply, Stop> {
    match command {
        HostCommand::Report(id, abilities) => {
            work.caller.owner(*id)?;
            let mut node = rules::nodes::find(work.view, *id)?;
            node.host.abilities.clone_from(abilities);
            rows::node::update(work.db, &node).map(|()| Reply::Done)
        }
        HostCommand::AddDevice(id, name, source) => {
            work.caller.at_least(Role::Admin)?;
            let mut node = rules::hosts::may_add(work.view, *id, name, source)?;
            node.host.devices.insert(name.clone(), source.clone());
            nodes::change(work, node, Changes::none().set(&format!("devices.{name}"), source))
        }
        HostCommand::RemoveDevice(id, name) => {
            work.caller.at_least(Role::Admin)?;
            let mut node = rules::hosts::may_remove(work.view, *id, name)?;
            let old = node.host.devices.remove(name).map(|old| old.to_string()).unwrap_or_default();
            nodes::change(work, node, Changes::none().unset(&format!("devices.{name}"), old))
        }
        HostCommand::Configure(node, change) => configure(work, *node, change).map(|()| Reply::Done),
    }
}

fn configure(work: &mut Work<'_>, only: Option<NodeId>, change: &SettingsChange) -> Result<(), Stop> {
    let nodes = rules::hosts::may_configure(work.view, only, change);
    let old = work.view.settings()?;
    let time_zone = change.time_zone.clone().unwrap_or_else(|| old.time_zone.clone());
    if work.caller.node().is_ok() {
        let first = nodes.map(|_| old.time_zone.is_none())?.then_some(ClusterSettings { time_zone, ..old });
        return first.map_or(Ok(()), |first| rows::named::put(work.db, &first));
    }
    work.caller.at_least(Role::Admin)?;
    let differences = |old: Overcommit| {
        let (new, word) = (change.applied(old), |of: Overcommit| if of.running_only { "running" } else { "all" });
        Changes::none().diff("count_memory", &word(old), &word(new)).diff("overcommit_disk", &old.disk, &new.disk)
    };
    for mut node in nodes? {
        let before = node.host.overcommit;
        node.host.overcommit = change.applied(before);
        if only.is_some() || node.host.overcommit != before {
            nodes::change(work, node, differences(before))?;
        }
    }
    if only.is_none() {
        let changes = differences(old.overcommit).diff("time_zone", &old.time_zone, &time_zone);
        let (before, heal_after) = (with_unit(old.heal_after()), change.heal_after.or(old.heal_after));
        let ipv6 = change.ipv6.unwrap_or(old.ipv6);
        let changes = changes.diff("ipv6", &old.ipv6, &ipv6);
        let new = ClusterSettings { time_zone, overcommit: change.applied(old.overcommit), heal_after, ipv6, ..old };
        let changes = changes.diff("heal_after", &before, &with_unit(new.heal_after()));
        rows::named::put(work.db, &new)?;
        work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    }
    Ok(())
}
