//! Single sign-on: its settings, the steps of a browser's sign-in, and the codes by which `waifuctl` logs in.

use crate::{
    time::Time,
    token::{ApiToken, ApiTokenCreate},
};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::{IntoParams, ToSchema};

/// The settings of single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sso {
    /// The OpenID Connect provider. Absent if single sign-on is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<SsoProvider>,
    /// The redirect URIs that the client must have at the provider.
    pub redirect_uris: Vec<String>,
    /// The rules, in order. A person gets the rights of the first one whose group they are in.
    pub rules: Vec<SsoRule>,
}

/// An OpenID Connect provider, without the client's secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoProvider {
    /// Its issuer URL.
    pub issuer: String,
    /// The id of the cluster's client there.
    pub client_id: String,
    /// Whether that client has a secret.
    pub has_secret: bool,
    /// Whether nodes trust a CA of its own for the provider.
    pub has_ca: bool,
    /// The addresses of the panel at which people sign in. If empty, those of the nodes and the floating address.
    pub urls: Vec<String>,
    /// The scopes that nodes ask for. If empty, those of `profile`, `email` and `groups` that the provider offers.
    pub scopes: Vec<String>,
    /// The claim that has the groups.
    pub groups_claim: String,
    /// How long a session lasts.
    pub session_seconds: u32,
}

/// Changes of the provider. What is absent stays as it is; the first time, `issuer` and `client_id` are needed.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SsoUpdate {
    /// The issuer URL, exactly as the provider writes it. Another one ends all sessions of people, and one on another host
    /// also removes the secret and the CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The id of the cluster's client at the provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The secret of that client; empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The certificates in PEM to trust for the provider; empty for those of the hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The addresses of the panel, such as `https://vms.example.org:7443`; empty for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub urls: Option<Vec<String>>,
    /// The scopes to ask for beside `openid`; empty for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<String>>,
    /// The claim that has the groups, `groups` at first. Dots lead into objects, as in `realm_access.roles`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// How long new sessions last: 60 to 2592000, and 43200 at first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_seconds: Option<u32>,
}

/// The rights of the people in one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoRule {
    /// Its place among the rules, from 1.
    pub position: u32,
    /// The group, exactly as the provider writes it.
    pub group: String,
    /// The role, scope and limits, as those of a token.
    pub rights: ApiTokenCreate,
    /// How many sessions have their rights from it.
    pub sessions: u32,
}

/// A new rule, or the one that replaces a group's rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoMap {
    /// The group, exactly as the provider writes it.
    pub group: String,
    /// Its place among the rules, from 1. Without this, it keeps its place or becomes the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u32>,
    /// The role, scope and limits, as those of a token; without `description` and `valid_seconds`.
    pub rights: ApiTokenCreate,
}

/// The query of `DELETE /cluster/sso/rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SsoUnmapQuery {
    /// The group of the rule.
    pub group: String,
    /// Only say what would happen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The result of a change of single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SsoChanged {
    /// The settings after it.
    pub sso: Sso,
    /// How many sessions it has ended, or given other rights.
    pub sessions: u32,
    /// The tokens that people have created with the rights that it takes, and that stay valid. Empty from feature level 5.
    pub tokens: Vec<ApiToken>,
    /// Those that it revokes, from feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<ApiToken>,
    /// The join tokens that it revokes for the same reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_join_tokens: Vec<crate::token::JoinToken>,
    /// What the test of the provider has found that may prevent sign-ins.
    pub warnings: Vec<String>,
}

/// The ways to sign in, beside a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInWays {
    /// The host of the provider. Absent if single sign-on is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
}

/// A sign-in that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignInBegun {
    /// The provider's page that the browser must open. The browser comes back to `/sign-in`.
    pub url: String,
}

/// What the provider has sent the browser back with.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInReturn {
    /// The query of that address, without its `?`.
    pub query: String,
}

/// A program's request for a code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// What is asking, in at most 100 characters.
    pub client: String,
}

/// A code that a person can approve in the panel. Only the node that has answered knows it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginCode {
    /// The code to show to the person.
    pub code: String,
    /// The page on which the person approves it.
    pub url: String,
    /// The secret with which the program asks for its token.
    pub secret: String,
    /// Until when it can be approved.
    pub expires_at: Time,
}

/// A program's question whether its code was approved.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginPoll {
    /// The code.
    pub code: String,
    /// Its secret.
    pub secret: String,
}

/// The answer to that question.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginOutcome {
    /// The program's token. Absent while the code waits; it is not shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// What waits for approval under a code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WaitingLogin {
    /// The code.
    pub code: String,
    /// What the program says that it is. Nothing proves this.
    pub client: String,
    /// The address from which it has asked. Absent for a node's local socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// When it has asked.
    pub asked_at: Time,
}

macro_rules! debug_without_secrets {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}

debug_without_secrets!(SsoUpdate, SignInReturn, LoginCode, LoginPoll, LoginOutcome);
