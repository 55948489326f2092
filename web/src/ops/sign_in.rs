//! Signs a person in with the provider.
//!
//! ```text
//!   begin ──> the provider's page ──> the panel's /sign-in?code=…&state=… ──> finish ──> a session
//! ```
//!
//! The browser returns to a page, which posts the code: its cookies are not sent with a request that another site has caused.

use crate::{
    app::{App, sign_ins::Browser},
    auth::{
        api_secret::ApiSecret,
        oidc::{self, Connection, Identity, OidcError},
    },
    caller::Caller,
    problem::{Failure, cut},
    view,
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use std::{collections::BTreeMap, net::IpAddr};
use waifud_api::{client::reqwest::Url, problem::ProblemCode};
use waifud_control::{error::ControlError, ports::draw, propose::Author};
use waifud_model::{
    command::Command,
    sso::{Provider, SignIn, Sso, SsoCommand},
};

/// How many groups or claims a refusal names.
const NAMED_MAX: usize = 20;

pub(super) fn refused(detail: impl Into<String>, remedy: impl Into<String>) -> Failure {
    ControlError::Conflict { code: ProblemCode::NotAllowed, detail: detail.into(), remedy: remedy.into() }.into()
}

pub(crate) fn random_text(app: &App) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(draw::<32>(app.random.as_ref()))
}

pub(super) fn browser(app: &App, provider: &Provider, origin: &str, cookie: &str) -> Browser {
    Browser {
        cookie: blake3::hash(cookie.as_bytes()),
        issuer: provider.issuer.clone(),
        redirect_uri: view::sso::redirect_uri(origin),
        nonce: random_text(app),
        verifier: random_text(app),
    }
}

fn provider(sso: &Sso) -> Result<&Provider, Failure> {
    sso.provider.as_ref().ok_or_else(|| refused("single sign-on is off", "sign in with a token"))
}

/// Returns the provider's page for the browser, which has the panel open at `origin`.
pub(crate) async fn begin(app: &App, origin: &str, cookie: &str, from: Option<IpAddr>) -> Result<Url, Failure> {
    let sso = app.consensus.read(|view| view.sso()).await?;
    let provider = provider(&sso)?;
    let origins = view::sso::origins(app, Some(provider)).await?;
    if !origins.iter().any(|known| known == origin) {
        let first = origins.first().map_or("", String::as_str);
        let remedy = format!("open {first} instead; an admin can allow others with waifuctl cluster sso set --url");
        return Err(refused(format!("single sign-on is not set up for the address {}", cut(origin)), remedy));
    }
    let (state, browser) = (random_text(app), browser(app, provider, origin, cookie));
    let page = Connection::to(provider).await?.page(&state, &browser)?;
    app.sign_ins.browsers.add(state, from, browser).map_err(Failure::TooMany)?;
    Ok(page)
}

/// Checks what the browser has brought back, and returns the secret of its session.
pub(crate) async fn finish(app: &App, query: &str, cookie: Option<&str>) -> Result<(ApiSecret, Caller), Failure> {
    let url = Url::parse(&format!("https://localhost/?{query}")).map_err(|error| Failure::Query(error.to_string()))?;
    let fields: BTreeMap<_, _> = url.query_pairs().collect();
    let field = |name: &str| fields.get(name).map(AsRef::as_ref);
    let again = |detail: &str| refused(detail, "sign in again");
    let browser = field("state").and_then(|state| app.sign_ins.browsers.take(state)).ok_or_else(|| {
        again("this sign-in is unknown: it was used before, took over ten minutes, or began on another node")
    })?;
    if cookie.map(|cookie| blake3::hash(cookie.as_bytes())) != Some(browser.cookie) {
        return Err(again("this sign-in began in another browser, or this one keeps no cookies"));
    }
    let sso = app.consensus.read(|view| view.sso()).await?;
    let provider = provider(&sso)?;
    if browser.issuer != provider.issuer || field("iss").is_some_and(|issuer| issuer != provider.issuer) {
        return Err(again("this sign-in comes from another provider than the cluster's"));
    }
    let Some(code) = field("code").filter(|_| field("error").is_none()) else {
        let error = field("error").unwrap_or("it has sent no code");
        return Err(OidcError::Refused(oidc::reason(error, field("error_description"))).into());
    };
    let identity = Connection::to(provider).await?.identify(code, &browser, app.clock.now()).await?;
    let groups = mapped_groups(&sso, provider, &identity).inspect_err(|_| {
        tracing::info!(person = identity.name, "refused a sign-in, because no rule matches");
    })?;

    let secret = super::session::new_secret(app);
    let Identity { subject, name, .. } = identity;
    let sign_in = SignIn { id: secret.id(), hash: secret.hash(), issuer: browser.issuer, subject, name, groups };
    let command = Command::Sso(SsoCommand::SignIn(Box::new(sign_in)));
    let committed = Author::node(app).propose(&app.consensus, command).await.map_err(with_way_out)?;
    app.consensus.wait_applied(committed.index, waifud_control::LINEARIZE_WITHIN).await;
    super::session::open(app, &secret.to_string()).await
}

/// Clients repeat a request after some of these errors, but the provider's code is used up.
fn with_way_out(error: ControlError) -> ControlError {
    let ControlError::Propose(_) = error else { return error };
    let detail = format!("a new session needs a quorum: {}", error.problem().detail);
    let remedy = "sign in again, or with a token, which needs no quorum".to_owned();
    ControlError::Conflict { code: ProblemCode::NoQuorum, detail, remedy }
}

/// The person's groups that have a rule. If there is none, the refusal says what came.
fn mapped_groups(
    sso: &Sso,
    provider: &Provider,
    Identity { name, groups, unverified, .. }: &Identity,
) -> Result<Vec<String>, Failure> {
    let listed = |all: &[String]| {
        let mut named: Vec<_> = all.iter().take(NAMED_MAX).map(|one| format!("{:?}", cut(one))).collect();
        named.extend((all.len() > NAMED_MAX).then(|| format!("and {} more", all.len() - NAMED_MAX)));
        named.join(", ")
    };
    let groups = groups.as_ref().map_err(|claims| {
        let claim = &provider.groups_claim;
        // Entra ID sends this in place of more than 200 groups.
        if claims.iter().any(|sent| sent == "_claim_names") {
            return refused(
                format!("the account {name} has no access: it is in more groups than the provider sends"),
                "ask an admin to let the provider send only the groups of this application, or to give you a role in it \
                 and run waifuctl cluster sso set --groups-claim roles",
            );
        }
        refused(
            format!(
                "the account {name} has no access: the provider has sent no claim {claim:?}, only {}",
                listed(claims)
            ),
            "ask an admin to put you into a group. If you are in one, the provider must send it, or the cluster needs \
             waifuctl cluster sso set --scopes or --groups-claim",
        )
    })?;
    let mapped: Vec<_> =
        sso.rules.iter().map(|rule| &rule.group).filter(|group| groups.contains(group)).cloned().collect();
    if let Some(address) = unverified.as_deref().filter(|_| mapped.is_empty()) {
        let detail =
            format!("the account {name} has no access: the provider has not verified its address {}", cut(address));
        return Err(refused(detail, "verify the address at the provider, and sign in again"));
    }
    let why = match groups.as_slice() {
        _ if !mapped.is_empty() => return Ok(mapped),
        [] => "they are in no group".to_owned(),
        _ => format!("none of their groups has a rule: {}", listed(groups)),
    };
    let remedy =
        "ask an admin to put you into a group that has access, or to run waifuctl cluster sso map GROUP --role ROLE";
    Err(refused(format!("the account {name} has no access: {why}"), remedy))
}
