//! Creates API tokens, and revokes API tokens and join tokens.

use super::join_token_create::log_time;
use crate::{app::App, auth::api_secret::ApiSecret, problem::Failure, view};
use std::time::Duration;
use waifud_api::token::{ApiTokenCreate, ApiTokenCreated};
use waifud_control::{
    error::ControlError,
    ports::draw,
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    expiry::Life,
    firewall::Outside,
    ids::TokenId,
    labels::Labels,
    level,
    limits::{Quota, TokenLimits},
    name::NodeName,
    scope::Scope,
    token::ApiToken,
};

/// The maximum length of a description, in characters, so that it fits on a line of a list.
const DESCRIPTION_MAX: usize = 200;

/// The longest validity: a hundred years.
const VALID_MAX: u64 = 100 * 365 * 86_400;

/// Creates an API token. Its secret is only in the answer.
pub(crate) async fn create(
    app: &App,
    author: &Author,
    request: ApiTokenCreate,
) -> Result<Done<ApiTokenCreated>, Failure> {
    if request.description.chars().count() > DESCRIPTION_MAX || request.description.chars().any(char::is_control) {
        let why = format!("at most {DESCRIPTION_MAX} characters, none of them control characters");
        return Err(ControlError::Field { field: "description", why }.into());
    }
    if request.valid_seconds.is_some_and(|s| !(1..=VALID_MAX).contains(&s)) {
        return Err(ControlError::Field {
            field: "valid_seconds",
            why: format!("1 to {VALID_MAX}; leave it out for ever"),
        }
        .into());
    }
    let (scope, limits) = rights(app, &request)?;
    let now = log_time(app);
    let id = TokenId::at(now, u64::from_le_bytes(draw(app.random.as_ref())));
    let secret = ApiSecret::new(id, draw(app.random.as_ref()));
    let record = ApiToken {
        id,
        description: request.description,
        hash: secret.hash(),
        role: request.role,
        expires_at: request.valid_seconds.map(|s| now.plus(Duration::from_secs(s))),
        created_at: now,
        scope,
        limits,
        session: None,
        person: None,
        creators: Vec::new(),
    };
    let info = view::api_token(&record);
    let index = author.propose_token(&app.consensus, id, Command::CreateApiToken(Box::new(record))).await?;
    Ok(Done { index, replayed: false, value: ApiTokenCreated { token: secret.to_string(), info } })
}

/// The scope and the limits of a new token.
pub(super) fn rights(app: &App, request: &ApiTokenCreate) -> Result<(Scope, Option<TokenLimits>), Failure> {
    // A script with an accidentally empty list must not get a token for all VMs.
    if request.scope.as_ref().is_some_and(Labels::is_empty) {
        let why = "at least one label; leave it out for all VMs".to_owned();
        return Err(ControlError::Field { field: "scope", why }.into());
    }
    let reaches_scope = request.reaches_scope() && app.consensus.check_level(level::FIFTH).is_ok();
    let limits = TokenLimits {
        bridges: request.bridges.iter().cloned().collect(),
        vlans: request.vlans.clone(),
        devices: request.devices.iter().cloned().collect(),
        forwards: request.forwards.iter().copied().collect(),
        outside: if reaches_scope { Outside::Internet } else { request.outside.unwrap_or_default() },
        reaches_scope,
        backups: request.backups,
        life: if let Some(Life::Seconds(seconds)) = request.max_life { Some(seconds) } else { None },
        quota: Quota {
            vms: request.max_vms,
            cpus: request.max_cpus,
            memory: request.max_memory,
            disk: request.max_disk,
        },
    };
    let limits = (request.scope.is_some() || limits != TokenLimits::default()).then_some(limits);
    Ok((request.scope.clone().map(Scope::new).unwrap_or_default(), limits))
}

/// The nodes that do not take part now, so that they may not have applied a revocation. They still accept the token
/// from clients that reach them.
pub(crate) async fn absent(app: &App) -> Result<Vec<NodeName>, Failure> {
    let nodes = app.consensus.read(|view| view.nodes()).await?;
    let observed = app.observed();
    let absent = nodes.into_iter().filter(|node| node.id != app.node && !observed.takes_part(node.id));
    Ok(absent.map(|node| node.name).collect())
}

/// The valid API tokens and join tokens that go back to this one, without sessions.
pub(crate) async fn created_by(app: &App, id: TokenId) -> Result<Vec<TokenId>, Failure> {
    let read = app.consensus.read(|view| Ok((view.api_tokens()?, view.join_tokens()?, view.token_origins()?)));
    let (api, join, origins) = read.await?;
    let now = app.clock.now();
    let api = api.iter().filter(|token| token.session.is_none() && !token.has_expired(now)).map(|token| token.id);
    let join = join.iter().filter(|token| token.uses_left > 0 && token.expires_at > now).map(|token| token.id);
    Ok(api.chain(join).filter(|other| origins.creators(*other).contains(&id)).collect())
}

pub(crate) async fn revoke(app: &App, author: &Author, id: TokenId) -> Result<Done<()>, Failure> {
    done(author, app, Command::RevokeApiToken(id)).await
}

pub(crate) async fn revoke_join(app: &App, author: &Author, id: TokenId) -> Result<Done<()>, Failure> {
    done(author, app, Command::RevokeJoinToken(id)).await
}

async fn done(author: &Author, app: &App, command: Command) -> Result<Done<()>, Failure> {
    let committed = author.propose(&app.consensus, command).await?;
    Ok(Done { index: committed.index, replayed: committed.replayed, value: () })
}
