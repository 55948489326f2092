//! Single sign-on: the OpenID Connect provider, and the rules that give its groups rights.
//!
//! A node checks a sign-in with the provider, and proposes only who the person is. The rights come from the rules in the state.

use crate::{digest::Blake3, ids::TokenId, limits::TokenLimits, scope::Scope, token::Role};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sso {
    pub provider: Option<Provider>,
    /// The first one that matches counts.
    pub rules: Vec<GroupRule>,
}

impl Sso {
    pub fn rule_for(&self, groups: &[String]) -> Option<&GroupRule> {
        self.rules.iter().find(|rule| groups.contains(&rule.group))
    }

    /// The rule by which a person has signed in, unless it was deleted.
    pub fn rule_of(&self, person: &Person) -> Option<&GroupRule> {
        self.rule_for(std::slice::from_ref(&person.group))
    }

    /// Whether the change to `after` takes from a person the right by which they have created tokens. Only admins have it.
    ///
    /// Another issuer takes it from everyone. So all subjects in the state are those of one issuer, and identify a person.
    pub fn takes_tokens_of(&self, after: &Self, person: &Person) -> bool {
        let loses_issuer = self.issuer().is_some() && self.issuer() != after.issuer();
        let (old, new) = (self.rule_of(person), after.rule_of(person));
        loses_issuer || old.is_some() && old != new && new.is_none_or(|rule| rule.role < Role::Admin)
    }

    pub fn issuer(&self) -> Option<&str> {
        self.provider.as_ref().map(|provider| provider.issuer.as_str())
    }

    pub fn place_of(&self, group: &str) -> Option<usize> {
        self.rules.iter().position(|rule| rule.group == group)
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    pub issuer: String,
    pub client_id: String,
    /// None for a public client.
    pub secret: Option<String>,
    /// The certificates in PEM that nodes trust for the provider, instead of the host's.
    pub ca: Option<String>,
    /// The origins to which the provider sends browsers back. If empty, those of the nodes and the floating address.
    pub urls: Vec<String>,
    /// If empty, the usual ones that the provider offers.
    pub scopes: Vec<String>,
    pub groups_claim: String,
    pub session_seconds: u32,
}

impl fmt::Debug for Provider {
    /// Leaves out the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

/// The rights of a group's members, as those of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRule {
    pub group: String,
    pub role: Role,
    pub scope: Scope,
    pub limits: Option<TokenLimits>,
}

/// The person behind a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub name: String,
    /// The provider's id of the person. Unlike the name, it never changes.
    pub subject: String,
    /// The group of the rule by which the person signed in.
    pub group: String,
    /// True for a session, which changes and ends with that rule. False for a token that the person has created.
    pub follows_rule: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SsoCommand {
    /// Another issuer, or none, ends the sessions of all people, and since feature level 5 their tokens. The rules stay.
    SetProvider(Option<Box<Provider>>),
    /// Adds the rule for a group or replaces it, also for its sessions.
    Map {
        rule: Box<GroupRule>,
        /// Its place, from 1. Without one, it keeps its place or becomes the last.
        position: Option<u32>,
    },
    /// Deletes the rule for a group, and ends its sessions, and since feature level 5 the tokens of its people.
    Unmap(String),
    SignIn(Box<SignIn>),
}

/// A node has checked who a person is, and asks for a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIn {
    pub id: TokenId,
    pub hash: Blake3,
    /// The provider that was asked.
    pub issuer: String,
    pub subject: String,
    pub name: String,
    /// The person's groups that have a rule.
    pub groups: Vec<String>,
}
