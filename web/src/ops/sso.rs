//! Sets up single sign-on: tests and stores the provider, changes the rules for groups, and checks both for the doctor.

use super::{sign_in::browser, token_change};
use crate::{
    app::App,
    auth::oidc::Connection,
    problem::{Failure, cut},
    view,
};
use futures::{StreamExt as _, stream};
use std::time::Duration;
use waifud_api::{
    client::reqwest::Url,
    doctor::{Check, Finding},
    problem::ProblemCode,
    sso::{SsoChanged, SsoMap, SsoUpdate},
    token::ApiTokenCreate,
};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::Command,
    level,
    scope::Scope,
    sso::{GroupRule, Provider, Sso, SsoCommand},
    token::ApiToken,
};

/// A working day, with room.
const SESSION_SECONDS: u32 = 12 * 3600;
/// The time that all checks of the doctor have.
const DOCTOR_WITHIN: Duration = Duration::from_secs(2);

fn wrong(field: &'static str, why: impl Into<String>) -> Failure {
    ControlError::Field { field, why: why.into() }.into()
}

pub(crate) async fn set(
    app: &App,
    author: &Author,
    update: SsoUpdate,
    dry_run: bool,
) -> Result<Done<SsoChanged>, Failure> {
    let provider = updated(app.consensus.read(|view| view.sso()).await?.provider, update)?;
    let command = SsoCommand::SetProvider(Some(Box::new(provider.clone())));
    settings_after(app, &author.scope, vec![command.clone()]).await?;
    let warnings = test(app, &provider).await?;
    Ok(change(app, author, command, dry_run).await?.map(|changed| SsoChanged { warnings, ..changed }))
}

pub(crate) fn is_same_server(issuer: &str, other: &str) -> bool {
    let server = |issuer: &str| Url::parse(issuer).ok().map(|url| url.origin());
    server(issuer) == server(other)
}

pub(crate) fn updated(old: Option<Provider>, update: SsoUpdate) -> Result<Provider, Failure> {
    let trimmed = |text: Option<String>| text.map(|text| text.trim().trim_start_matches('\u{feff}').to_owned());
    let needed = |field, new, old: Option<&String>| {
        trimmed(new).or(old.cloned()).ok_or_else(|| wrong(field, "is needed, because no provider is set yet"))
    };
    let issuer = needed("issuer", update.issuer, old.as_ref().map(|old| &old.issuer))?;
    let client_id = needed("client_id", update.client_id, old.as_ref().map(|old| &old.client_id))?;
    // The secret must not reach another server by mistake.
    let kept = old.as_ref().filter(|old| is_same_server(&old.issuer, &issuer));
    let optional = |new, old: Option<String>| trimmed(new).or(old).filter(|text| !text.is_empty());
    // RFC 6749, appendix A.2.
    if trimmed(update.client_secret.clone()).is_some_and(|text| text.bytes().any(|byte| !(b' '..=b'~').contains(&byte)))
    {
        return Err(wrong("client_secret", "must be one line of ASCII; give only the secret"));
    }
    let urls = update.urls.map(|urls| urls.iter().map(|url| panel_origin(url)).collect()).transpose()?;
    Ok(Provider {
        secret: optional(update.client_secret, kept.and_then(|old| old.secret.clone())),
        ca: optional(update.ca, kept.and_then(|old| old.ca.clone())),
        urls: urls.or(old.as_ref().map(|old| old.urls.clone())).unwrap_or_default(),
        scopes: update.scopes.or(old.as_ref().map(|old| old.scopes.clone())).unwrap_or_default(),
        session_seconds: update
            .session_seconds
            .or(old.as_ref().map(|old| old.session_seconds))
            .unwrap_or(SESSION_SECONDS),
        groups_claim: trimmed(update.groups_claim).or(old.map(|old| old.groups_claim)).unwrap_or("groups".to_owned()),
        issuer,
        client_id,
    })
}

fn panel_origin(text: &str) -> Result<String, Failure> {
    let url =
        Url::parse(text.trim()).ok().filter(|url| url.scheme() == "https" && ["/", "/sign-in"].contains(&url.path()));
    let why = || format!("{} is no address of the panel, such as https://vms.example.org:7443", cut(text));
    url.map(|url| view::sso::origin(&url)).ok_or_else(|| wrong("urls", why()))
}

/// Fails if every sign-in would fail. Returns what may prevent some sign-ins.
pub(crate) async fn test(app: &App, provider: &Provider) -> Result<Vec<String>, Failure> {
    let connection = &Connection::to(provider).await?;
    let origins = view::sso::origins(app, Some(provider)).await?;
    let browsers: Vec<_> = origins.iter().map(|origin| browser(app, provider, origin, "")).collect();
    let asked = stream::iter(browsers)
        .map(|browser| async move { connection.may_return(&browser).await.map(|may| (may, browser)) });
    let asked: Vec<_> = asked.buffered(8).collect().await;
    let asked: Vec<_> = asked.into_iter().collect::<Result<_, _>>()?;
    // Authentik answers an unknown redirect URI as it does a wrong secret.
    if let Some((_, browser)) = asked.iter().find(|(may, _)| *may).or(asked.first()) {
        connection.test(browser).await?;
    }
    let refused: Vec<_> = asked.into_iter().filter(|(may, _)| !may).map(|(_, browser)| browser.redirect_uri).collect();
    let refused = (!refused.is_empty())
        .then(|| format!("the provider refuses these redirect URIs; add them to its client: {}", refused.join(" ")));
    Ok(connection.wrong_clock(app.clock.now()).into_iter().chain(refused).collect())
}

