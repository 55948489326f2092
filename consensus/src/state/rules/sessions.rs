//! Rules for the sessions of browsers and their one-time links.

use super::{super::view::View, RuleError, bad, tokens};
use waifud_model::{
    command::Actor,
    digest::Blake3,
    ids::TokenId,
    reject::Reject,
    time::Timestamp,
    token::{ApiToken, Role, Session},
};

/// How many sessions may descend from one token, or belong to one person. Viewers can create them too, and must not fill
/// the state.
pub(super) const DESCENDANTS_MAX: usize = 64;

pub(in crate::state) fn token_of(view: View<'_>, actor: &Actor) -> Result<Option<ApiToken>, RuleError> {
    Ok(if let Actor::Token(id) = actor { view.api_token(*id)? } else { None })
}

/// The token for a new link of a person, if they may have one.
pub(in crate::state) fn may_create_link(
    view: View<'_>,
    actor: &Actor,
    (id, hash): (TokenId, Blake3),
    [link_until, expires_at]: [Timestamp; 2],
    now: Timestamp,
) -> Result<ApiToken, RuleError> {
    let mut link = ApiToken {
        id,
        description: "browser".to_owned(),
        hash,
        role: Role::Admin,
        expires_at: Some(expires_at),
        created_at: now,
        scope: Default::default(),
        limits: None,
        session: None,
        person: None,
        creators: Vec::new(),
    };
    let mut ancestors = Vec::new();
    if let Some(parent) = token_of(view, actor)? {
        ancestors = [parent.ancestors(), &[parent.id]].concat();
        let expires_at = parent.expires_at.into_iter().chain([expires_at]).min();
        link = ApiToken { id, hash, expires_at, created_at: now, session: None, ..parent };
    }
    tokens::may_create_api(view, &link, now)?;
    if let Some(first) = ancestors.first()
        && descendants(view, *first)?.len() >= DESCENDANTS_MAX
    {
        return Ok(bad("session", format!("{DESCENDANTS_MAX} browsers are signed in by this token; sign one out"))?);
    }
    if let Some(person) = link.signed_in()
        && of_person(view, &person.subject)?.len() >= DESCENDANTS_MAX
    {
        return Ok(bad("session", format!("{} has {DESCENDANTS_MAX} sessions; sign one out", person.name))?);
    }
    Ok(ApiToken { session: Some(Session { ancestors, link_until: Some(link_until) }), ..link })
}

/// The link that the actor is, if it may get a secret with this hash.
pub(in crate::state) fn may_open(view: View<'_>, actor: &Actor, hash: Blake3) -> Result<ApiToken, RuleError> {
    let link = own(view, actor, true)?;
    if view.api_tokens()?.iter().any(|token| token.hash == hash) {
        return Ok(bad("token", "its secret is that of another one")?);
    }
    Ok(link)
}

pub(in crate::state) fn may_close(view: View<'_>, actor: &Actor) -> Result<ApiToken, RuleError> {
    own(view, actor, false)
}

fn own(view: View<'_>, actor: &Actor, is_link: bool) -> Result<ApiToken, RuleError> {
    let token = token_of(view, actor)?.filter(|token| token.session.is_some() && token.is_link() == is_link);
    Ok(token.ok_or(Reject::UnknownActor)?)
}

/// The sessions of the person with this id at the provider.
pub(super) fn of_person(view: View<'_>, subject: &str) -> Result<Vec<ApiToken>, RuleError> {
    let mut all = view.api_tokens()?;
    all.retain(|token| token.signed_in().is_some_and(|person| person.subject == subject));
    Ok(all)
}

/// The sessions that are revoked with a token.
pub(in crate::state) fn descendants(view: View<'_>, id: TokenId) -> Result<Vec<TokenId>, RuleError> {
    Ok(view.api_tokens()?.iter().filter(|token| token.ancestors().contains(&id)).map(|token| token.id).collect())
}
