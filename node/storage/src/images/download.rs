//! Downloads images over HTTP and HTTPS. In: an address that someone typed; out: a stream of bytes with a bound on how long
//! it may be silent and how slow it may be. Judges addresses where the connection is made, so that neither a redirect nor a
//! name that changes its meaning between two look-ups gets around [`AddressPolicy`]. Knows nothing of images.

mod coding;
mod condition;
mod error;
mod proxy;

pub use error::DownloadError;
pub use proxy::Proxy;

use super::{
    ImageError,
    address::{AddressPolicy, own_addresses},
};
use bytes::Bytes;
use condition::Condition;
use futures::{Stream, StreamExt, stream::BoxStream};
use reqwest::{
    Response, StatusCode, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::ACCEPT_ENCODING,
    redirect,
};
use rustls_platform_verifier::BuilderVerifierExt;
use std::{
    error::Error as StdError,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use waifud_common::text::decode_lossy;
use waifud_model::{
    size::ByteSize,
    template::{RemoteHead, Validator},
};

/// Mirror networks send a client on twice or three times.
const REDIRECTS_MAX: usize = 5;

/// The limit for files of checksums. One with a thousand files has 200 KiB.
const TEXT_MAX: ByteSize = ByteSize::mib(4);

/// What may be downloaded, and how long it may take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DownloadSettings {
    pub addresses: AddressPolicy,
    /// How long the server may take to accept the connection, to begin its answer, and between two blocks of it.
    pub timeout: Duration,
    /// How many bytes a second have to come at least, on average since the beginning, once `timeout` has passed.
    pub slowest: ByteSize,
    /// The proxy. It resolves names, so only hosts that are written as addresses can be judged here.
    pub proxy: Option<Proxy>,
}

pub(super) struct Body {
    /// What the server says about the whole file.
    pub(super) head: RemoteHead,
    /// The place in the file of the first byte.
    pub(super) start: u64,
    pub(super) stream: BoxStream<'static, Result<Bytes, ImageError>>,
}

impl Body {
    /// Reads at least `len` bytes, or all if there are fewer.
    pub(super) async fn beginning(&mut self, len: usize) -> Result<Vec<u8>, ImageError> {
        let mut bytes = Vec::new();
        while bytes.len() < len
            && let Some(block) = self.stream.next().await
        {
            bytes.extend_from_slice(&block?);
        }
        Ok(bytes)
    }
}

#[derive(Debug)]
pub struct Downloader {
    settings: DownloadSettings,
}

impl Downloader {
    pub(super) const fn new(settings: DownloadSettings) -> Self {
        Self { settings }
    }

    /// Asks for `url` and returns when the answer has begun. `checked` says that the bytes will be compared with a digest.
    pub(super) async fn get(&self, url: &str, checked: bool) -> Result<Body, DownloadError> {
        self.whole(url, self.send(url, checked, Condition::Changed(None)).await?)
    }

