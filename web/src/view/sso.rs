//! The settings of single sign-on without the secret, and the addresses at which people can sign in.

use super::{api_token, panel_url};
use crate::{app::App, problem::Failure};
use waifud_api::{client::reqwest::Url, sso as wire, token::ApiTokenCreate};
use waifud_model::{
    digest::Blake3,
    forward::ForwardTarget,
    ids::TokenId,
    sso::{GroupRule, Provider, Sso},
    time::Timestamp,
    token::ApiToken,
};

/// An address as browsers write it in `Origin`.
pub(crate) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

pub(crate) fn redirect_uri(origin: &str) -> String {
    format!("{origin}/sign-in")
}

/// The origins to which the provider may send browsers back. One that outlives a node comes first, then this node's.
pub(crate) async fn origins(app: &App, provider: Option<&Provider>) -> Result<Vec<String>, Failure> {
    if let Some(provider) = provider.filter(|provider| !provider.urls.is_empty()) {
        return Ok(provider.urls.clone());
    }
    let (mut nodes, forwards) = app.consensus.read(|view| Ok((view.nodes()?, view.forwards()?))).await?;
    nodes.sort_by_key(|node| (node.id != app.node, node.name.clone()));
    let floating = forwards.iter().filter(|forward| forward.target == ForwardTarget::Cluster);
    let floating =
        floating.filter_map(|forward| Some(format!("https://{}:{}", forward.at?, forward.ports?.outer.first)));
    let all = floating.chain(nodes.iter().map(|node| panel_url(app, node)));
    Ok(all.filter_map(|text| Url::parse(&text).ok()).map(|url| origin(&url)).collect())
}

pub(crate) async fn wire(app: &App, sso: &Sso, tokens: &[ApiToken]) -> Result<wire::Sso, Failure> {
    let mut redirect_uris: Vec<_> =
        origins(app, sso.provider.as_ref()).await?.iter().map(|at| redirect_uri(at)).collect();
    redirect_uris.sort();
    let now = app.clock.now();
    let rule = |(position, rule): (u32, &GroupRule)| {
        let people = tokens.iter().filter(|token| !token.has_expired(now)).filter_map(ApiToken::signed_in);
        let sessions = people.filter(|person| person.group == rule.group).fold(0, |count, _| count + 1);
        wire::SsoRule { position, group: rule.group.clone(), rights: rights(rule), sessions }
    };
    let provider = sso.provider.clone().map(|provider| wire::SsoProvider {
        issuer: provider.issuer,
        client_id: provider.client_id,
        has_secret: provider.secret.is_some(),
        has_ca: provider.ca.is_some(),
        urls: provider.urls,
        scopes: provider.scopes,
        groups_claim: provider.groups_claim,
        session_seconds: provider.session_seconds,
    });
    Ok(wire::Sso { provider, redirect_uris, rules: (1..).zip(&sso.rules).map(rule).collect() })
}

/// Shown as those of a token with the same rights.
pub(crate) fn rights(rule: &GroupRule) -> ApiTokenCreate {
    let token = ApiToken {
        id: TokenId::from_random(0),
        description: String::new(),
        hash: Blake3([0; 32]),
        role: rule.role,
        expires_at: None,
        created_at: Timestamp(0),
        scope: rule.scope.clone(),
        limits: rule.limits.clone(),
        session: None,
        person: None,
        creators: Vec::new(),
    };
    api_token(&token).into()
}
