//! Talks to the OpenID Connect provider: the code flow with PKCE, and the test of a new provider.
//!
//! Nothing is cached. Sign-ins are rare, so each one reads the provider's configuration and keys, and new keys count at once.

use super::id_token::{self, Claims, Expected, Keys, LEEWAY, Refusal};
use crate::{
    app::sign_ins::Browser,
    problem::{Failure, cut},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http::{StatusCode, header};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::time::Duration;
use waifud_api::{
    client::{
        reqwest::{self, Client, RequestBuilder, Url},
        trusting,
    },
    problem::ProblemCode,
};
use waifud_control::error::ControlError;
use waifud_model::{sso::Provider, time::Timestamp};

const WITHIN: Duration = Duration::from_secs(5);
/// Ten thousand groups need less.
const ANSWER_MAX: usize = 1 << 20;
const CONFIGURATION: &str = "/.well-known/openid-configuration";
/// The claims that can name a person, the best one first.
const NAMES: [&str; 3] = ["preferred_username", "email", "name"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum OidcError {
    #[error("the provider does not answer at {url}: {why}")]
    Down { url: String, why: String },
    #[error("the provider's certificate is not accepted at {url}: {why}")]
    Certificate { url: String, why: String },
    #[error("the provider answers {url} with {what}")]
    Answer { url: String, what: String },
    #[error("the provider calls itself {0}, {1}")]
    Issuer(String, &'static str),
    #[error("{0} is no HTTPS address; only a provider on the node itself may use HTTP")]
    Insecure(String),
    #[error("the CA of the provider cannot be used: {0}")]
    Ca(String),
    #[error("the provider publishes no key for RS256, ES256 or EdDSA")]
    NoKey,
    #[error("the provider does not accept the client's id or secret: {0}")]
    Client(String),
    #[error("the provider has refused the sign-in: {0}")]
    Refused(String),
    #[error("the provider's ID token {0}")]
    Token(#[from] Refusal),
}

impl OidcError {
    pub(crate) fn remedy(&self) -> String {
        let text = match self {
            Self::Down { .. } => "start the provider, and check that the nodes reach it; meanwhile, tokens still work",
            Self::Ca(_) => "give a file with the CA's certificate, which begins with -----BEGIN CERTIFICATE-----",
            Self::Insecure(_) => "write the issuer with https://, and let the provider serve HTTPS",
            Self::Certificate { .. } => {
                "give the provider's CA with waifuctl cluster sso set --provider-ca FILE, and check the node's clock"
            }
            Self::Answer { .. } => {
                "check that the provider runs, and copy its issuer URL for waifuctl cluster sso set --issuer"
            }
            Self::Issuer(own, _) => return format!("waifuctl cluster sso set --issuer {own}"),
            Self::NoKey => Refusal::Unsigned.remedy(),
            Self::Client(_) => {
                "copy both from the provider: waifuctl cluster sso set --client-id ID --secret-file FILE; for a public client, the file is empty. Authentik also answers so while it lacks the redirect URIs"
            }
            Self::Refused(_) => "sign in again; if that fails too, the provider's log has the reason",
            Self::Token(refusal) => refusal.remedy(),
        };
        text.to_owned()
    }
}

impl From<OidcError> for Failure {
    fn from(error: OidcError) -> Self {
        let code = match error {
            OidcError::Insecure(_) | OidcError::Ca(_) => ProblemCode::Invalid,
            OidcError::Refused(_) | OidcError::Token(_) => ProblemCode::NotAllowed,
            _ => ProblemCode::DownloadFailed,
        };
        ControlError::Conflict { code, detail: error.to_string(), remedy: error.remedy() }.into()
    }
}

/// Who has signed in.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) subject: String,
    pub(crate) name: String,
    /// The error has the claims that came instead.
    pub(crate) groups: Result<Vec<String>, Vec<String>>,
    /// Their address, if it was among the groups and the provider says that nobody has verified it.
    pub(crate) unverified: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Configuration {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct Tokens {
    id_token: String,
    access_token: String,
}

/// A provider that has answered.
#[derive(Debug)]
pub(crate) struct Connection<'a> {
    provider: &'a Provider,
    http: Client,
    configuration: Configuration,
    /// The time by its clock, if its answer had one.
    time: Option<Timestamp>,
}

struct Reply {
    url: String,
    status: StatusCode,
    headers: http::HeaderMap,
    body: Vec<u8>,
}

impl<'a> Connection<'a> {
    pub(crate) async fn to(provider: &'a Provider) -> Result<Self, OidcError> {
        let issuer = provider.issuer.as_str();
        let url = secure(&format!("{}{CONFIGURATION}", issuer.trim_end_matches(CONFIGURATION).trim_end_matches('/')))
            .map_err(|_| OidcError::Insecure(cut(issuer)))?;
        let http = client(provider.ca.clone()).await.map_err(OidcError::Ca)?;
        let reply = send(http.get(url)).await?;
        let configuration: Configuration = reply.json("no OpenID configuration")?;
        let own = configuration.issuer.as_str();
        let difference = match own {
            _ if own == issuer => None,
            _ if own.strip_suffix('/') == Some(issuer) => Some("with a slash at the end"),
            _ if issuer.strip_suffix('/') == Some(own) => Some("without a slash at the end"),
            _ => Some("and the issuer must be exactly that"),
        };
        if let Some(difference) = difference {
            return Err(OidcError::Issuer(secure(own).map(|_| own.replace(char::is_whitespace, ""))?, difference));
        }
        let date = reply.headers.get(header::DATE).and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
        let time = date.and_then(|date| date.timestamp().as_millisecond().try_into().ok()).map(Timestamp);
        Ok(Self { provider, http, configuration, time })
    }

    /// The provider's page for a sign-in.
    pub(crate) fn page(&self, state: &str, browser: &Browser) -> Result<Url, OidcError> {
        // Keycloak refuses a scope that it does not know, and Pocket ID gives groups only to their scope.
        let offered = self.configuration.scopes_supported.as_ref();
        let usual = ["profile", "email", "groups"]
            .into_iter()
            .filter(|scope| offered.map_or(*scope != "groups", |all| all.iter().any(|one| one == scope)));
        let mut scopes = vec!["openid"];
        scopes.extend(self.provider.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        scopes.extend(usual.filter(|_| self.provider.scopes.is_empty()));
        let mut url = secure(&self.configuration.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.provider.client_id),
            ("redirect_uri", &browser.redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", state),
            ("nonce", &browser.nonce),
            ("code_challenge", &BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&browser.verifier))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Redeems the code of a sign-in.
    pub(crate) async fn identify(&self, code: &str, browser: &Browser, now: Timestamp) -> Result<Identity, OidcError> {
        let tokens = self.redeem(code, browser).await?;
        let Provider { issuer, client_id, groups_claim, .. } = self.provider;
        let expected = Expected { issuer, client_id, nonce: &browser.nonce, now };
        let keys = self.keys().await?;
        let mut claims = id_token::verify(&tokens.id_token, &keys, &expected)?;
        let mut unverified = Vec::from_iter(unverified_address(&claims));
        // Authelia and others keep these out of the ID token.
        let lacks = claim(&claims, groups_claim).is_none() || !NAMES.iter().any(|name| claims.contains_key(*name));
        let lacks = lacks || groups_claim == "email" && !claims.contains_key("email_verified");
        if let Some(url) = self.configuration.userinfo_endpoint.as_ref().filter(|_| lacks) {
            let reply = send(self.http.get(secure(url)?).bearer_auth(&tokens.access_token)).await?;
            let kind = reply.headers.get(header::CONTENT_TYPE);
            let mut more: Claims = if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/jwt")) {
                let signed = id_token::signed(String::from_utf8_lossy(&reply.body).trim(), &keys);
                signed.map_err(|why| reply.unexpected(&format!("a JWT that {why}")))?
            } else {
                reply.json("no claims in JSON")?
            };
            if more.get("sub") != claims.get("sub") {
                return Err(reply.unexpected("the claims of another person"));
            }
            unverified.extend(unverified_address(&more));
            more.append(&mut claims);
            claims = more;
            unverified.extend(unverified_address(&claims));
        }
        // Anyone may have entered such an address, in whichever claim it comes.
        let is_unverified = |text: &str| unverified.iter().any(|address| address.eq_ignore_ascii_case(text.trim()));
        let text = |name: &str| claims.get(name).and_then(Value::as_str).filter(|text| !text.trim().is_empty());
        let subject = text("sub").unwrap_or_default();
        let name = NAMES.into_iter().filter_map(text).find(|name| !is_unverified(name)).unwrap_or(subject);
        let mut groups = claim(&claims, groups_claim).map(|groups| id_token::texts(Some(groups)));
        let left_out = groups.as_mut().and_then(|groups| groups.extract_if(.., |group| is_unverified(group)).last());
        Ok(Identity {
            subject: subject.to_owned(),
            name: name.trim().chars().filter(|character| !character.is_control()).take(64).collect(),
            groups: groups.ok_or_else(|| claims.keys().cloned().collect()),
            unverified: left_out,
        })
    }

    /// Tests the keys and the client's secret, with a sign-in that the provider has never seen.
    pub(crate) async fn test(&self, browser: &Browser) -> Result<(), OidcError> {
        if !self.keys().await?.has_usable() {
            return Err(OidcError::NoKey);
        }
        match self.redeem("a-test-by-waifud", browser).await {
            Err(error @ (OidcError::Client(_) | OidcError::Certificate { .. } | OidcError::Insecure(_))) => Err(error),
            // Providers refuse an unknown code in many ways.
            _ => Ok(()),
        }
    }

    /// False if the provider refuses to send browsers back to this one's address. Not every provider says so at once.
    pub(crate) async fn may_return(&self, browser: &Browser) -> Result<bool, OidcError> {
        let reply = send(self.http.get(self.page(&browser.nonce, browser)?)).await?;
        // Pocket ID redirects to its page for errors.
        let location = reply.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        let is_error =
            location.and_then(|location| location.split('?').next()).is_some_and(|path| path.ends_with("/error"));
        Ok(reply.status != StatusCode::BAD_REQUEST && !is_error)
    }

    /// Says so if the provider's clock differs enough to refuse its tokens.
    pub(crate) fn wrong_clock(&self, now: Timestamp) -> Option<String> {
        let time = self.time?;
        let (by, way) = if time > now { (time.since(now), "ahead of") } else { (now.since(time), "behind") };
        (by > LEEWAY).then(|| format!("the provider's clock is {} seconds {way} this node's", by.as_secs()))
    }

    async fn keys(&self) -> Result<Keys, OidcError> {
        send(self.http.get(secure(&self.configuration.jwks_uri)?)).await?.json("no keys")
    }

    /// The provider lists the ways to send the secret that it knows, but may allow each client only one of them.
    async fn redeem(&self, code: &str, browser: &Browser) -> Result<Tokens, OidcError> {
        let methods = self.configuration.token_endpoint_auth_methods_supported.as_ref();
        let offers = |name: &str| methods.map(|all| all.iter().any(|method| method == name));
        let in_header = offers("client_secret_basic").unwrap_or(true);
        let has_other_way = in_header && self.provider.secret.is_some() && offers("client_secret_post") == Some(true);
        match self.redeem_with(code, browser, in_header).await {
            Err(OidcError::Client(_)) if has_other_way => self.redeem_with(code, browser, false).await,
            answer => answer,
        }
    }

    async fn redeem_with(&self, code: &str, browser: &Browser, in_header: bool) -> Result<Tokens, OidcError> {
        let mut url = secure(&self.configuration.token_endpoint)?;
        let mut request = self.http.post(url.clone()).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = |pairs: &[(&str, &str)]| {
            url.query_pairs_mut().clear().extend_pairs(pairs);
            url.query().unwrap_or_default().to_owned()
        };
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &browser.redirect_uri),
            ("code_verifier", &browser.verifier),
        ];
        let id = self.provider.client_id.as_str();
        match self.provider.secret.as_deref() {
            // RFC 6749, 2.3.1: both are encoded as in a form first.
            Some(secret) if in_header => {
                let [id, secret] = [id, secret].map(|text| form(&[("", text)]).split_off(1));
                request = request.basic_auth(id, Some(secret));
            }
            secret => fields.extend([("client_id", id)].into_iter().chain(secret.map(|text| ("client_secret", text)))),
        }
        let reply = send(request.body(form(&fields))).await?;
        let answer: Claims = serde_json::from_slice(&reply.body).unwrap_or_default();
        let text = |name: &str| answer.get(name).and_then(Value::as_str);
        match text("error").filter(|_| reply.status.is_client_error()) {
            Some(error @ ("invalid_client" | "unauthorized_client")) => {
                Err(OidcError::Client(reason(error, text("error_description"))))
            }
            error if reply.status == StatusCode::UNAUTHORIZED => {
                Err(OidcError::Client(reason(error.unwrap_or("unauthorized"), text("error_description"))))
            }
            Some(error) => Err(OidcError::Refused(reason(error, text("error_description")))),
            None => reply.json("no ID token"),
        }
    }
}

/// The provider's own words for an error.
pub(crate) fn reason(error: &str, description: Option<&str>) -> String {
    let text = description.map_or_else(|| error.to_owned(), |description| format!("{description} ({error})"));
    text.chars().filter(|character| !character.is_control()).take(300).collect()
}

/// The address, if the provider says that it is not verified. Some send that as a text, and some never send it.
fn unverified_address(claims: &Claims) -> Option<String> {
    let verified = claims.get("email_verified")?;
    let address = claims.get("email")?.as_str()?;
    (*verified == false || *verified == "false").then(|| address.trim().to_owned())
}

/// A claim by its name, or by a path with dots.
fn claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        claim(claims.get(first)?.as_object()?, rest)
    })
}