    /// As [`Self::get`]; none if the file still has the `known` validator.
    pub(super) async fn get_changed(
        &self,
        url: &str,
        checked: bool,
        known: Option<&Validator>,
    ) -> Result<Option<Body>, DownloadError> {
        let answer = self.send(url, checked, Condition::Changed(known)).await?;
        if known.is_some() && answer.status() == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }
        Ok(Some(self.whole(url, answer)?).filter(|body| known.is_none() || body.head.validator.as_ref() != known))
    }

    /// Asks for a file from `start` on. The answer begins there or at zero. Without the `known` validator, the caller
    /// must compare the bytes with a digest.
    pub(super) async fn get_from(
        &self,
        url: &str,
        start: u64,
        known: Option<&Validator>,
    ) -> Result<Body, DownloadError> {
        let checked = known.is_none();
        if start == 0 {
            return self.get(url, checked).await;
        }
        let answer = self.send(url, checked, Condition::From(start, known)).await?;
        // A range would count the compressed bytes.
        let is_same =
            coding::of(&answer).is_none() && (checked || condition::validator(answer.headers()).as_ref() == known);
        match (answer.status(), condition::rest(answer.headers())) {
            (StatusCode::PARTIAL_CONTENT, Some((first, size))) if first == start && is_same => {
                self.begin(url, answer, start, Some(size))
            }
            (StatusCode::RANGE_NOT_SATISFIABLE, _) if is_same && condition::ends_at(answer.headers(), start) => {
                Ok(Body { stream: futures::stream::empty().boxed(), ..self.begin(url, answer, start, Some(start))? })
            }
            (StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE, _) => self.get(url, checked).await,
            _ => self.whole(url, answer),
        }
    }

    /// Downloads a file of checksums or the listing of a directory; none if it still has the `known` validator. Nothing
    /// verifies it, so a redirect from https to http is refused.
    pub async fn text(&self, url: &str, known: Option<&Validator>) -> Result<Option<(RemoteHead, String)>, ImageError> {
        let Some(mut body) = self.get_changed(url, false, known).await? else { return Ok(None) };
        let bytes = body.beginning(TEXT_MAX.as_bytes() as usize + 1).await?;
        if bytes.len() as u64 > TEXT_MAX.as_bytes() {
            return Err(DownloadError::NotText { url: public_url(&parse(url)?) }.into());
        }
        // The names of other files may have any encoding.
        Ok(Some((body.head, decode_lossy(&bytes).into_owned())))
    }

    async fn send(&self, url: &str, checked: bool, condition: Condition<'_>) -> Result<Response, DownloadError> {
        let url = parse(url)?;
        let shown = public_url(&url);
        let addresses = Arc::new(self.settings.addresses.clone());
        literal(&url, &addresses)?;
        let request = self.client(addresses, url.scheme() == "https", checked)?.get(url);
        let request = condition.add_to(request.header(ACCEPT_ENCODING, "identity"));
        // The client bounds connecting and each read; waiting for the answer to begin is bounded here.
        tokio::time::timeout(self.settings.timeout * (REDIRECTS_MAX as u32 + 1), request.send())
            .await
            .map_err(|_| DownloadError::Timeout { url: shown.clone(), after: self.settings.timeout })?
            .map_err(|error| self.classify(&shown, error))
    }

    fn whole(&self, url: &str, answer: Response) -> Result<Body, DownloadError> {
        let size = answer.content_length();
        match answer.status() {
            StatusCode::OK => self.begin(url, answer, 0, size),
            StatusCode::NOT_FOUND => Err(DownloadError::NotFound { url: public_url(&parse(url)?) }),
            status => Err(DownloadError::Status { url: public_url(&parse(url)?), status }),
        }
    }

    fn begin(&self, url: &str, answer: Response, start: u64, size: Option<u64>) -> Result<Body, DownloadError> {
        let validator = condition::validator(answer.headers());
        let (url, coding) = (public_url(&parse(url)?), coding::of(&answer));
        let size = size.filter(|_| coding.is_none()).map(ByteSize::bytes);
        let head = RemoteHead { url: public_url(answer.url()), size, validator };
        let stream = coding::decode(url.clone(), coding, self.body(url, answer.bytes_stream()))?;
        Ok(Body { head, start, stream })
    }

    fn client(
        &self,
        addresses: Arc<AddressPolicy>,
        https: bool,
        checked: bool,
    ) -> Result<reqwest::Client, DownloadError> {
        let keep_https = https && !checked;
        let tls = tls(https)?;
        let policy = addresses.clone();
        let redirects = redirect::Policy::custom(move |attempt| match judge(&attempt, &policy, keep_https) {
            Ok(()) => attempt.follow(),
            Err(refusal) => attempt.error(refusal),
        });
        // Proxies in the environment are ignored: they would resolve names without the administrator knowing it.
        let builder = reqwest::Client::builder().no_proxy();
        let builder = match &self.settings.proxy {
            Some(proxy) => builder.proxy(proxy.except(self.settings.addresses.clone())),
            None => builder.dns_resolver(Guarded { addresses }),
        };
        builder
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("waifud/", env!("CARGO_PKG_VERSION")))
            .redirect(redirects)
            .connect_timeout(self.settings.timeout)
            .read_timeout(self.settings.timeout)
            .build()
            .map_err(|source| DownloadError::Connect { url: "the internet".to_owned(), source })
    }

    /// The bytes, until they end, fail, or come too slowly.
    fn body(
        &self,
        url: String,
        bytes: impl Stream<Item = reqwest::Result<Bytes>> + Send + 'static,
    ) -> BoxStream<'static, Result<Bytes, ImageError>> {
        let (grace, slowest) = (self.settings.timeout, self.settings.slowest);
        let (begun, mut done) = (Instant::now(), 0u64);
        let judge = Self { settings: self.settings.clone() };
        bytes
            .map(move |block| {
                let block = block.map_err(|error| judge.classify(&url, error))?;
                done += block.len() as u64;
                let least = slowest.as_bytes().saturating_mul(begun.elapsed().saturating_sub(grace).as_secs());
                if done < least {
                    return Err(DownloadError::TooSlow { url: url.clone(), slowest }.into());
                }
                Ok(block)
            })
            .boxed()
    }

    /// Finds out what a client's error means.
    fn classify(&self, url: &str, error: reqwest::Error) -> DownloadError {
        let url = url.to_owned();
        let mut cause: Option<&(dyn StdError + 'static)> = Some(&error);
        while let Some(e) = cause {
            match e.downcast_ref::<Judgement>() {
                Some(Judgement::Private { host, address }) => {
                    return DownloadError::Private { host: host.clone(), address: *address };
                }
                Some(Judgement::Redirects) => return DownloadError::Redirects { url },
                Some(Judgement::Downgrade) => return DownloadError::Downgrade { url },
                Some(Judgement::Scheme(why)) => return DownloadError::Url { url, why: why.clone() },
                None => cause = e.source(),
            }
        }
        if error.is_timeout() {
            DownloadError::Timeout { url, after: self.settings.timeout }
        } else if error.is_connect() {
            DownloadError::Connect { url, source: error.without_url() }
        } else {
            DownloadError::Broken { url, source: error.without_url() }
        }
    }
}

