//! Rules for creating, using and revoking tokens.

use super::{super::view::View, RuleError, bad};
use waifud_model::{
    ids::TokenId,
    limits::TokenLimits,
    reject::Reject,
    scope::Scope,
    time::Timestamp,
    token::{ApiToken, JoinToken, Role},
};

/// Enough for one line of text.
const DESCRIPTION_MAX: usize = 256;
/// Enough for labels such as team, project and stage. They are sent with each request that a node forwards.
const SCOPE_LABELS_MAX: usize = 8;
/// The length up to which events show a value unchanged. After a VM is deleted, only its events show whether it had a
/// label.
const SCOPE_VALUE_MAX: usize = 256;

/// The names of as many bridges fit into an event.
const BRIDGES_MAX: usize = 16;

pub(in crate::state) fn may_create_join(view: View<'_>, token: &JoinToken, now: Timestamp) -> Result<(), RuleError> {
    check_join_values(token, now)?;
    id_is_free(view, token.id)
}

pub(in crate::state) fn may_create_api(view: View<'_>, token: &ApiToken, now: Timestamp) -> Result<(), RuleError> {
    check_api_values(token, now)?;
    id_is_free(view, token.id)
}

fn check_join_values(token: &JoinToken, now: Timestamp) -> Result<(), Reject> {
    check_id(token.id)?;
    if token.uses_left == 0 {
        return bad("uses", "at least 1");
    }
    check_expiry(token.expires_at, now)
}

fn check_api_values(token: &ApiToken, now: Timestamp) -> Result<(), Reject> {
    check_id(token.id)?;
    check_line("description", &token.description)?;
    if token.session.is_some() {
        return bad("session", "is created only from a link");
    }
    check_scope(&token.scope, token.role)?;
    check_limits(&token.scope, token.role, token.limits.as_ref())?;
    token.expires_at.map_or(Ok(()), |end| check_expiry(end, now))
}

pub(super) fn check_line(field: &str, text: &str) -> Result<(), Reject> {
    if text.len() > DESCRIPTION_MAX || text.chars().any(char::is_control) {
        return bad(field, format!("one line of at most {DESCRIPTION_MAX} bytes"));
    }
    Ok(())
}

pub(super) fn check_scope(scope: &Scope, role: Role) -> Result<(), Reject> {
    if role == Role::Admin && !scope.is_whole() {
        return bad("scope", "an admin may make tokens without one; give a scope to the role operator or viewer");
    }
    let count = scope.labels().iter().count();
    if count > SCOPE_LABELS_MAX {
        return bad("scope", format!("{count} labels given; at most {SCOPE_LABELS_MAX}"));
    }
    match scope.labels().iter().find(|(_, value)| value.len() > SCOPE_VALUE_MAX) {
        Some((key, value)) => {
            bad("scope", format!("the value of {key} has {} bytes; at most {SCOPE_VALUE_MAX}", value.len()))
        }
        None => Ok(()),
    }
}

pub(super) fn check_limits(scope: &Scope, role: Role, limits: Option<&TokenLimits>) -> Result<(), Reject> {
    let Some(limits) = limits else { return Ok(()) };
    if limits.backups && (role != Role::Operator || scope.is_whole()) {
        return bad("backups", "only an operator with a scope can get this right");
    }
    if limits.backups && limits.life.is_some() {
        return bad("backups", "not together with a longest life, because a restore would bring an expired VM back");
    }
    if scope.is_whole() {
        return bad("scope", "a token with bridges or a quota needs one");
    }
    let has_cards = !limits.bridges.is_empty() || !limits.vlans.is_empty();
    if has_cards && !limits.outside.is_all() {
        return bad("outside", "the firewall does not cover cards in the LAN, so this token cannot have bridges");
    }
    let counts = [
        ("bridges", limits.bridges.len()),
        ("vlans", limits.vlans.len()),
        ("devices", limits.devices.len()),
        ("forwards", limits.forwards.len()),
    ];
    let excess = counts.into_iter().find(|(_, count)| *count > BRIDGES_MAX);
    excess.map_or(Ok(()), |(field, count)| bad(field, format!("{count} given; at most {BRIDGES_MAX}")))
}

fn check_id(id: TokenId) -> Result<(), Reject> {
    if TokenId::new(id.get()) == Some(id) { Ok(()) } else { bad("id", "is not a token id") }
}

fn check_expiry(end: Timestamp, now: Timestamp) -> Result<(), Reject> {
    if end > now { Ok(()) } else { bad("expires_at", "is in the past") }
}

/// Refuses an id that a token of either kind has, because events name tokens only by their id.
fn id_is_free(view: View<'_>, id: TokenId) -> Result<(), RuleError> {
    if view.join_token(id)?.is_some() || view.api_token(id)?.is_some() {
        return Err(Reject::IdTaken(id.to_string()).into());
    }
    Ok(())
}

pub(super) fn may_use(view: View<'_>, id: TokenId, now: Timestamp) -> Result<(), RuleError> {
    let why = match view.join_token(id)? {
        None => "unknown",
        Some(token) if now >= token.expires_at => "expired",
        Some(token) if token.uses_left == 0 => "used up",
        Some(_) => return Ok(()),
    };
    Err(Reject::BadJoinToken { id, why: why.to_owned() }.into())
}

pub(in crate::state) fn may_revoke_join(view: View<'_>, id: TokenId) -> Result<(), RuleError> {
    if view.join_token(id)?.is_some() { Ok(()) } else { Err(Reject::NoSuchToken(id).into()) }
}

pub(in crate::state) fn may_revoke_api(view: View<'_>, id: TokenId) -> Result<(), RuleError> {
    if view.api_token(id)?.is_some() { Ok(()) } else { Err(Reject::NoSuchToken(id).into()) }
}
