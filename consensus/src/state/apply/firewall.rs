//! Commands that add and delete rules of the firewall, and exceptions for the servers of the storage.

use super::{
    super::{events::Changes, rows::named, rules, stop::Stop},
    Work,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    firewall::{RuleCommand, StorageAccess},
    token::Role,
};

pub(super) fn apply(work: &mut Work<'_>, command: &RuleCommand) -> Result<Reply, Stop> {
    match command {
        RuleCommand::Add(_) | RuleCommand::Delete(_) => change_rules(work, command)?,
        RuleCommand::OpenStorage(all) => {
            rules::firewall::may_open(work.view, &work.caller, all)?;
            change_storage(work, all, true)?;
        }
        RuleCommand::CloseStorage(all) => {
            work.caller.at_least(Role::Admin)?;
            change_storage(work, all, false)?;
        }
    }
    Ok(Reply::Done)
}

fn change_rules(work: &mut Work<'_>, command: &RuleCommand) -> Result<(), Stop> {
    for rule in rules::firewall::may_change(work.view, &work.caller, command)? {
        let changes = if matches!(command, RuleCommand::Add(_)) {
            named::put(work.db, &rule).map(|()| Changes::none().set("net_rule", &rule))
        } else {
            named::delete(work.db, &rule).map(|()| Changes::none().unset("net_rule", &rule))
        };
        work.events.add(Subject::Cluster, EventKind::Changed, changes?)?;
    }
    Ok(())
}

fn change_storage(work: &mut Work<'_>, all: &[StorageAccess], opens: bool) -> Result<(), Stop> {
    let mut settings = work.view.settings()?;
    for access in all {
        let changes = match (settings.storage_access.contains(access), opens) {
            (false, true) => {
                settings.storage_access.push(access.clone());
                Changes::none().set("storage_access", access)
            }
            (true, false) => {
                settings.storage_access.retain(|other| other != access);
                Changes::none().unset("storage_access", access)
            }
            _ => continue,
        };
        work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    }
    named::put(work.db, &settings)
}
