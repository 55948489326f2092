//! Authenticates HTTPS requests by their bearer tokens, or by the token in the cookie of a browser.
//!
//! A request with a valid API token gets a [`Caller`]. A request without one continues, but can only reach public
//! routes. Only the BLAKE3 of a token's secret is stored. The secret has 256 random bits, so it needs no slow hash. Do
//! not use this for streams whose caller is already known (the local socket, a peer).

use super::{api_secret::ApiSecret, cookie};
use crate::{
    app::{App, rates::RateKey},
    caller::Caller,
    problem::Failure,
};
use axum::{
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, header};
use std::net::IpAddr;
use waifud_consensus::ProposeError;
use waifud_control::error::ControlError;
use waifud_model::{digest::Blake3, token::ApiToken};

/// The remote address of a request, which the listener adds if it knows it.
#[derive(Debug, Clone, Copy)]
pub struct Remote(pub IpAddr);

/// Adds the caller to each request with a valid token, and refuses clients that send too many requests.
///
/// For the HTTPS listener: `router.layer(axum::middleware::from_fn_with_state(app, bearer::identify))`.
pub async fn identify(State(app): State<App>, mut request: Request, next: Next) -> Response {
    request.extensions_mut().remove::<Caller>();
    let headers = request.headers();
    let cookie =
        cookie::presented(headers).filter(|_| cookie::is_own_request(request.method(), request.uri(), headers));
    let secret = presented(headers).or(cookie);
    let who = match caller(&app, secret).await {
        Ok(Some(caller)) => {
            let who = RateKey::Caller(caller.actor.clone());
            if let Some(Authenticated(connection)) = request.extensions().get() {
                connection.notify_one();
            }
            request.extensions_mut().insert(caller);
            who
        }
        Ok(None) => RateKey::Anonymous(request.extensions().get().map(|Remote(address)| *address)),
        Err(failure) => return failure.into_response(),
    };
    if let Err(wait) = app.rates.admit(who) {
        return Failure::TooMany(wait).into_response();
    }
    next.run(request).await
}

/// An extension that listeners add to requests. It is notified if the request has a valid token.
#[derive(Debug, Clone, Default)]
pub struct Authenticated(pub std::sync::Arc<tokio::sync::Notify>);

async fn caller(app: &App, secret: Option<ApiSecret>) -> Result<Option<Caller>, Failure> {
    let Some(secret) = secret else { return Ok(None) };
    Ok(token(app, &secret).await?.filter(|token| !token.is_link()).map(Caller::from))
}

/// The token or link with this secret, if it is valid.
pub(crate) async fn token(app: &App, secret: &ApiSecret) -> Result<Option<ApiToken>, Failure> {
    if app.observed().removed {
        // A removed node does not learn about revoked tokens, so it accepts none. The client tries another node.
        return Err(ControlError::Propose(ProposeError::Halted("it was removed from its cluster".to_owned())).into());
    }
    let id = secret.id();
    let token = app.consensus.read(move |view| view.api_token(id)).await?;
    Ok(token.filter(|token| !token.has_expired(app.clock.now()) && same(token.hash, secret.hash())))
}

/// Compares in constant time, as `blake3::Hash` does.
fn same(a: Blake3, b: Blake3) -> bool {
    blake3::Hash::from_bytes(a.0) == blake3::Hash::from_bytes(b.0)
}

fn presented(headers: &HeaderMap) -> Option<ApiSecret> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") { token.trim().parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;
    use waifud_model::ids::TokenId;

    #[test]
    fn bearer_tokens_are_parsed_from_authorization() {
        let secret = ApiSecret::new(TokenId::from_random(1), [7; 32]);
        let read = |text: String| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::try_from(text).unwrap())]);
            presented(&headers)
        };
        assert_eq!(read(format!("Bearer {secret}")), Some(secret.clone()));
        assert_eq!(read(format!("bearer  {secret}")), Some(secret.clone()));
        assert_eq!(read(format!("Basic {secret}")), None);
        assert_eq!(read("Bearer x".to_owned()), None);
        assert_eq!(presented(&HeaderMap::new()), None);
    }
}
