//! Tokens for joining the cluster and for using its API. Only derived keys and hashes are stored, never a secret.

use crate::{digest::Blake3, ids::TokenId, limits::TokenLimits, scope::Scope, time::Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Lets machines join. Any node can redeem it, even if the node that issued it is gone.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// Its public part.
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
    /// Its public part.
    pub id: TokenId,
    /// The description that its creator gave it.
    pub description: String,
    /// BLAKE3 of the secret, which has 256 random bits and so needs no slow hash.
    pub hash: Blake3,
    /// The role that it grants.
    pub role: Role,
    /// When it expires, in log time; none means never.
    pub expires_at: Option<Timestamp>,
    /// When it was created, in log time.
    pub created_at: Timestamp,
    /// The VMs that it is limited to. An admin token always includes all VMs.
    #[serde(default, skip_serializing_if = "Scope::is_whole")]
    pub scope: Scope,
    /// What its holder may use. Since feature level 2, every token with a scope has limits. Tokens from before have
    /// none: they allow every bridge that nodes offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<TokenLimits>,
}

/// An actor's role. Ordered: each role includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Can read.
    Viewer,
    /// Can read, and change VMs and templates.
    Operator,
    /// Can do everything, including nodes and tokens.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}
