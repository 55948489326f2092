//! Commands that create and revoke tokens. Keys and hashes of tokens never enter an event.

use super::{
    super::{events::Changes, rows, rules, stop::Stop},
    Work,
};
use waifud_model::{
    command::{Actor, Reply},
    event::{EventKind, Subject},
    ids::TokenId,
    level,
    limits::TokenLimits,
    name::BridgeName,
    scope::Scope,
    sso::Person,
    token::{ApiToken, JoinToken, Role},
};

pub(super) fn create_join(work: &mut Work<'_>, token: &JoinToken) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    rules::tokens::may_create_join(work.view, token, work.now)?;
    rows::token::insert_join(work.db, &JoinToken { created_at: work.now, ..token.clone() })?;
    let changes =
        Changes::none().set("kind", "join").set("expires_at", token.expires_at.0).set("uses_left", token.uses_left);
    work.events.add(Subject::Token(token.id), EventKind::Created, changes)?;
    Ok(Reply::Done)
}

pub(super) fn create_api(work: &mut Work<'_>, actor: &Actor, token: &ApiToken) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    rules::tokens::may_create_api(work.view, token, work.now)?;
    let creator = rules::sessions::token_of(work.view, actor)?;
    let mut creators = Vec::new();
    if let Some(creator) = &creator
        && work.level >= level::FIFTH
    {
        // With those that are gone, the list would grow each time that a token creates its successor.
        for id in std::iter::once(creator.id).chain(creator.lineage()) {
            creators.extend(work.view.api_token(id)?.map(|found| found.id));
        }
    }
    let person = creator.and_then(|token| token.person).map(|person| Person { follows_rule: false, ..person });
    insert_api(work, &ApiToken { person, creators, ..token.clone() })
}

pub(super) fn insert_api(work: &mut Work<'_>, token: &ApiToken) -> Result<Reply, Stop> {
    let kind = if token.session.is_some() { "session" } else { "api" };
    rows::token::insert_api(work.db, &ApiToken { created_at: work.now, ..token.clone() })?;
    let mut changes = Changes::none().set("kind", kind).set("description", &token.description).set("role", token.role);
    if let Some(end) = token.expires_at {
        changes = changes.set("expires_at", end.0);
    }
    if let Some(person) = token.signed_in() {
        changes = changes.set("group", &person.group).set("subject", &person.subject);
    }
    let changes = changes.and(limit_changes(&token.scope, token.limits.as_ref()));
    work.events.add(Subject::Token(token.id), EventKind::Created, changes)?;
    Ok(Reply::Done)
}

pub(super) fn limit_changes(scope: &Scope, limits: Option<&TokenLimits>) -> Changes {
    let mut changes = Changes::none();
    for (key, value) in scope.labels().iter() {
        changes = changes.set(&format!("scope.{key}"), value);
    }
    let Some(limits) = limits else { return changes };
    let bridges: Vec<_> = limits.bridges.iter().map(BridgeName::as_str).collect();
    let bridges = if bridges.is_empty() { "none".to_owned() } else { bridges.join(" ") };
    let quota = limits.quota.limits();
    changes = changes.set("bridges", bridges);
    for (bridge, vlans) in &limits.vlans {
        changes = changes.set(&format!("vlans.{bridge}"), vlans);
    }
    for device in &limits.devices {
        changes = changes.set(&format!("devices.{device}"), true);
    }
    for grant in &limits.forwards {
        changes = changes.set("forwards", grant);
    }
    if !limits.outside.is_all() {
        changes = changes.set("outside", limits.outside);
    }
    if limits.reaches_scope {
        changes = changes.set("reaches_scope", true);
    }
    if limits.backups {
        changes = changes.set("backups", true);
    }
    if let Some(seconds) = limits.life {
        changes = changes.set("max_life", waifud_model::expiry::Life::Seconds(seconds));
    }
    quota.fold(changes, |changes, (quantity, limit)| changes.set(&format!("quota.{quantity}"), quantity.text(limit)))
}

pub(super) fn revoke_join(work: &mut Work<'_>, id: TokenId) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    rules::tokens::may_revoke_join(work.view, id)?;
    delete_join(work, id)?;
    Ok(Reply::Done)
}

pub(super) fn delete_join(work: &mut Work<'_>, id: TokenId) -> Result<(), Stop> {
    rows::token::delete_join(work.db, id)?;
    work.events.add(Subject::Token(id), EventKind::Deleted, Changes::none())
}

pub(super) fn revoke_api(work: &mut Work<'_>, id: TokenId) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    rules::tokens::may_revoke_api(work.view, id)?;
    delete_with_sessions(work, id)
}

pub(super) fn delete_with_sessions(work: &mut Work<'_>, id: TokenId) -> Result<Reply, Stop> {
    for id in [vec![id], rules::sessions::descendants(work.view, id)?].concat() {
        delete_api(work, id)?;
    }
    Ok(Reply::Done)
}

pub(super) fn delete_api(work: &mut Work<'_>, id: TokenId) -> Result<(), Stop> {
    let changes = match work.view.api_token(id)? {
        Some(token) if work.level >= level::FIFTH => Changes::none().unset("description", token.description),
        _ => Changes::none(),
    };
    rows::token::delete_api(work.db, id)?;
    work.events.add(Subject::Token(id), EventKind::Deleted, changes)
}
