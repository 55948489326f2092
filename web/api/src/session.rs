//! Who the caller is, and how a browser signs in.

use crate::{schema, time::Time};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;
use waifud_model::{expiry::Life, firewall::Outside, labels::Labels, token::Role};

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// The name to show for the signed-in user.
    pub name: String,
    /// The id of its token. Absent on a node's local socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub token_id: Option<waifud_model::ids::TokenId>,
    /// The name of the person, if they signed in by single sign-on or created the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// What it may do.
    #[schema(value_type = schema::Role)]
    pub role: Role,
    /// The labels of the VMs that it is limited to; empty for all VMs.
    #[schema(value_type = BTreeMap<String, String>)]
    pub scope: Labels,
    /// Whether it is identified by a cookie, so that it can sign out.
    pub cookie: bool,
    /// Whether signing out revokes its token, as it does after single sign-on or a one-time link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_at_sign_out: bool,
    /// When its token expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The most that its new VMs may reach: `internet` or `none`. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Outside::is_all")]
    #[schema(value_type = String)]
    pub outside: Outside,
    /// Whether those VMs also reach the others of its scope.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reaches_scope: bool,
    /// The longest life of those VMs, such as `2h`. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub max_life: Option<Life>,
    /// Whether it can back up, browse, restore and undelete although it has a scope.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backups: bool,
    /// The targets to which it can then back up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub backup_targets: Vec<waifud_model::name::TargetName>,
}

/// The request of a browser for a cookie.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// An API token, or that of a one-time link.
    pub token: String,
}

impl fmt::Debug for SignIn {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignIn").finish_non_exhaustive()
    }
}

/// A link that signs one browser in, with the rights of its creator.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInLink {
    /// Its secret. It is not shown again, and is no API token.
    pub token: String,
    /// Until when it can be used.
    pub expires_at: Time,
    /// The link for each address in the settings of single sign-on, and then for each node that is alive, the
    /// answering one first. Only one of them can be used.
    pub urls: Vec<String>,
}

impl fmt::Debug for SignInLink {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignInLink").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}
