//! Applies commands: the `rules` decide whether one is allowed, and this module writes the result. Every rule is
//! checked here even if a dry run has checked it before, because only the order in the log counts.
//!
//! This module must depend on nothing but the command, its index and the tables. A check that depends on the state
//! belongs to the `rules`.

mod ahead;
mod backup_settings;
mod backups;
mod cas;
mod changes;
mod cloud_init;
mod cluster;
mod failovers;
mod firewall;
mod forwards;
mod hosts;
mod imports;
mod leases;
mod migrations;
mod net_peers;
mod nodes;
mod pools;
mod power;
mod reboots;
mod replicas;
mod reports;
mod restores;
mod safety;
mod sessions;
mod sso;
mod storage;
mod templates;
mod tokens;
mod upstreams;
mod vms;

use super::{
    apply_cache::{ApplyCache, Cached},
    events::{Author, EventWriter},
    requests,
    rules::{permissions::Permissions, scope},
    stop::{Halt, Stop},
    view::View,
};
use rusqlite::Connection;
use waifud_model::{
    command::{Actor, Command, Envelope, Reply},
    reject::Reject,
    time::Timestamp,
};

/// The highest feature level that this build supports. A leader must not propose a higher one.
pub use waifud_model::level::NEWEST as FEATURE_LEVEL;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    pub reply: Reply,
    /// True if the command was accepted before, and nothing was done now.
    pub replayed: bool,
}

/// The context of the command that is being applied.
struct Work<'a> {
    db: &'a Connection,
    view: View<'a>,
    index: i64,
    now: Timestamp,
    caller: Permissions,
    events: EventWriter<'a>,
    level: u32,
}

/// Applies one committed command within the caller's transaction. If the caller does not commit it, it must also
/// discard the cache.
///
/// A refused command leaves the state unchanged, including the log time, because the work is done in its own
/// savepoint.
///
/// After an error this node must halt: it must not apply anything more, and the transaction must not be committed.
pub fn apply(
    db: &Connection,
    apply_cache: &mut ApplyCache,
    index: u64,
    envelope: &Envelope,
) -> Result<Result<Accepted, Reject>, Halt> {
    undone_if_refused(db, apply_cache, |known| attempt(db, known, index, envelope))
}

/// Has the result of [`apply`] for each command in turn. An error comes with the index of its command.
///
/// Each savepoint copies all pages that change. So the commands share one, and are repeated singly only if one is refused.
pub fn apply_all(
    db: &Connection,
    apply_cache: &mut ApplyCache,
    commands: &[(u64, Envelope)],
) -> Result<Vec<Result<Accepted, Reject>>, (u64, Halt)> {
    if let [(first, _), _, ..] = commands {
        let mut current = *first;
        let together = undone_if_refused(db, apply_cache, |known| {
            let each = commands.iter().inspect(|(index, _)| current = *index);
            each.map(|(index, envelope)| attempt(db, known, *index, envelope).map(Ok)).collect()
        });
        if let Ok(accepted) = together.map_err(|halt| (current, halt))? {
            return Ok(accepted);
        }
    }
    let each = commands.iter();
    each.map(|(index, envelope)| apply(db, apply_cache, *index, envelope).map_err(|halt| (*index, halt))).collect()
}

fn undone_if_refused<T>(
    db: &Connection,
    apply_cache: &mut ApplyCache,
    work: impl FnOnce(&mut Cached) -> Result<T, Stop>,
) -> Result<Result<T, Reject>, Halt> {
    let run = |sql: &str| db.prepare_cached(sql).and_then(|mut s| s.execute([])).map_err(Halt::Write);
    let mut known = apply_cache.known(View::new(db))?;
    run("SAVEPOINT command")?;
    match work(&mut known) {
        Ok(accepted) => {
            run("RELEASE command")?;
            apply_cache.accept(known);
            Ok(Ok(accepted))
        }
        Err(Stop::Reject(reject)) => {
            run("ROLLBACK TO command")?;
            run("RELEASE command")?;
            Ok(Err(reject))
        }
        Err(Stop::Halt(halt)) => Err(halt),
    }
}