/// TLS by ring, trusting what the host trusts. A host that trusts nobody can still use plain HTTP.
fn tls(needed: bool) -> Result<rustls::ClientConfig, DownloadError> {
    let trust = |source| DownloadError::Trust { source };
    let provider = waifud_common::tls::provider();
    let builder = || {
        rustls::ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(trust)
    };
    let verified = match builder()?.with_platform_verifier() {
        Ok(verified) => verified,
        Err(error) if needed => return Err(trust(error)),
        Err(_) => builder()?.with_root_certificates(rustls::RootCertStore::empty()),
    };
    Ok(verified.with_no_client_auth())
}

/// What we said to the client from within; found again in its error.
#[derive(Debug, thiserror::Error)]
enum Judgement {
    #[error("{host} is {address}, which is not public")]
    Private { host: String, address: IpAddr },
    #[error("too many redirects")]
    Redirects,
    #[error("redirected from https to http")]
    Downgrade,
    #[error("{0}")]
    Scheme(String),
}

fn parse(text: &str) -> Result<Url, DownloadError> {
    let refuse = |why: String| DownloadError::Url { url: text.chars().take(200).collect(), why };
    let url = Url::parse(text.trim()).map_err(|e| refuse(e.to_string()))?;
    scheme(&url).map_err(refuse)?;
    Ok(url)
}

fn scheme(url: &Url) -> Result<(), String> {
    match url.scheme() {
        "http" | "https" => Ok(()),
        other => Err(format!("only http and https are possible, not {other}")),
    }
}

/// The address as it may be shown and logged.
fn public_url(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}{}", url.scheme(), url.host_str().unwrap_or_default(), url.path())
}

/// A host that is written as an address never reaches a resolver, so it is judged here.
fn literal(url: &Url, addresses: &AddressPolicy) -> Result<(), DownloadError> {
    judge_literal(url, addresses).map_err(|(host, address)| DownloadError::Private { host, address })
}

fn judge_literal(url: &Url, addresses: &AddressPolicy) -> Result<(), (String, IpAddr)> {
    let host = url.host_str().unwrap_or_default();
    match host.trim_start_matches('[').trim_end_matches(']').parse() {
        Ok(address) if !addresses.allows_address(address, &own_addresses()) => Err((host.to_owned(), address)),
        _ => Ok(()),
    }
}

fn judge(attempt: &redirect::Attempt<'_>, addresses: &AddressPolicy, keep_https: bool) -> Result<(), Judgement> {
    if attempt.previous().len() > REDIRECTS_MAX {
        return Err(Judgement::Redirects);
    }
    let url = attempt.url();
    scheme(url).map_err(Judgement::Scheme)?;
    if keep_https && url.scheme() != "https" {
        return Err(Judgement::Downgrade);
    }
    judge_literal(url, addresses).map_err(|(host, address)| Judgement::Private { host, address })
}

/// Resolves names and gives only addresses that may be connected to: what is judged is what is connected to.
#[derive(Debug)]
struct Guarded {
    addresses: Arc<AddressPolicy>,
}

impl Resolve for Guarded {
    fn resolve(&self, name: Name) -> Resolving {
        let addresses = self.addresses.clone();
        Box::pin(async move {
            let host = name.as_str();
            let found: Vec<SocketAddr> = tokio::net::lookup_host((host, 0)).await?.collect();
            if addresses.allows_name(host) {
                return Ok(Box::new(found.into_iter()) as Addrs);
            }
            let own = own_addresses();
            let (allowed, refused): (Vec<_>, Vec<_>) =
                found.into_iter().partition(|found| addresses.allows_address(found.ip(), &own));
            match refused.first() {
                Some(refused) if allowed.is_empty() => {
                    Err(Judgement::Private { host: host.to_owned(), address: refused.ip() }.into())
                }
                _ => Ok(Box::new(allowed.into_iter()) as Addrs),
            }
        })
    }
}

#[cfg(test)]
mod tests;
