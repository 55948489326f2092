//! Checks an ID token: its signature (RFC 7515), and that it is for this sign-in (OpenID Connect Core, 3.1.3.7). Pure.
//!
//! Only algorithms with a public key are accepted, and the key must be of the algorithm's kind.

use crate::problem::cut;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::signature::{
    self as ring_sig, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::time::Duration;
use waifud_model::time::Timestamp;

/// How far the clocks of a node and the provider may differ.
pub(super) const LEEWAY: Duration = Duration::from_mins(2);

pub(crate) type Claims = Map<String, Value>;

enum Scheme {
    Rsa(&'static RsaParameters),
    /// With the name of its curve.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

fn scheme(algorithm: &str) -> Option<Scheme> {
    Some(match algorithm {
        "RS256" => Scheme::Rsa(&ring_sig::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Scheme::Rsa(&ring_sig::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Scheme::Rsa(&ring_sig::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Scheme::Rsa(&ring_sig::RSA_PSS_2048_8192_SHA256),
        "ES256" => Scheme::Curve("P-256", &ring_sig::ECDSA_P256_SHA256_FIXED),
        "ES384" => Scheme::Curve("P-384", &ring_sig::ECDSA_P384_SHA384_FIXED),
        "EdDSA" | "Ed25519" => Scheme::Curve("Ed25519", &ring_sig::ED25519),
        _ => return None,
    })
}

/// The public keys of a provider (RFC 7517).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Keys {
    keys: Vec<Key>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Keys {
    fn for_signatures(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(|key| key.purpose.as_ref().is_none_or(|purpose| purpose == "sig"))
    }

    pub(super) fn has_usable(&self) -> bool {
        self.for_signatures().any(|key| key.kty == "RSA" || ["P-256", "P-384", "Ed25519"].contains(&key.crv.as_str()))
    }
}

impl Key {
    fn verifies(&self, scheme: &Scheme, message: &[u8], signature: &[u8]) -> bool {
        let [n, e, x, y] = [&self.n, &self.e, &self.x, &self.y].map(|part| decoded(part).unwrap_or_default());
        match *scheme {
            Scheme::Rsa(parameters) if self.kty == "RSA" => {
                // Some providers put a zero in front, as in a signed number.
                let n = n.strip_prefix(&[0]).unwrap_or(&n);
                RsaPublicKeyComponents { n, e: &e }.verify(parameters, message, signature).is_ok()
            }
            Scheme::Curve(curve, algorithm) if self.crv == curve => {
                let point = if self.kty == "EC" { [vec![4], x, y].concat() } else { x };
                UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

#[derive(Debug)]
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
    pub(super) now: Timestamp,
}

/// Why an ID token is refused. Each text continues "the provider's ID token".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("could not be parsed")]
    Malformed,
    #[error("is encrypted")]
    Encrypted,
    #[error("is not signed")]
    Unsigned,
    #[error("is signed with the algorithm {0}, which waifud does not accept")]
    Algorithm(String),
    #[error("is not signed by any key that the provider publishes")]
    Signature,
    #[error("names another issuer, {0}")]
    Issuer(String),
    #[error("is for another audience, {0}")]
    Audience(String),
    #[error("belongs to another sign-in: its nonce differs")]
    Nonce,
    #[error("expired {0} seconds ago by this node's clock")]
    Expired(u64),
    #[error("is valid only in {0} seconds by this node's clock")]
    Early(u64),
}

impl Refusal {
    pub(super) const fn remedy(&self) -> &'static str {
        match self {
            Self::Encrypted => "at the provider, turn off the encryption of ID tokens for this client",
            Self::Unsigned | Self::Algorithm(_) => "at the provider, give the client a signing key for RS256 or ES256",
            Self::Expired(_) | Self::Early(_) => "correct the clock of the provider or of the node: timedatectl",
            Self::Malformed | Self::Signature | Self::Issuer(_) | Self::Audience(_) | Self::Nonce => {
                "sign in again; if that fails too, compare waifuctl cluster sso show with the client at the provider"
            }
        }
    }
}

/// Returns the claims of a valid token. They have a subject.
pub(super) fn verify(token: &str, keys: &Keys, expected: &Expected<'_>) -> Result<Claims, Refusal> {
    let claims = signed(token, keys)?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    if text("iss") != Some(expected.issuer) {
        return Err(Refusal::Issuer(cut(text("iss").unwrap_or("none"))));
    }
    let audiences = texts(claims.get("aud"));
    // Zitadel adds its project as an audience. The authorized party then says for whom the token was made.
    let party = text("azp").or(if let [only] = audiences.as_slice() { Some(only) } else { None });
    if party != Some(expected.client_id) || !audiences.iter().any(|audience| audience == expected.client_id) {
        let named = party.filter(|party| *party != expected.client_id).map_or(audiences.join(", "), str::to_owned);
        return Err(Refusal::Audience(cut(&named)));
    }
    if text("nonce") != Some(expected.nonce) {
        return Err(Refusal::Nonce);
    }
    let time = |name: &str| {
        let seconds = claims.get(name).map(|value| Duration::try_from_secs_f64(value.as_f64()?).ok());
        seconds.map(|seconds| seconds.ok_or(Refusal::Malformed)).transpose()
    };
    let now = Duration::from_millis(expected.now.0);
    let late = now.saturating_sub(time("exp")?.ok_or(Refusal::Malformed)?);
    let early = time("iat")?.max(time("nbf")?).ok_or(Refusal::Malformed)?.saturating_sub(now);
    match text("sub") {
        None | Some("") => Err(Refusal::Malformed),
        _ if late > LEEWAY => Err(Refusal::Expired(late.as_secs())),
        _ if early > LEEWAY => Err(Refusal::Early(early.as_secs())),
        _ => Ok(claims),
    }
}

/// The claims of a JWT that the provider has signed.
pub(super) fn signed(token: &str, keys: &Keys) -> Result<Claims, Refusal> {
    #[derive(Deserialize)]
    struct Header {
        alg: String,
        kid: Option<String>,
        /// Extensions that a reader must understand.
        crit: Option<Value>,
    }
    let (header, payload, signature) = match token.split('.').collect::<Vec<_>>()[..] {
        [header, payload, signature] => (header, payload, signature),
        [_, _, _, _, _] => return Err(Refusal::Encrypted),
        _ => return Err(Refusal::Malformed),
    };
    let Header { alg, kid, crit: None } = parsed(header)? else { return Err(Refusal::Malformed) };
    if alg.eq_ignore_ascii_case("none") || signature.is_empty() {
        return Err(Refusal::Unsigned);
    }
    let scheme = scheme(&alg).ok_or_else(|| Refusal::Algorithm(cut(&alg)))?;
    let message = format!("{header}.{payload}");
    let signature = decoded(signature).ok_or(Refusal::Malformed)?;
    let mut fitting = keys
        .for_signatures()
        .filter(|key| (kid.is_none() || key.kid == kid) && key.alg.as_ref().is_none_or(|own| *own == alg));
    if fitting.any(|key| key.verifies(&scheme, message.as_bytes(), &signature)) {
        parsed(payload)
    } else {
        Err(Refusal::Signature)
    }
}

/// The texts in a claim: one, a list, or the keys of an object.
pub(super) fn texts(claim: Option<&Value>) -> Vec<String> {
    match claim {
        Some(Value::String(one)) => vec![one.clone()],
        Some(Value::Array(list)) => {
            // Some providers send the ids of groups as numbers.
            let text = |item: &Value| item.as_str().map(str::to_owned).or(item.as_number().map(ToString::to_string));
            list.iter().filter_map(text).collect()
        }
        Some(Value::Object(object)) => object.keys().cloned().collect(),
        _ => Vec::new(),
    }
}

fn decoded(part: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok()
}

fn parsed<T: DeserializeOwned>(part: &str) -> Result<T, Refusal> {
    decoded(part).and_then(|json| serde_json::from_slice(&json).ok()).ok_or(Refusal::Malformed)
}
