//! The authenticated caller of a request. The listener adds a [`Caller`] (from socket credentials, a bearer token, or
//! a peer's stream).
//!
//! Nothing here may read identity headers: only the listener knows whether a stream may set them.

use std::{collections::BTreeMap, fmt, str::FromStr};
use waifud_control::propose::Author;
use waifud_model::{
    command::{Actor, RequestKey},
    ids::NodeId,
    scope::Scope,
    token::{ApiToken, Role},
};

/// The identity and permissions of the sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The identity, which is logged with every change.
    pub actor: Actor,
    /// The role. The state machine checks it again.
    pub role: Role,
    /// The VMs that are visible to the caller. The state machine checks this again.
    pub scope: Scope,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a caller")]
pub struct CallerError(String);

impl Caller {
    /// For work that a node begins by itself.
    pub(crate) fn of_node(node: NodeId) -> Self {
        Self { actor: Actor::Node(node), role: Role::Operator, scope: Scope::default() }
    }

    pub(crate) fn author(&self, key: RequestKey) -> Author {
        Author { actor: self.actor.clone(), scope: self.scope.clone(), key }
    }

    /// The header that carries the caller between nodes, on streams that are authenticated as a member's. All other
    /// listeners must remove it.
    pub const HEADER: &'static str = "waifu-caller";
}

impl From<ApiToken> for Caller {
    fn from(ApiToken { id, role, scope, .. }: ApiToken) -> Self {
        Self { actor: Actor::Token(id), role, scope }
    }
}

impl fmt::Display for Caller {
    /// Hex-encodes the labels, so that the text is always a valid header value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role, self.actor)?;
        for (key, value) in self.scope.labels().iter() {
            write!(f, " {}={}", hex::encode(key), hex::encode(value))?;
        }
        Ok(())
    }
}

/// An invalid label must not be skipped: the scope would become wider.
fn decode_labels<'a>(words: impl Iterator<Item = &'a str>) -> Option<BTreeMap<String, String>> {
    let plain = |text: &str| String::from_utf8(hex::decode(text).ok()?).ok();
    let mut labels = BTreeMap::new();
    for word in words {
        let (key, value) = word.split_once('=')?;
        labels.insert(plain(key)?, plain(value)?);
    }
    Some(labels)
}

impl FromStr for Caller {
    type Err = CallerError;

    fn from_str(text: &str) -> Result<Self, CallerError> {
        let parse = || {
            let mut words = text.split(' ');
            let (role, actor) = (words.next()?, words.next()?);
            let role = Role::ALL.into_iter().find(|r| r.to_string() == role)?;
            let actor = actor.parse().ok()?;
            let labels = decode_labels(words)?;
            Some(Self { actor, role, scope: Scope::new(labels.try_into().ok()?) })
        };
        parse().ok_or_else(|| CallerError(text.chars().take(80).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::{ids::TokenId, labels::Labels};

    #[test]
    fn callers_round_trip_as_text() {
        let node = NodeId::from_random(7);
        for actor in [Actor::Local { node, uid: 1000 }, Actor::Token(TokenId::from_random(9)), Actor::Node(node)] {
            let caller = Caller { actor, role: Role::Operator, scope: Scope::default() };
            assert_eq!(caller.to_string().parse(), Ok(caller));
        }
        let labels: Labels = serde_json::from_str(r#"{"team":"wêb, = \" site","env":""}"#).unwrap();
        let actor = Actor::Token(TokenId::from_random(9));
        let scoped = Caller { actor, role: Role::Viewer, scope: Scope::new(labels) };
        let text = scoped.to_string();
        assert!(text.chars().all(|c| c.is_ascii_graphic() || c == ' '), "{text}");
        assert_eq!(text.parse(), Ok(scoped));
        for bad in ["", "admin", "root uid:0@0000000000000007", "admin uid:x@0000000000000007", "admin token:7"]
            .into_iter()
            .chain([
                "viewer token:0000000000000009 ",
                "viewer token:0000000000000009 74656d",
                "viewer token:0000000000000009 7=61",
                "viewer token:0000000000000009 20=61",
            ])
        {
            assert!(bad.parse::<Caller>().is_err(), "{bad}");
        }
    }
}
