//! Tokens for joining the cluster and for using its API. Only derived keys and hashes are stored, never a secret.

use crate::{digest::Blake3, ids::TokenId, limits::TokenLimits, scope::Scope, sso::Person, time::Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Lets machines join. Any node can redeem it, even if the node that issued it is gone.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub id: TokenId,
    /// Derived from the secret with BLAKE3. The joining machine proves that it knows the secret by an HMAC with this
    /// key.
    #[serde(with = "crate::bytes")]
    pub key: [u8; 32],
    /// When it expires, in log time.
    pub expires_at: Timestamp,
    /// How many more nodes can join with it.
    pub uses_left: u32,
    /// When it was created, in log time.
    pub created_at: Timestamp,
}

impl fmt::Debug for JoinToken {
    /// Leaves out the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("id", &self.id)
            .field("expires_at", &self.expires_at)
            .field("uses_left", &self.uses_left)
            .finish_non_exhaustive()
    }
}

/// Lets a client use the API over HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    pub id: TokenId,
    pub description: String,
    /// BLAKE3 of the secret, which has 256 random bits and so needs no slow hash.
    pub hash: Blake3,
    pub role: Role,
    /// When it expires, in log time; none means never.
    pub expires_at: Option<Timestamp>,
    /// When it was created, in log time.
    pub created_at: Timestamp,
    /// The VMs that it is limited to. An admin token always includes all VMs.
    #[serde(default, skip_serializing_if = "Scope::is_whole")]
    pub scope: Scope,
    /// What its holder may use. Every new token with a scope has limits. Those that waifud 0.1 created have
    /// none: they allow every bridge that nodes offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<TokenLimits>,
    /// Set if it comes from a one-time link or from single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Session>,
    /// Who signed in, or created it. Apply fills this in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<Person>,
    /// The token that created it, then those behind that one which still existed. Apply fills this in. Since feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub creators: Vec<TokenId>,
}

impl ApiToken {
    /// True if it is a one-time link that has not been used. Its secret then only opens the session.
    pub fn is_link(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.link_until.is_some())
    }

    /// Whether it can no longer be used at this time.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        let link_until = self.session.as_ref().and_then(|session| session.link_until);
        self.expires_at.into_iter().chain(link_until).any(|end| end <= now)
    }

    /// The person whose session it is, unless they signed in with a token.
    pub fn signed_in(&self) -> Option<&Person> {
        self.person.as_ref().filter(|person| person.follows_rule)
    }

    /// The tokens that its record names as its source, the nearest first.
    pub fn lineage(&self) -> impl Iterator<Item = TokenId> {
        self.ancestors().iter().rev().chain(&self.creators).copied()
    }

    /// The tokens that it descends from, the first one first.
    pub fn ancestors(&self) -> &[TokenId] {
        self.session.as_ref().map_or(&[], |session| &session.ancestors)
    }
}

/// What the token of a browser has beyond other tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The token that created its link, after the ancestors of that one. It is revoked with each of them.
    pub ancestors: Vec<TokenId>,
    /// Until when its link can be used; none after it was used.
    pub link_until: Option<Timestamp>,
}

/// The commands for sessions. Any person may issue them, because they give no more rights than the actor has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCommand {
    /// Creates a one-time link with the actor's rights, and deletes the sessions that have expired.
    CreateLink {
        id: TokenId,
        hash: Blake3,
        link_until: Timestamp,
        /// When the session ends, unless the actor's token expires earlier.
        expires_at: Timestamp,
    },
    /// Uses the link that is the actor, and gives its token a new secret with this hash.
    Open(Blake3),
    /// Revokes the session that is the actor.
    Close,
}

/// An actor's role. Ordered: what needs a role is refused to all before it. Only a viewer does not [include](Role::includes) all
/// of those.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Can see, start and stop VMs and use their consoles, but read nothing else. Since feature level 5.
    User,
    Viewer,
    /// Can read, and change VMs and templates.
    Operator,
    /// Can do everything, including nodes and tokens.
    Admin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::User, Self::Viewer, Self::Operator, Self::Admin];

    /// Whether it allows all that the other one does.
    pub fn includes(self, other: Self) -> bool {
        self >= other && (self, other) != (Self::Viewer, Self::User)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::User => "user",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}
