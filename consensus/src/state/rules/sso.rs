//! Rules for single sign-on: its provider, the rules for groups, and the session that a sign-in gets.

use super::{super::view::View, RuleError, bad, sessions, tokens};
use std::time::Duration;
use waifud_model::{
    ids::TokenId,
    reject::Reject,
    sso::{GroupRule, Person, Provider, SignIn, Sso, SsoCommand},
    time::Timestamp,
    token::{ApiToken, Session},
};

const RULES_MAX: usize = 256;
/// Enough for each node of the largest cluster.
const LIST_MAX: usize = 128;
const SECRET_MAX: usize = 4 << 10;
const CA_MAX: usize = 64 << 10;
/// The longest is as long as a browser keeps the cookie.
const SESSION_SECONDS: std::ops::RangeInclusive<u32> = 60..=30 * 86_400;

fn check_word(field: &str, text: &str) -> Result<(), Reject> {
    if text.trim().is_empty() { bad(field, "must not be empty") } else { tokens::check_line(field, text) }
}

/// The settings after a command of an administrator.
pub(in crate::state) fn changed(before: &Sso, command: &SsoCommand) -> Result<Sso, Reject> {
    let mut sso = before.clone();
    match command {
        SsoCommand::SetProvider(provider) => {
            provider.as_deref().map(check_provider).transpose()?;
            sso.provider = provider.as_deref().cloned();
        }
        SsoCommand::Map { rule, position } => map(&mut sso, rule, *position)?,
        SsoCommand::Unmap(group) => {
            let Some(place) = sso.place_of(group) else { return bad("group", "there is no rule for it") };
            sso.rules.remove(place);
        }
        SsoCommand::SignIn(_) => {}
    }
    Ok(sso)
}

fn check_provider(provider: &Provider) -> Result<(), Reject> {
    check_word("issuer", &provider.issuer)?;
    check_word("client_id", &provider.client_id)?;
    check_word("groups_claim", &provider.groups_claim)?;
    for (field, list) in [("urls", &provider.urls), ("scopes", &provider.scopes)] {
        if list.len() > LIST_MAX {
            return bad(field, format!("{} given; at most {LIST_MAX}", list.len()));
        }
        list.iter().try_for_each(|text| check_word(field, text))?;
    }
    for (field, text, most) in [("client_secret", &provider.secret, SECRET_MAX), ("ca", &provider.ca, CA_MAX)] {
        if text.as_ref().is_some_and(|text| text.len() > most) {
            return bad(field, format!("at most {} KiB", most >> 10));
        }
    }
    if !SESSION_SECONDS.contains(&provider.session_seconds) {
        return bad("session_seconds", "a session lasts from one minute to 30 days");
    }
    Ok(())
}

fn map(sso: &mut Sso, rule: &GroupRule, position: Option<u32>) -> Result<(), Reject> {
    check_word("group", &rule.group)?;
    tokens::check_scope(&rule.scope, rule.role)?;
    tokens::check_limits(&rule.scope, rule.role, rule.limits.as_ref())?;
    let old = sso.place_of(&rule.group);
    sso.rules.retain(|other| other.group != rule.group);
    let others = sso.rules.len();
    let position = position.map_or(old.unwrap_or(others) + 1, |position| position as usize);
    if others >= RULES_MAX {
        return bad("group", format!("there are {RULES_MAX} rules already, which is the limit"));
    }
    if !(1..=others + 1).contains(&position) {
        return bad("position", format!("from 1 to {}", others + 1));
    }
    sso.rules.insert(position - 1, rule.clone());
    Ok(())
}

/// The session for a sign-in, and the person's oldest one if it must make room. Refusing instead would lock them out.
pub(in crate::state) fn may_sign_in(
    view: View<'_>,
    sso: &Sso,
    sign_in: &SignIn,
    now: Timestamp,
) -> Result<(ApiToken, Option<TokenId>), RuleError> {
    let SignIn { id, hash, issuer, subject, name, groups } = sign_in.clone();
    let Some(provider) = sso.provider.as_ref().filter(|provider| provider.issuer == issuer) else {
        return Ok(bad("issuer", "the cluster no longer uses this provider")?);
    };
    let Some(GroupRule { group, role, scope, limits }) = sso.rule_for(&groups).cloned() else {
        return Ok(bad("groups", "none of them has a rule")?);
    };
    check_word("subject", &subject)?;
    check_word("name", &name)?;
    let own = sessions::of_person(view, &subject)?;
    let oldest = own.iter().min_by_key(|token| token.created_at).filter(|_| own.len() >= sessions::DESCENDANTS_MAX);
    let token = ApiToken {
        id,
        description: name.clone(),
        hash,
        role,
        expires_at: Some(now.plus(Duration::from_secs(provider.session_seconds.into()))),
        created_at: now,
        scope,
        limits,
        session: None,
        person: Some(Person { name, subject, group, follows_rule: true }),
        creators: Vec::new(),
    };
    tokens::may_create_api(view, &token, now)?;
    let session = Some(Session { ancestors: Vec::new(), link_until: None });
    Ok((ApiToken { session, ..token }, oldest.map(|token| token.id)))
}
