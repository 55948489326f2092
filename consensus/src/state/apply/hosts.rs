//! Commands about the devices and abilities of a node.

use super::{
    super::{events::Changes, rows, rules, stop::Stop},
    Work, nodes,
};
use waifud_model::{command::Reply, host::HostCommand, level, token::Role};

pub(super) fn apply(work: &mut Work<'_>, command: &HostCommand) -> Result<Reply, Stop> {
    if work.level < level::THIRD {
        rules::bad("device", "this needs feature level 3")?;
    }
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
    }
}
