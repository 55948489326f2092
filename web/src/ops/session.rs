//! Signs browsers in and out, and creates one-time links. Only signing in with an API token works without a quorum.

use super::join_token_create::log_time;
use crate::{
    app::App,
    auth::{api_secret::ApiSecret, bearer, cookie},
    caller::Caller,
    problem::Failure,
    view,
};
use std::time::Duration;
use waifud_api::session::{Session, SignInLink};
use waifud_control::{
    error::ControlError,
    ports::draw,
    propose::{Author, Done},
};
use waifud_model::{
    command::{Actor, Command},
    expiry::Life,
    ids::TokenId,
    reject::Reject,
    token::{ApiToken, SessionCommand},
};

/// Long enough to find one's phone.
const LINK_LASTS: Duration = Duration::from_mins(10);

async fn token_of(app: &App, actor: &Actor) -> Result<Option<ApiToken>, Failure> {
    let Actor::Token(id) = *actor else { return Ok(None) };
    Ok(app.consensus.read(move |view| view.api_token(id)).await?)
}

pub(crate) async fn show(app: &App, Caller { actor, role, scope }: Caller, cookie: bool) -> Result<Session, Failure> {
    let token = token_of(app, &actor).await?;
    let expires_at = token.as_ref().and_then(|token| token.expires_at).map(Into::into);
    let limits = token.as_ref().and_then(|token| token.limits.clone()).unwrap_or_default();
    let (outside, max_life) = (limits.outside, limits.life.map(Life::Seconds));
    let ends_at_sign_out = token.as_ref().is_some_and(|token| token.session.is_some());
    let person = token.as_ref().and_then(|token| token.person.clone()).map(|person| person.name);
    let token_id = token.as_ref().map(|token| token.id);
    let name = match token.map(|token| token.description).filter(|description| !description.is_empty()) {
        Some(description) => description,
        None => app.consensus.read(move |view| view::actor_text(view, actor)).await?,
    };
    let mut backup_targets = Vec::new();
    if limits.backups {
        let all = app.consensus.read(|view| view.backup_targets()).await?;
        backup_targets.extend(all.into_iter().filter(|target| !target.read_only).map(|target| target.name));
    }
    Ok(Session {
        name,
        token_id,
        person,
        role,
        scope: scope.labels().clone(),
        cookie,
        ends_at_sign_out,
        expires_at,
        reaches_scope: limits.reaches_scope,
        outside,
        max_life,
        backups: limits.backups,
        backup_targets,
    })
}

/// Checks a token or uses a link. Returns the secret for the cookie.
pub(crate) async fn open(app: &App, text: &str) -> Result<(ApiSecret, Caller), Failure> {
    let secret: ApiSecret = text.trim().trim_start_matches('\u{feff}').parse().map_err(|_| Failure::Unauthenticated)?;
    let mut token = bearer::token(app, &secret).await?;
    // Another node may have created it just now.
    if token.is_none() && app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.is_ok() {
        token = bearer::token(app, &secret).await?;
    }
    let token = token.ok_or(Failure::Unauthenticated)?;
    if !token.is_link() {
        return Ok((secret, token.into()));
    }
    let secret = ApiSecret::new(token.id, draw(app.random.as_ref()));
    let command = Command::Session(SessionCommand::Open(secret.hash()));
    match Author::once(app, Actor::Token(token.id)).try_propose(&app.consensus, command).await? {
        Ok(committed) => app.consensus.wait_applied(committed.index, waifud_control::LINEARIZE_WITHIN).await,
        Err(Reject::UnknownActor) => return Err(Failure::Unauthenticated),
        Err(reject) => return Err(ControlError::rejected(reject).into()),
    };
    Ok((secret, token.into()))
}

/// Revokes the caller's token if it came from a link. An API token stays valid.
pub(crate) async fn close(app: &App, author: &Author) -> Result<(), Failure> {
    if token_of(app, &author.actor).await?.is_some_and(|token| token.session.is_some()) {
        author.propose(&app.consensus, Command::Session(SessionCommand::Close)).await?;
    }
    Ok(())
}

/// The id and the secret of a new session.
pub(super) fn new_secret(app: &App) -> ApiSecret {
    let id = TokenId::from_random(u64::from_le_bytes(draw(app.random.as_ref())));
    ApiSecret::new(id, draw(app.random.as_ref()))
}

pub(crate) async fn create_link(app: &App, author: &Author) -> Result<Done<SignInLink>, Failure> {
    let now = log_time(app);
    let secret = new_secret(app);
    let id = secret.id();
    let link_until = now.plus(LINK_LASTS);
    let command =
        SessionCommand::CreateLink { id, hash: secret.hash(), link_until, expires_at: now.plus(cookie::LASTS) };
    let index = author.propose_token(&app.consensus, id, Command::Session(command)).await?;

    let observed = app.observed();
    let (mut nodes, sso) = app.consensus.read(|view| Ok((view.nodes()?, view.sso()?))).await?;
    nodes.retain(|node| node.id == app.node || observed.takes_part(node.id));
    nodes.sort_by_key(|node| node.id != app.node);
    let named = sso.provider.map(|provider| provider.urls).unwrap_or_default();
    let origins = named.into_iter().chain(nodes.iter().map(|node| view::panel_url(app, node)));
    // Browsers do not send the fragment, so the secret is in no log of a proxy.
    let urls = origins.map(|origin| format!("{origin}/sign-in#{secret}")).collect();
    let value = SignInLink { token: secret.to_string(), expires_at: link_until.into(), urls };
    Ok(Done { index, replayed: false, value })
}
