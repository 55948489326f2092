//! Forwards another client's request to the cluster unchanged. `waifuctl panel` uses this for browsers.

use super::{Client, ClientError, Refusal, error::plain};
use bytes::Bytes;
use reqwest::{Method, Response, header::HeaderMap};
use std::sync::atomic::Ordering;

/// A request to forward. Its headers are sent unchanged, so the caller must remove hop-by-hop headers.
#[derive(Debug)]
pub struct RelayRequest {
    pub method: Method,
    /// Path and query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: RelayBody,
}

#[derive(Debug)]
pub enum RelayBody {
    /// The whole body, which can be sent to several endpoints.
    Whole(Bytes),
    /// A stream, which can be sent only once.
    Stream(reqwest::Body),
}

impl Client {
    /// Forwards a request and returns any answer, including problems, and 101 if the request asks for an upgrade.
    /// Another endpoint is tried only if the connection failed.
    ///
    /// [`ClientError::Unreachable`] or [`ClientError::Unanswered`]; [`ClientError::Protocol`] if an upgrade cannot be
    /// requested.
    pub async fn relay(&self, request: RelayRequest) -> Result<Response, ClientError> {
        let count = self.inner.hosts.len();
        let first = self.inner.preferred.load(Ordering::Relaxed);
        let (whole, mut stream) = match request.body {
            RelayBody::Whole(bytes) => (Some(bytes), None),
            RelayBody::Stream(body) => (None, Some(body)),
        };
        let upgrades = request.headers.contains_key(reqwest::header::UPGRADE);
        let mut refusals = Vec::new();
        for number in (0..count).map(|n| (first + n) % count) {
            let Some(body) = whole.clone().map(reqwest::Body::from).or_else(|| stream.take()) else { break };
            let host = &self.inner.hosts[number];
            let http = if upgrades { host.upgrading(&self.inner.config)? } else { &host.http };
            let sent = http
                .request(request.method.clone(), format!("{}{}", host.base, request.path))
                .headers(request.headers.clone())
                .body(body)
                .send()
                .await;
            match sent {
                Ok(response) => {
                    self.inner.preferred.store(number, Ordering::Relaxed);
                    self.remember(&response);
                    return Ok(response);
                }
                Err(error) => {
                    refusals.push(Refusal { endpoint: host.endpoint.clone(), reason: plain(&error) });
                    if !error.is_connect() {
                        return Err(ClientError::Unanswered(refusals));
                    }
                }
            }
        }
        Err(ClientError::Unreachable(refusals))
    }
}
