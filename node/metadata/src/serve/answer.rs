//! Answers one request.
//!
//! The input is the request and the peer that the listener determined; the response contains the requester's own
//! documents, or an error. It must not reveal to unknown requesters which documents exist.

use super::{
    Guests, Rate, Tokens,
    phone_home::{self, ReportedInstance},
    token::TTL,
};
use crate::stack::Peer;
use axum::{
    Extension, Router,
    body::{Body, HttpBody},
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use std::{
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};
use waifud_cloudinit::{Document, Documents, phone_home::PATH};
use waifud_common::rate::Limiter;
use waifud_model::cloud_init::Imds;

const TOKEN: HeaderName = HeaderName::from_static("x-aws-ec2-metadata-token");
const TOKEN_TTL: HeaderName = HeaderName::from_static("x-aws-ec2-metadata-token-ttl-seconds");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The segments of the path for EC2 tokens; it has no dated versions.
const TOKEN_PATH: [&str; 3] = ["latest", "api", "token"];

/// The deadline for looking up a guest. That normally takes no more than a memory access; after this time the guest
/// should retry.
const LOOKUP: Duration = Duration::from_secs(2);

/// The maximum body of a PUT for a token. It needs none, but some clients send a few bytes, which are never read.
const PUT_BODY: u64 = 1024;

#[derive(Clone)]
pub struct Service {
    guests: Arc<dyn Guests>,
    tokens: Tokens,
    requests: Arc<Limiter<Ipv4Addr>>,
    reports: Arc<Limiter<Ipv4Addr>>,
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").field("requests", &self.requests).finish_non_exhaustive()
    }
}

impl Service {
    pub fn new(guests: Arc<dyn Guests>, tokens: Tokens, rate: Rate) -> Self {
        let limiter = |rate| Arc::new(Limiter::new(rate, Instant::now));
        Self { guests, tokens, requests: limiter(rate), reports: limiter(phone_home::RATE) }
    }
}

/// The service as a router. Requests must have a [`Peer`] as an extension, which [`super::run`] adds.
pub fn router(service: Service) -> Router {
    Router::new().fallback(answer).with_state(service)
}

async fn answer(State(service): State<Service>, Extension(Peer(peer)): Extension<Peer>, request: Request) -> Response {
    let guest = *peer.ip();
    if let Err(wait) = service.requests.admit(&guest) {
        return again_after(StatusCode::TOO_MANY_REQUESTS, wait);
    }
    match look_up(&service, guest).await {
        Lookup::Found(documents) => {
            service.guests.asked(guest);
            if request.method() == Method::POST && request.uri().path() == PATH {
                return service.record_completion(guest, &documents, request).await;
            }
            service.answer_guest(&documents, &request, SystemTime::now())
        }
        Lookup::NoSuchGuest => StatusCode::NOT_FOUND.into_response(),
        Lookup::Unavailable => again_after(StatusCode::SERVICE_UNAVAILABLE, Duration::from_secs(1)),
    }
}

/// The result of looking up the documents for an address.
enum Lookup {
    Found(Arc<Documents>),
    NoSuchGuest,
    Unavailable,
}

async fn look_up(service: &Service, guest: Ipv4Addr) -> Lookup {
    match tokio::time::timeout(LOOKUP, service.guests.by_address(guest)).await {
        Ok(Ok(Some(documents))) => Lookup::Found(documents),
        Ok(Ok(None)) => Lookup::NoSuchGuest,
        Ok(Err(error)) => {
            let reason = std::error::Error::source(&error).map(ToString::to_string);
            tracing::warn!(%guest, %error, reason, "could not answer a metadata request");
            Lookup::Unavailable
        }
        Err(_) => {
            tracing::warn!(%guest, "could not answer a metadata request: looking up the guest took too long");
            Lookup::Unavailable
        }
    }
}