pub(crate) async fn map(
    app: &App,
    author: &Author,
    request: SsoMap,
    dry_run: bool,
) -> Result<Done<SsoChanged>, Failure> {
    let SsoMap { group, position, rights } = request;
    change(app, author, SsoCommand::Map { rule: Box::new(rule(app, &group, &rights)?), position }, dry_run).await
}

pub(crate) fn rule(app: &App, group: &str, rights: &ApiTokenCreate) -> Result<GroupRule, Failure> {
    if !rights.description.is_empty() || rights.valid_seconds.is_some() {
        return Err(wrong("rights", "a rule has neither a description nor a validity"));
    }
    let (scope, limits) = token_change::rights(app, rights)?;
    Ok(GroupRule { group: group.trim().to_owned(), role: rights.role, scope, limits })
}

pub(crate) async fn unmap(
    app: &App,
    author: &Author,
    group: String,
    dry_run: bool,
) -> Result<Done<SsoChanged>, Failure> {
    let is_known = app.consensus.read(|view| view.sso()).await?.place_of(&group).is_some();
    if !is_known && author.replay(&app.consensus).await?.is_none() {
        let detail = format!("there is no rule for the group {}", cut(&group));
        let remedy = "waifuctl cluster sso show".to_owned();
        return Err(ControlError::Conflict { code: ProblemCode::NoSuchToken, detail, remedy }.into());
    }
    change(app, author, SsoCommand::Unmap(group), dry_run).await
}

pub(crate) async fn settings_after(app: &App, scope: &Scope, commands: Vec<SsoCommand>) -> Result<Sso, Failure> {
    Ok(propose::dry_run(&app.consensus, scope, move |view| view.try_sso(&commands)).await?)
}

pub(crate) async fn change(
    app: &App,
    author: &Author,
    command: SsoCommand,
    dry_run: bool,
) -> Result<Done<SsoChanged>, Failure> {
    let (before, mut tokens) = app.consensus.read(|view| Ok((view.sso()?, view.api_tokens()?))).await?;
    let planned = command.clone();
    // A command that will be refused takes nothing.
    let taken = app.consensus.read(move |view| match view.try_sso(&[planned])? {
        Ok(after) => Ok((view.tokens_taken(&view.sso()?, &after)?, view.level()?)),
        Err(_) => Ok(Default::default()),
    });
    let ((api, join), feature_level) = taken.await?;
    let (after, done) = if dry_run {
        (settings_after(app, &author.scope, vec![command]).await?, Done::unchanged(&app.consensus, ()))
    } else {
        let committed = author.propose(&app.consensus, Command::Sso(command)).await?;
        app.consensus.wait_applied(committed.index, waifud_control::LINEARIZE_WITHIN).await;
        let done = Done { index: committed.index, replayed: committed.replayed, value: () };
        (app.consensus.read(|view| view.sso()).await?, done)
    };
    let now = app.clock.now();
    tokens.retain(|token| !token.has_expired(now));
    let loses_issuer = before.issuer().is_some() && before.issuer() != after.issuer();
    let is_affected = |token: &&ApiToken| {
        token.signed_in().is_some_and(|person| {
            let old = before.rule_of(person);
            old.is_some() && (old != after.rule_of(person) || loses_issuer)
        })
    };
    let sessions = tokens.iter().filter(is_affected).fold(0, |count, _| count + 1);
    let api =
        api.iter().filter(|token| token.session.is_none() && !token.has_expired(now)).map(view::api_token).collect();
    let join =
        join.iter().filter(|token| token.uses_left > 0 && token.expires_at > now).map(view::join_token).collect();
    let (lasting, revoked, revoked_join_tokens) =
        if feature_level >= level::FIFTH { (Vec::new(), api, join) } else { (api, Vec::new(), Vec::new()) };
    let remaining = if before.issuer() == after.issuer() { tokens.as_slice() } else { &[] };
    let sso = view::sso::wire(app, &after, remaining).await?;
    Ok(done.map(|()| SsoChanged { sso, sessions, tokens: lasting, revoked, revoked_join_tokens, warnings: Vec::new() }))
}

/// Whether people can sign in at this node. None if single sign-on is off.
pub(crate) async fn finding(app: &App) -> Option<Finding> {
    let sso = app.consensus.read(|view| view.sso()).await.ok()?;
    let provider = sso.provider.as_ref()?;
    let warning = |seen: String, remedy: &str| {
        Finding::warning(Check::Sso, seen, "people cannot sign in; sessions and tokens still work", remedy)
    };
    let finding = match tokio::time::timeout(DOCTOR_WITHIN, Connection::to(provider)).await {
        Err(_) => warning(format!("{} does not answer within 2 s", provider.issuer), "start the provider"),
        Ok(Err(error)) => warning(error.to_string(), &error.remedy()),
        Ok(Ok(connection)) => match connection.wrong_clock(app.clock.now()) {
            Some(seen) => warning(seen, "correct the wrong clock: timedatectl"),
            None if sso.rules.is_empty() => {
                warning("no group has a rule".to_owned(), "waifuctl cluster sso map GROUP --role admin")
            }
            None => Finding::well(Check::Sso, format!("{} answers", provider.issuer)),
        },
    };
    Some(finding)
}