/// Secrets are sent to these addresses, and browsers open them.
fn secure(text: &str) -> Result<Url, OidcError> {
    let is_local = |url: &Url| matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" || url.scheme() == "http" && is_local(url));
    url.ok_or_else(|| OidcError::Insecure(cut(text)))
}

async fn client(ca: Option<String>) -> Result<Client, String> {
    // This reads the host's trust store.
    let tls = tokio::task::spawn_blocking(move || trusting(ca.as_deref().map(str::as_bytes))).await;
    let builder = Client::builder()
        .tls_backend_preconfigured(tls.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?)
        .user_agent(concat!("waifud/", env!("CARGO_PKG_VERSION")))
        // A redirect could send the secret to another host.
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(WITHIN);
    builder.build().map_err(|error| error.to_string())
}

async fn send(request: RequestBuilder) -> Result<Reply, OidcError> {
    let without_query = |url: &Url| url.as_str().split('?').next().unwrap_or_default().to_owned();
    let failed = |error: reqwest::Error| {
        let url = error.url().map(without_query).unwrap_or_default();
        let first: &dyn std::error::Error = &error;
        let cause = std::iter::successors(Some(first), |error| error.source()).last().unwrap_or(first).to_string();
        match cause.strip_prefix("invalid peer certificate: ") {
            _ if error.is_timeout() => OidcError::Down { url, why: format!("no answer in {} s", WITHIN.as_secs()) },
            Some("UnknownIssuer") => OidcError::Certificate { url, why: "it is signed by an unknown CA".to_owned() },
            Some(why) => OidcError::Certificate { url, why: why.to_owned() },
            None => OidcError::Down { url, why: cause },
        }
    };
    let mut response = request.header(header::ACCEPT, "application/json").send().await.map_err(failed)?;
    let url = without_query(response.url());
    let mut reply = Reply { url, status: response.status(), headers: response.headers().clone(), body: Vec::new() };
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        reply.body.extend(chunk);
        if reply.body.len() > ANSWER_MAX {
            return Err(reply.unexpected("more than 1 MiB"));
        }
    }
    Ok(reply)
}

impl Reply {
    fn unexpected(&self, what: &str) -> OidcError {
        OidcError::Answer { url: self.url.clone(), what: what.to_owned() }
    }

    fn json<T: DeserializeOwned>(&self, otherwise: &str) -> Result<T, OidcError> {
        let location = self.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        match (self.status, location) {
            (StatusCode::OK, _) => serde_json::from_slice(&self.body).map_err(|_| self.unexpected(otherwise)),
            // A proxy in front of the provider answers so.
            (status, _) if status.is_server_error() => {
                Err(OidcError::Down { url: self.url.clone(), why: status.to_string() })
            }
            (_, Some(location)) => Err(self.unexpected(&format!("a redirect to {}", cut(location)))),
            (status, None) => Err(self.unexpected(&status.to_string())),
        }
    }
}
