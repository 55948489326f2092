//! The text form of a join token, which a user copies from a member to a new machine.
//!
//! It is `waifu1`, followed by the base64url of: cluster id, CA pin, token id, secret, addresses, checksum. Anyone
//! who has it can join, so it is never logged. The cluster stores only [`waifud_model::token::JoinToken`], with the
//! derived key.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use std::{fmt, net::SocketAddr, str::FromStr};
use waifud_model::{
    digest::Sha256,
    ids::{ClusterId, TokenId},
};

/// The prefix of tokens of this version. It shows users what the token is for.
const PREFIX: &str = "waifu1";
/// The prefix of tokens of all versions.
const FAMILY: &str = "waifu";
/// Length of the BLAKE3 checksum. One in four billion mistyped tokens passes it and is then refused because of its
/// secret.
const CHECKSUM_LEN: usize = 4;
/// Length of the secret: 128 bits, which can only be guessed online.
pub const SECRET_LEN: usize = 16;
/// Most addresses in one token: enough to find a running member, but still short enough to copy.
pub const ADDRESSES_MAX: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("this is not a join token; one begins with {PREFIX:?} and is made by `waifuctl cluster token create`")]
    NotAToken,
    #[error("this join token was made by another version of waifud; install the cluster's version here")]
    OtherVersion,
    #[error("this join token is incomplete or mistyped; copy the whole of it again")]
    Mistyped,
    #[error("a join token holds 1 to {ADDRESSES_MAX} addresses, not {0}")]
    Addresses(usize),
}

#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken(Content);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    cluster: ClusterId,
    ca_pin: Sha256,
    id: TokenId,
    secret: [u8; SECRET_LEN],
    addresses: Vec<SocketAddr>,
}

impl fmt::Debug for JoinToken {
    /// Leaves out the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("cluster", &self.0.cluster)
            .field("id", &self.0.id)
            .field("addresses", &self.0.addresses)
            .finish_non_exhaustive()
    }
}

impl JoinToken {
    /// Creates a token. `secret` must be fresh randomness. A token has one to [`ADDRESSES_MAX`] addresses.
    pub fn new(
        cluster: ClusterId,
        ca_pin: Sha256,
        id: TokenId,
        secret: [u8; SECRET_LEN],
        addresses: Vec<SocketAddr>,
    ) -> Result<Self, TokenError> {
        let content = Content { cluster, ca_pin, id, secret, addresses };
        content.check().map(Self)
    }

    /// The text form. It contains the secret: show it only once, and never log it.
    pub fn to_text(&self) -> String {
        // Serializing plain values into memory does not fail. An empty token would be refused as mistyped.
        let mut bytes = postcard::to_vec(&self.0).unwrap_or_default();
        bytes.extend_from_slice(&checksum(&bytes));
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }

    /// SHA-256 of the cluster's CA certificate.
    pub fn ca_pin(&self) -> Sha256 {
        self.0.ca_pin
    }

    pub fn id(&self) -> TokenId {
        self.0.id
    }

    /// The members' addresses when the token was created.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.0.addresses
    }

    /// The key that the cluster stores instead of the secret.
    pub fn key(&self) -> [u8; 32] {
        token_key(&self.0.secret)
    }
}

/// The key that is stored for a token with this secret.
pub fn token_key(secret: &[u8; SECRET_LEN]) -> [u8; 32] {
    blake3::derive_key("waifud 2026 join token v1", secret)
}

impl Content {
    fn check(self) -> Result<Self, TokenError> {
        match self.addresses.len() {
            1..=ADDRESSES_MAX => Ok(self),
            count => Err(TokenError::Addresses(count)),
        }
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    /// Parses a token. White space is ignored everywhere, because terminals and mail programs break long lines.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text: String = text.split_whitespace().collect();
        let Some(body) = text.strip_prefix(PREFIX) else {
            let version = text.strip_prefix(FAMILY).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
            return Err(if version { TokenError::OtherVersion } else { TokenError::NotAToken });
        };
        let bytes = URL_SAFE_NO_PAD.decode(body).map_err(|_| TokenError::Mistyped)?;
        let (content, sum) =
            bytes.len().checked_sub(CHECKSUM_LEN).map(|at| bytes.split_at(at)).ok_or(TokenError::Mistyped)?;
        if sum != checksum(content) {
            return Err(TokenError::Mistyped);
        }
        let (content, rest) = postcard::take_from_bytes::<Content>(content).map_err(|_| TokenError::Mistyped)?;
        if rest.is_empty() { content.check().map(Self) } else { Err(TokenError::Mistyped) }
    }
}

fn checksum(content: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut sum = [0; CHECKSUM_LEN];
    sum.copy_from_slice(&blake3::hash(content).as_bytes()[..CHECKSUM_LEN]);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn token(addresses: usize) -> Result<JoinToken, TokenError> {
        let addresses = (0..addresses).map(|n| ([10, 0, 0, n as u8], 7400).into()).collect();
        let id = TokenId::from_random(9);
        JoinToken::new(ClusterId::from_random([1; 16]), Sha256([2; 32]), id, [3; SECRET_LEN], addresses)
    }

    #[test]
    fn token_with_line_breaks_can_be_parsed() {
        let token = token(ADDRESSES_MAX).unwrap();
        let text = token.to_text();
        assert!(text.starts_with("waifu1") && text.len() < 200, "{text}");
        assert_eq!(text.parse(), Ok(token.clone()));
        let (head, tail) = text.split_at(70);
        assert_eq!(format!("  {head}\r\n  {tail}\n").parse(), Ok(token));
    }

    #[test]
    fn token_errors_are_specific() {
        let text = token(1).unwrap().to_text();
        assert_eq!("hunter2".parse::<JoinToken>(), Err(TokenError::NotAToken));
        assert_eq!("".parse::<JoinToken>(), Err(TokenError::NotAToken));
        assert_eq!(text.replacen("waifu1", "waifu2", 1).parse::<JoinToken>(), Err(TokenError::OtherVersion));
        assert_eq!(text[..text.len() - 1].parse::<JoinToken>(), Err(TokenError::Mistyped));
        assert_eq!(PREFIX.parse::<JoinToken>(), Err(TokenError::Mistyped));
        assert_eq!(token(0), Err(TokenError::Addresses(0)));
        assert_eq!(token(6), Err(TokenError::Addresses(6)));
    }

    #[test]
    fn token_secret_is_not_in_debug_output() {
        let token = token(1).unwrap();
        assert!(!format!("{token:?}").contains('3'), "{token:?}");
        assert_eq!(token.key(), token_key(&[3; SECRET_LEN]));
        assert_ne!(token.key()[..SECRET_LEN], [3; SECRET_LEN]);
    }

    proptest! {
        #[test]
        fn one_changed_character_is_detected(at in 6usize..150, to in proptest::char::range('A', 'Z')) {
            let text = token(5).unwrap().to_text();
            let at = at.min(text.len() - 2);
            let mut changed: Vec<char> = text.chars().collect();
            prop_assume!(changed[at] != to);
            changed[at] = to;
            prop_assert_eq!(changed.into_iter().collect::<String>().parse::<JoinToken>(), Err(TokenError::Mistyped));
        }

        #[test]
        fn parsing_never_panics(text in "\\PC*") {
            let _ = text.parse::<JoinToken>();
            let _ = format!("waifu1{text}").parse::<JoinToken>();
        }
    }
}
