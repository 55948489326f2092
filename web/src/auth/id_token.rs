//! Checks an ID token: its signature (RFC 7515), and that it is for this sign-in (OpenID Connect Core, 3.1.3.7). Pure.
//!
//! Only algorithms with a public key are accepted. `jsonwebtoken` verifies the signature, and that the key is of the
//! algorithm's kind. Its `decode` and `JwkSet` are not used: they refuse padded base64 and the algorithm name `Ed25519`
//! (RFC 9864), and `decode` reads the system's clock.

use crate::problem::cut;
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use std::time::Duration;
use waifud_model::time::Timestamp;

/// How far the clocks of a node and the provider may differ.
pub(super) const LEEWAY: Duration = Duration::from_mins(2);

pub(crate) type Claims = Map<String, Value>;

fn algorithm(name: &str) -> Option<Algorithm> {
    match name {
        "RS256" | "RS384" | "RS512" | "PS256" | "ES256" | "ES384" | "EdDSA" => name.parse().ok(),
        "Ed25519" => Some(Algorithm::EdDSA),
        _ => None,
    }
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
        self.for_signatures().any(|key| key.usable().is_some())
    }
}

impl Key {
    fn usable(&self) -> Option<DecodingKey> {
        let [x, y] = [&self.x, &self.y].map(|part| part.trim_end_matches('='));
        match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => {
                // Some providers put a zero in front, as in a signed number.
                let n: Vec<u8> = decoded(&self.n)?.into_iter().skip_while(|byte| *byte == 0).collect();
                let e = decoded(&self.e)?;
                // RFC 7518 demands 2048 bits; the library accepts 1024.
                (n.len() * 8 >= 2048).then(|| DecodingKey::from_rsa_raw_components(&n, &e))
            }
            ("EC", "P-256" | "P-384") => DecodingKey::from_ec_components(x, y).ok(),
            // The library panics on a shorter key.
            (_, "Ed25519") if decoded(x)?.len() == 32 => DecodingKey::from_ed_components(x).ok(),
            _ => None,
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
    let algorithm = algorithm(&alg).ok_or_else(|| Refusal::Algorithm(cut(&alg)))?;
    let message = format!("{header}.{payload}");
    let signature = signature.trim_end_matches('=');
    let mut fitting = keys
        .for_signatures()
        .filter(|key| (kid.is_none() || key.kid == kid) && key.alg.as_ref().is_none_or(|own| *own == alg))
        .filter_map(Key::usable);
    if fitting.any(|key| crypto::verify(signature, message.as_bytes(), &key, algorithm).unwrap_or(false)) {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The tokens were signed with Python's `cryptography`. The key set also has keys of unknown kinds and broken ones.
    #[test]
    fn only_accepted_algorithms_and_keys_verify() {
        #[derive(Deserialize)]
        struct Samples {
            accepted: Map<String, Value>,
            refused: Map<String, Value>,
        }
        let file = include_str!("id_token/samples.json");
        let keys: Keys = serde_json::from_str(file).unwrap();
        let samples: Samples = serde_json::from_str(file).unwrap();
        for (case, token) in samples.accepted {
            assert_eq!(signed(token.as_str().unwrap(), &keys).err(), None, "{case}");
        }
        for (case, token) in samples.refused {
            assert_eq!(signed(token.as_str().unwrap(), &keys), Err(Refusal::Signature), "{case}");
        }
    }
}