fn attempt(db: &Connection, known: &mut Cached, index: u64, envelope: &Envelope) -> Result<Accepted, Stop> {
    let index = i64::try_from(index).map_err(|_| Stop::Halt(Halt::Index(index)))?;
    let view = View::new(db);
    let Envelope { request, actor, at, command } = envelope;
    let founded = known.level > 0;
    let now = known.tick(db, *at)?;
    let caller = match command {
        _ if founded => Permissions::of(view, actor, now)?,
        Command::InitCluster(init) => Permissions::founder(actor, init.node.id)?,
        _ => return Err(Reject::NotInitialised.into()),
    };
    requests::check(request)?;
    requests::forget(db, &mut known.requests, now)?;
    let who = actor.requester();
    if let Some(reply) = requests::recall(view, &who, request)? {
        return Ok(Accepted { reply, replayed: true });
    }
    let author = Author { actor, authority: caller.authority().cloned(), command: command.verb() };
    let events = EventWriter::new(db, &mut known.events, index, now, author);
    let mut work = Work { db, view, index, now, caller: caller.for_command(command), events, level: known.level };
    let before = scope::may_issue(view, &work.caller, command)?;
    let reply = match command {
        Command::InitCluster(init) if !founded => cluster::init(&mut work, init)?,
        _ => dispatch(&mut work, actor, command)?,
    };
    scope::may_result_in(view, &work.caller, command, before.as_ref(), &reply)?;
    work.events.trim()?;
    requests::remember(db, &mut known.requests, &who, request, &reply, now)?;
    known.level = work.level;
    Ok(Accepted { reply, replayed: false })
}

fn dispatch(work: &mut Work<'_>, actor: &Actor, command: &Command) -> Result<Reply, Stop> {
    match command {
        Command::InitCluster(_) => Err(Reject::AlreadyInitialised.into()),
        Command::RaiseFeatureLevel(level) => cluster::raise_level(work, *level),
        Command::AddHttpsCa(ca) => cas::add_https(work, ca),
        Command::RetireHttpsCa => cas::retire_https(work),
        Command::ReplaceNodeCa(ca) => cas::replace_for_nodes(work, ca),
        Command::AddNode(add) => nodes::add(work, add),
        Command::UpdateNode { node, advertise, capacity, platform } => {
            nodes::update(work, *node, *advertise, capacity, platform.as_ref())
        }
        Command::RotateNodeKey { node, fingerprint } => nodes::rotate_key(work, *node, *fingerprint),
        Command::SetMeshEnd { node, end } => nodes::set_mesh_end(work, *node, *end),
        Command::SetCordon { node, cordoned } => nodes::set_cordon(work, *node, *cordoned),
        Command::RemoveNode { node, force } => nodes::remove(work, *node, *force),
        Command::CreateJoinToken(token) => tokens::create_join(work, token),
        Command::RevokeJoinToken(id) => tokens::revoke_join(work, *id),
        Command::CreateApiToken(token) => tokens::create_api(work, actor, token),
        Command::RevokeApiToken(id) => tokens::revoke_api(work, *id),
        Command::Session(command) => sessions::apply(work, actor, command),
        Command::Sso(command) => sso::apply(work, command),
        Command::CreateVm(create) => vms::create(work, create),
        Command::SetPower { vm, desired, grace, expect, asked } => {
            power::set(work, *vm, power::PowerCommand { desired: *desired, grace: *grace, asked: *asked }, *expect)
        }
        Command::RebootVm { vm, grace, expect, from_cd } => power::reboot(work, *vm, *grace, *from_cd, *expect),
        Command::ChangeVm { vm, change, expect } => changes::change(work, *vm, change, *expect),
        Command::RenameVm { vm, name, expect } => changes::rename(work, *vm, name, *expect),
        Command::ReinitVm { vm, image, expect } => changes::recreate(work, *vm, image, *expect),
        Command::SetNodeLabels { node, labels } => nodes::set_labels(work, *node, labels),
        Command::SetCloudInit(set) => cloud_init::set(work, set),
        Command::SetCloudDefaults(set) => cloud_init::set_defaults(work, set),
        Command::AddNetPeer { name, key } => net_peers::add(work, name, *key),
        Command::RemoveNetPeer(name) => net_peers::remove(work, name),
        Command::DeleteVm { vm, expect, now } => vms::delete(work, *vm, *expect, *now),
        Command::DeleteDisk { node, disk } => nodes::delete_disk(work, *node, disk),
        Command::ConfirmVmGone { vm } => vms::confirm_gone(work, *vm),
        Command::OpenConsole { vm, console } => vms::open_console(work, *vm, *console),
        Command::AddTemplateVersion(version) => templates::add(work, version),
        Command::ChangeTemplateVersion(change) => templates::change(work, change),
        Command::Storage(command) => storage::apply(work, command),
        Command::Backup(command) => backups::apply(work, command),
        Command::Migration(command) => migrations::apply(work, command),
        Command::Safety(command) => safety::apply(work, command),
        Command::Host(command) => hosts::apply(work, command),
        Command::Forward(command) => forwards::apply(work, command),
        Command::Rule(command) => firewall::apply(work, command),
        Command::ExpireVm { vm, expiry } => vms::expire(work, *vm, *expiry),
        Command::Template(command) => upstreams::apply(work, command),
        Command::DeleteTemplate { template, version } => templates::delete(work, template, *version),
        Command::ReportVmEvents(reports) => reports::report(work, reports),
    }
}
