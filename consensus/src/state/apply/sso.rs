//! Commands for single sign-on. The sessions of people change together with the rules that gave them, and their tokens end with them.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::sso as rules,
        stop::Stop,
    },
    Work, sessions, tokens,
};
use waifud_model::{
    command::Reply,
    event::{EventKind, Subject},
    level,
    sso::{Provider, SignIn, Sso, SsoCommand},
    token::{ApiToken, Role},
};

pub(super) fn apply(work: &mut Work<'_>, command: &SsoCommand) -> Result<Reply, Stop> {
    let before = work.view.sso()?;
    if let SsoCommand::SignIn(person) = command {
        return sign_in(work, &before, person);
    }
    work.caller.at_least(Role::Admin)?;
    let after = rules::changed(&before, command)?;
    named::put(work.db, &after)?;
    let changes = match command {
        SsoCommand::Map { rule, .. } => Changes::none()
            .set("sso_group", &rule.group)
            .set("position", after.place_of(&rule.group).unwrap_or_default() + 1)
            .set("role", rule.role)
            .and(tokens::limit_changes(&rule.scope, rule.limits.as_ref())),
        SsoCommand::Unmap(group) => Changes::none().unset("sso_group", group),
        _ => provider_changes(before.provider.as_ref(), after.provider.as_ref()),
    };
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    if work.level >= level::FIFTH {
        let (api, join) = work.view.tokens_taken(&before, &after)?;
        api.into_iter().try_for_each(|token| tokens::delete_api(work, token.id))?;
        join.into_iter().try_for_each(|token| tokens::delete_join(work, token.id))?;
    }
    update_sessions(work, &after, before.issuer() == after.issuer())
}

fn provider_changes(old: Option<&Provider>, new: Option<&Provider>) -> Changes {
    let Some(new) = new else {
        return old.map_or_else(Changes::none, |old| Changes::none().unset("sso_issuer", &old.issuer));
    };
    let changes = Changes::none()
        .set("sso_issuer", &new.issuer)
        .set("client_id", &new.client_id)
        .set("groups_claim", &new.groups_claim)
        .set("session_seconds", new.session_seconds);
    let lists = [("urls", &new.urls), ("scopes", &new.scopes)].into_iter().filter(|(_, list)| !list.is_empty());
    let changes = lists.fold(changes, |changes, (field, list)| changes.set(field, list.join(" ")));
    // Viewers read this event, so it has no digest of the secret either.
    let is_same = old.and_then(|old| old.secret.as_ref()) == new.secret.as_ref();
    if is_same { changes } else { changes.set("client_secret", "changed") }
}

fn update_sessions(work: &mut Work<'_>, sso: &Sso, has_same_issuer: bool) -> Result<Reply, Stop> {
    for token in work.view.api_tokens()? {
        let Some(person) = token.signed_in() else { continue };
        let Some(rule) = sso.rule_of(person).filter(|_| has_same_issuer) else {
            tokens::delete_api(work, token.id)?;
            continue;
        };
        let new = ApiToken { role: rule.role, scope: rule.scope.clone(), limits: rule.limits.clone(), ..token.clone() };
        if new != token {
            rows::token::replace_api(work.db, &new)?;
            work.events.add(Subject::Token(token.id), EventKind::Changed, Changes::none().set("rule", &rule.group))?;
        }
    }
    Ok(Reply::Done)
}

fn sign_in(work: &mut Work<'_>, sso: &Sso, sign_in: &SignIn) -> Result<Reply, Stop> {
    work.caller.node()?;
    sessions::delete_expired(work)?;
    let (session, oldest) = rules::may_sign_in(work.view, sso, sign_in, work.now)?;
    work.events.attribute_to((&session).into());
    oldest.map(|id| tokens::delete_with_sessions(work, id)).transpose()?;
    tokens::insert_api(work, &session)
}
