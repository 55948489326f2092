//! Tokens, without their secrets.

use crate::{caller::Caller, problem::Failure};
use waifud_api::token as wire;
use waifud_consensus::Handle;
use waifud_consensus::state::{self, View};
use waifud_model::token::{ApiToken, JoinToken};
use waifud_model::{command::Actor, expiry::Life, time::Timestamp};

/// All join tokens, by id.
pub(crate) async fn join_tokens(consensus: &Handle) -> Result<Vec<wire::JoinToken>, Failure> {
    let (tokens, origins) = consensus.read(|view| Ok((view.join_tokens()?, view.token_origins()?))).await?;
    let shown = |token: &JoinToken| wire::JoinToken {
        subject: origins.person(token.id).map(|person| person.subject.clone()),
        creators: origins.creators(token.id),
        ..join_token(token)
    };
    Ok(tokens.iter().map(shown).collect())
}

/// All API tokens, by id.
pub(crate) async fn api_tokens(consensus: &Handle) -> Result<Vec<wire::ApiToken>, Failure> {
    let (tokens, origins) = consensus.read(|view| Ok((view.api_tokens()?, view.token_origins()?))).await?;
    Ok(tokens.iter().map(|token| wire::ApiToken { creators: origins.creators(token.id), ..api_token(token) }).collect())
}

/// The public fields of a join token.
pub(crate) fn join_token(token: &JoinToken) -> wire::JoinToken {
    wire::JoinToken {
        id: token.id,
        uses_left: token.uses_left,
        expires_at: token.expires_at.into(),
        created_at: token.created_at.into(),
        subject: None,
        creators: Vec::new(),
    }
}

/// The public fields of an API token.
pub(crate) fn api_token(token: &ApiToken) -> wire::ApiToken {
    let limits = token.limits.as_ref();
    let quota = limits.map(|limits| limits.quota).unwrap_or_default();
    wire::ApiToken {
        id: token.id,
        description: token.description.clone(),
        person: token.person.as_ref().map(|person| person.name.clone()),
        subject: token.person.as_ref().map(|person| person.subject.clone()),
        creators: Vec::new(),
        session: token.session.is_some(),
        role: token.role,
        expires_at: token.expires_at.map(Into::into),
        created_at: token.created_at.into(),
        scope: token.scope.labels().clone(),
        bridges: limits.map(|limits| limits.bridges.iter().cloned().collect()),
        vlans: limits.map(|limits| limits.vlans.clone()).unwrap_or_default(),
        devices: limits.iter().flat_map(|limits| limits.devices.iter().cloned()).collect(),
        forwards: limits.iter().flat_map(|limits| limits.forwards.iter().copied()).collect(),
        outside: limits.map(|limits| limits.outside).unwrap_or_default(),
        reaches_scope: limits.is_some_and(|limits| limits.reaches_scope),
        max_life: limits.and_then(|limits| limits.life).map(Life::Seconds),
        backups: limits.is_some_and(|limits| limits.backups),
        max_vms: quota.vms,
        max_cpus: quota.cpus,
        max_memory: quota.memory,
        max_disk: quota.disk,
    }
}

/// The reader with the rights that it has now; none if it has lost them all. An open stream checks this repeatedly. Revoking a
/// token or narrowing a session is an event, so it ends a stream of events immediately.
pub(crate) fn rights_now(view: &View<'_>, reader: &Caller, now: Timestamp) -> Result<Option<Caller>, state::ReadError> {
    match reader.actor {
        Actor::Token(id) => Ok(view.api_token(id)?.filter(|token| !token.has_expired(now)).map(Caller::from)),
        Actor::Local { .. } | Actor::Node(_) => Ok(Some(reader.clone())),
    }
}