impl Service {
    /// Handles a guest's report. It requires a token under the same conditions as the documents.
    async fn record_completion(&self, guest: Ipv4Addr, documents: &Documents, request: Request) -> Response {
        if let Err(refused) = self.admits(documents, request.headers(), SystemTime::now()) {
            return refused.into_response();
        }
        if request.headers().contains_key(FORWARDED_FOR) {
            return StatusCode::FORBIDDEN.into_response();
        }
        if let Err(wait) = self.reports.admit(&guest) {
            return again_after(StatusCode::TOO_MANY_REQUESTS, wait);
        }
        match phone_home::read(documents, request).await {
            Ok(ReportedInstance::Current) => {}
            Ok(ReportedInstance::Other) => {
                return (StatusCode::CONFLICT, "that is not its instance-id now\n").into_response();
            }
            Err(status) => return status.into_response(),
        }
        match tokio::time::timeout(phone_home::NOTED, self.guests.cloud_init_done(documents)).await {
            Ok(Ok(())) => StatusCode::NO_CONTENT.into_response(),
            Ok(Err(error)) => {
                let reason = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(vm = %documents.vm(), reason, "could not record that a guest's cloud-init has finished");
                again_after(StatusCode::SERVICE_UNAVAILABLE, Duration::from_secs(1))
            }
            Err(_) => again_after(StatusCode::SERVICE_UNAVAILABLE, Duration::from_secs(1)),
        }
    }

    fn answer_guest(&self, documents: &Documents, request: &Request, now: SystemTime) -> Response {
        let (path, headers) = (request.uri().path(), request.headers());
        let size = request.body().size_hint().upper();
        // Slashes are ignored here as in the paths of documents.
        let for_token = path.split('/').filter(|segment| !segment.is_empty()).eq(TOKEN_PATH);
        match *request.method() {
            Method::PUT if for_token => match size {
                Some(0..=PUT_BODY) => self.give_token(documents, headers, now),
                _ => StatusCode::PAYLOAD_TOO_LARGE.into_response(),
            },
            _ if for_token => not_allowed("PUT"),
            Method::GET | Method::HEAD if size != Some(0) => StatusCode::PAYLOAD_TOO_LARGE.into_response(),
            Method::GET | Method::HEAD => self.give_document(documents, path, headers, now),
            _ => not_allowed("GET, HEAD"),
        }
    }

    /// Like EC2, this rejects forwarded requests, because an open proxy in the guest adds that header.
    fn give_token(&self, documents: &Documents, headers: &HeaderMap, now: SystemTime) -> Response {
        if headers.contains_key(FORWARDED_FOR) {
            return StatusCode::FORBIDDEN.into_response();
        }
        let asked = headers.get(TOKEN_TTL).and_then(|value| value.to_str().ok()?.parse().ok());
        let Some(ttl) = asked.filter(|ttl| TTL.contains(ttl)) else {
            let text = "X-aws-ec2-metadata-token-ttl-seconds has to be from 1 to 21600\n";
            return (StatusCode::BAD_REQUEST, text).into_response();
        };
        let token = self.tokens.issue(documents, ttl, now);
        ([(TOKEN_TTL, HeaderValue::from(ttl))], token).into_response()
    }

    fn admits(&self, documents: &Documents, headers: &HeaderMap, now: SystemTime) -> Result<(), StatusCode> {
        let token = headers.get(TOKEN).map(|token| self.tokens.holds(token.as_bytes(), documents, now));
        match (documents.imds(), token) {
            // An invalid token is never treated as a missing one. Without a token, a VM that requires one does not
            // even reveal which paths exist.
            (_, Some(false)) | (Imds::V2, None) => Err(StatusCode::UNAUTHORIZED),
            _ => Ok(()),
        }
    }

    fn give_document(&self, documents: &Documents, path: &str, headers: &HeaderMap, now: SystemTime) -> Response {
        if let Err(refused) = self.admits(documents, headers, now) {
            return refused.into_response();
        }
        let found = match documents.imds() {
            Imds::V2 => documents.ec2(path),
            Imds::Any => find(documents, path),
        };
        found.map_or_else(|| StatusCode::NOT_FOUND.into_response(), give)
    }
}

/// The paths of the datasources do not overlap: NoCloud has four names at the top level, OpenStack its own folder.
fn find<'d>(documents: &'d Documents, path: &str) -> Option<&'d Document> {
    documents.ec2(path).or_else(|| documents.nocloud(path)).or_else(|| documents.openstack(path))
}

/// Returns the document's bytes without copying them.
fn give(document: &Document) -> Response {
    let mut response = Response::new(Body::from(Bytes::from_owner(document.bytes().clone())));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(document.content_type()));
    response
}

fn not_allowed(allowed: &'static str) -> Response {
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, allowed)]).into_response()
}

/// Retry-After is in whole seconds.
fn again_after(status: StatusCode, wait: Duration) -> Response {
    (status, [(header::RETRY_AFTER, HeaderValue::from(wait.as_secs() + 1))]).into_response()
}
