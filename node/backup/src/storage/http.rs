//! The HTTP client of S3, REST servers and webhooks. It uses no proxy and follows no redirects.
//!
//! Its errors never contain a request's URL, because the URLs of S3 and of webhooks are secrets.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use jiff::Timestamp;
use reqwest::{
    Client, Method, RequestBuilder, StatusCode, Url,
    header::{CONTENT_LENGTH, HeaderMap, RANGE, RETRY_AFTER},
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use rustls_platform_verifier::BuilderVerifierExt;
use waifud_common::causes;

use super::{Advice, Watchdog};
use crate::{Access, BackupError, Result};

const CONNECT: Duration = Duration::from_secs(10);

/// The largest answer that is accepted. Packs are read in parts, and restic keeps other files far smaller.
const ANSWER_MAX: usize = 256 << 20;

/// Uploads are handed over in pieces of this size, so that their progress can be seen.
const PIECE: usize = 64 << 10;

/// A client for `url`. It trusts the certificates in `ca` if there are any, and otherwise those of the host.
pub(crate) fn client(url: &Url, ca: Option<&str>) -> Result<Client, String> {
    let tls = rustls::ClientConfig::builder_with_provider(waifud_common::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("could not set up TLS: {error}"))?;
    let tls = match ca {
        Some(pem) => tls.with_root_certificates(roots(pem)?),
        None if url.scheme() == "http" => tls.with_root_certificates(rustls::RootCertStore::empty()),
        None => tls.with_platform_verifier().map_err(|error| {
            format!("could not load this host's CA certificates ({error}); install the package ca-certificates")
        })?,
    };
    Client::builder()
        .no_proxy()
        .tls_backend_preconfigured(tls.with_no_client_auth())
        .user_agent(concat!("waifud/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT)
        .build()
        .map_err(describe)
}

fn roots(pem: &str) -> Result<rustls::RootCertStore, String> {
    let invalid = |error: &dyn std::error::Error| format!("the CA certificate could not be parsed: {error}");
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.trim_start_matches('\u{feff}').as_bytes()) {
        roots.add(certificate.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() {
        return Err("the CA contains no certificate; it must be in PEM (BEGIN CERTIFICATE)".to_owned());
    }
    Ok(roots)
}

/// The innermost cause. The outer ones only say that a request failed.
pub(crate) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    if error.is_timeout() { "timed out".to_owned() } else { causes::chain(cause) }
}

/// The pause that a `Retry-After` asks for, in seconds or as a date (RFC 9110, 10.2.3).
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    match value.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => Duration::try_from(jiff::fmt::rfc2822::parse(value).ok()?.timestamp().duration_since(now)).ok(),
    }
}

pub(super) struct Http {
    client: Client,
    pub(super) location: String,
}

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Http {
    pub(super) fn new(access: &Access, url: &Url) -> Result<Self> {
        let client = client(url, access.ca.as_deref()).map_err(BackupError::Location)?;
        Ok(Self { client, location: access.location.clone() })
    }

    pub(super) fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.client.request(method, url)
    }

    pub(super) async fn send(&self, request: RequestBuilder, watchdog: &Watchdog) -> Result<Answer> {
        let mut response = request.send().await.map_err(|error| self.broken(error))?;
        watchdog.reset();
        let asked =
            response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?, Timestamp::now()));
        *watchdog.advice.lock() = Advice {
            may_be_full: response.status() == StatusCode::INTERNAL_SERVER_ERROR,
            retry_after: asked.unwrap_or_default(),
        };
        let mut body = Vec::with_capacity((response.content_length().unwrap_or(0) as usize).min(ANSWER_MAX));
        while let Some(piece) = response.chunk().await.map_err(|error| self.broken(error))? {
            if body.len() + piece.len() > ANSWER_MAX {
                return Err(BackupError::Other(format!("{} sent an answer that is too large", self.location)));
            }
            watchdog.moved(piece.len());
            body.extend_from_slice(&piece);
        }
        Ok(Answer { status: response.status(), headers: std::mem::take(response.headers_mut()), body: body.into() })
    }

    pub(super) async fn upload(&self, request: RequestBuilder, content: Bytes, watchdog: &Watchdog) -> Result<Answer> {
        let length = content.len();
        let progress = watchdog.clone();
        let pieces = (0..length).step_by(PIECE).map(move |start| {
            progress.moved(PIECE);
            Ok::<_, !>(content.slice(start..length.min(start + PIECE)))
        });
        let body = reqwest::Body::wrap_stream(futures::stream::iter(pieces));
        self.send(request.header(CONTENT_LENGTH, length).body(body), watchdog).await
    }

    /// The body of a successful answer is the requested range, or as much of it as the file has.
    pub(super) async fn download(
        &self,
        request: RequestBuilder,
        range: Option<Range<u64>>,
        watchdog: &Watchdog,
    ) -> Result<Answer> {
        let Some(range) = range else { return self.send(request, watchdog).await };
        let header = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
        let mut answer = self.send(request.header(RANGE, header), watchdog).await?;
        match answer.status {
            // A server may ignore the range (RFC 9110, 14.2).
            StatusCode::OK => {
                let within = |offset: u64| answer.body.len().min(offset as usize);
                answer.body = answer.body.slice(within(range.start)..within(range.end));
            }
            StatusCode::RANGE_NOT_SATISFIABLE => {
                answer.status = StatusCode::OK;
                answer.body.clear();
            }
            _ => {}
        }
        Ok(answer)
    }

    /// The meaning of a status that S3 and REST servers use alike. `detail` is the server's explanation.
    pub(super) fn refusal(&self, status: StatusCode, detail: &str) -> BackupError {
        let cause = format!("{} answered {status}{detail}", self.location);
        match status.as_u16() {
            300..=399 => BackupError::Location(format!("{cause}; use the server's final address")),
            401 | 403 => BackupError::Denied(cause),
            507 => BackupError::Full(self.location.clone()),
            // rclone has no other status for a full disk.
            500 => BackupError::Unreachable(format!("{cause}, which can also mean that it is full")),
            408 | 429 | 502..=599 => BackupError::Unreachable(cause),
            _ => BackupError::Other(cause),
        }
    }

    fn broken(&self, error: reqwest::Error) -> BackupError {
        let cause = describe(error);
        // rustls's error is hidden inside I/O errors that do not return it as their source.
        if cause.contains("invalid peer certificate") {
            return BackupError::Location(format!(
                "the certificate of {} is not accepted ({cause}); check the host name, or give the target its CA",
                self.location
            ));
        }
        BackupError::Unreachable(format!("could not reach {}: {cause}", self.location))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |value| retry_after(value, Timestamp::UNIX_EPOCH).map(|pause| pause.as_secs());
        assert_eq!(["7", "Thu, 01 Jan 1970 00:02:00 GMT", "soon"].map(seconds), [Some(7), Some(120), None]);
    }
}
