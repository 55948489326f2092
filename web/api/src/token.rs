//! Join tokens and API tokens. A secret is shown only once, in the answer that creates the token.

use crate::{schema, time::Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;
use waifud_model::{
    expiry::Life, firewall::Outside, forward::Grant, hardware::VlanSet, ids::TokenId, labels::Labels, name::BridgeName,
    name::DeviceName, size::ByteSize, token::Role,
};

/// A join token to create, with which machines can join the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenCreate {
    /// For how many seconds it is valid.
    #[serde(default = "JoinTokenCreate::default_seconds")]
    pub valid_seconds: u64,
    /// How many machines can join with it.
    #[serde(default = "JoinTokenCreate::default_uses")]
    pub uses: u32,
}

impl JoinTokenCreate {
    /// One hour: long enough to walk to the other machine, and short enough that a forgotten token does little harm.
    pub const fn default_seconds() -> u64 {
        3600
    }

    pub const fn default_uses() -> u32 {
        1
    }
}

impl Default for JoinTokenCreate {
    fn default() -> Self {
        Self { valid_seconds: Self::default_seconds(), uses: Self::default_uses() }
    }
}

/// A new join token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenCreated {
    /// The token itself, for `waifud join`. It is not shown again.
    pub token: String,
    /// The stored record, without the secret.
    pub info: JoinToken,
}

impl fmt::Debug for JoinTokenCreated {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinTokenCreated").field("info", &self.info).finish_non_exhaustive()
    }
}

/// The stored record of a join token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinToken {
    /// Its public part.
    #[schema(value_type = String)]
    pub id: TokenId,
    /// How many more machines can join with it.
    pub uses_left: u32,
    /// When it expires.
    pub expires_at: Time,
    /// When it was made.
    pub created_at: Time,
    /// The provider's id of the person behind it. Unlike their name, it never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The token that created it, then all those behind that one. Some may be gone. Only in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub creators: Vec<TokenId>,
}

/// An API token to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiTokenCreate {
    /// Its role, which decides what it allows.
    #[schema(value_type = schema::Role)]
    pub role: Role,
    /// What it is for.
    #[serde(default)]
    pub description: String,
    /// For how many seconds it is valid. Without this it is valid until revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_seconds: Option<u64>,
    /// The scope: the token gives access only to VMs that have all of these labels, and hides all others. Without a
    /// scope it gives access to all VMs. The role admin cannot have a scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub scope: Option<Labels>,
    /// The bridges of hosts to which the token can connect VMs. A token with a scope can use no others; without a scope
    /// it can use all that nodes offer. This and the limits below need a scope.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub bridges: Vec<BridgeName>,
    /// The VLANs that the token can use, by bridge, such as `20+30-39`. `bridges` allows only cards without VLANs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub vlans: BTreeMap<BridgeName, VlanSet>,
    /// The devices that the token can give to VMs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub devices: Vec<DeviceName>,
    /// The ports of the hosts and the floating addresses that the token can forward, such as `8000-8099` or
    /// `192.168.1.50`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub forwards: Vec<Grant>,
    /// The most that the token's new VMs may reach: `all`, `internet` or `none`. From feature level 5, the default for an
    /// operator with a scope and without bridges is the internet and the VMs of the scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String)]
    pub outside: Option<Outside>,
    /// The longest life of those VMs, counted from their creation, such as `2h`. The token then cannot protect a VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub max_life: Option<Life>,
    /// Whether an operator with a scope can back up, browse, restore and undelete its VMs. Needs feature level 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backups: bool,
    /// How many VMs there may be in the scope, whoever created them. The token cannot exceed this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_vms: Option<u64>,
    /// How many CPUs all VMs in the scope may have together, whether they run or not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_cpus: Option<u64>,
    /// How much memory all VMs in the scope may have together, in bytes or as a text like `32G`. The maximum memory of
    /// a VM counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub max_memory: Option<ByteSize>,
    /// How much space all disks of the VMs in the scope may have together, in bytes or as a text like `500G`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub max_disk: Option<ByteSize>,
}

impl ApiTokenCreate {
    /// A token without a scope and limits, which is valid until revoked.
    pub fn new(role: Role) -> Self {
        Self {
            role,
            description: String::new(),
            valid_seconds: None,
            scope: None,
            bridges: Vec::new(),
            vlans: BTreeMap::new(),
            devices: Vec::new(),
            forwards: Vec::new(),
            outside: None,
            max_life: None,
            backups: false,
            max_vms: None,
            max_cpus: None,
            max_memory: None,
            max_disk: None,
        }
    }

    /// Whether its VMs reach only the internet and each other, unless it has `outside`.
    pub fn is_confined_by_default(&self) -> bool {
        self.role == Role::Operator && self.scope.is_some() && self.bridges.is_empty() && self.vlans.is_empty()
    }

    /// Whether that default applies.
    pub fn reaches_scope(&self) -> bool {
        self.outside.is_none() && self.is_confined_by_default()
    }
}

/// A new API token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiTokenCreated {
    /// The token itself, for `Authorization: Bearer`. It is not shown again.
    pub token: String,
    /// The stored record, without the secret.
    pub info: ApiToken,
}

impl fmt::Debug for ApiTokenCreated {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiTokenCreated").field("info", &self.info).finish_non_exhaustive()
    }
}

/// The stored record of an API token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiToken {
    /// Its public part.
    #[schema(value_type = String)]
    pub id: TokenId,
    /// What it is for.
    pub description: String,
    /// The person who signed in by single sign-on, or who created the token in such a session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The provider's id of the person behind it. Unlike their name, it never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The token that created it, then all those behind that one. Some may be gone. Only in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub creators: Vec<TokenId>,
    /// Whether it is the session of a browser or of a login. It ends with the token from which it was opened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub session: bool,
    /// Its role, which decides what it allows.
    #[schema(value_type = schema::Role)]
    pub role: Role,
    /// When it expires. Absent if it is valid until revoked.
    pub expires_at: Option<Time>,
    /// When it was made.
    pub created_at: Time,
    /// The labels that a VM must have to be accessible with the token. Empty for access to all VMs.
    #[serde(default)]
    #[schema(value_type = std::collections::BTreeMap<String, String>)]
    pub scope: Labels,
    /// The bridges of hosts to which it can connect VMs. Absent if it can use all that nodes offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub bridges: Option<Vec<BridgeName>>,
    /// The VLANs that it can use, by bridge, if it has a list of bridges.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub vlans: BTreeMap<BridgeName, VlanSet>,
    /// The devices that it can give to VMs, if it has a list of bridges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub devices: Vec<DeviceName>,
    /// The ports and floating addresses that it can forward, if it has a scope.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub forwards: Vec<Grant>,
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
    /// Whether it can back up, browse, restore and undelete the VMs of its scope.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backups: bool,
    /// How many VMs there may be in its scope. Absent if there is no limit, as in the fields below.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_vms: Option<u64>,
    /// How many CPUs all VMs in its scope may have together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_cpus: Option<u64>,
    /// How much memory all VMs in its scope may have together, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub max_memory: Option<ByteSize>,
    /// How much space all disks of the VMs in its scope may have together, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub max_disk: Option<ByteSize>,
}

impl From<ApiToken> for ApiTokenCreate {
    /// A request for a token with the same rights.
    fn from(token: ApiToken) -> Self {
        let request = Self {
            role: token.role,
            description: token.description,
            valid_seconds: None,
            scope: Some(token.scope).filter(|scope| !scope.is_empty()),
            bridges: token.bridges.unwrap_or_default(),
            vlans: token.vlans,
            devices: token.devices,
            forwards: token.forwards,
            outside: None,
            max_life: token.max_life,
            backups: token.backups,
            max_vms: token.max_vms,
            max_cpus: token.max_cpus,
            max_memory: token.max_memory,
            max_disk: token.max_disk,
        };
        let is_default = token.reaches_scope || (token.outside.is_all() && !request.is_confined_by_default());
        Self { outside: (!is_default).then_some(token.outside), ..request }
    }
}

/// The options in which the `new` rights allow more than the `old` ones.
pub fn widened(old: &ApiTokenCreate, new: &ApiTokenCreate) -> Vec<String> {
    fn is_raised<T: Ord>(old: Option<T>, new: Option<T>) -> bool {
        old.is_some_and(|old| new.is_none_or(|new| new > old))
    }
    fn has_more<T: PartialEq>(old: &[T], new: &[T]) -> bool {
        new.iter().any(|one| !old.contains(one))
    }
    // The default is less strict than `--outside internet`, and stricter than `all`.
    let reach = |rights: &ApiTokenCreate| match rights.reaches_scope() {
        true => (Outside::Internet, false),
        false => (rights.outside.unwrap_or_default(), true),
    };
    let has_more_vlans = new
        .vlans
        .iter()
        .any(|(bridge, vlans)| old.vlans.get(bridge).is_none_or(|allowed| vlans.first_outside(allowed).is_some()));
    // Without a scope, all bridges, devices and ports were allowed.
    let had_scope = old.scope.is_some();
    let options = [
        ("--role", !old.role.includes(new.role)),
        ("--bridge", had_scope && (has_more(&old.bridges, &new.bridges) || has_more_vlans)),
        ("--device", had_scope && has_more(&old.devices, &new.devices)),
        ("--forward", had_scope && has_more(&old.forwards, &new.forwards)),
        ("--backups", had_scope && new.backups && !old.backups),
        ("--outside", new.role > Role::Viewer && reach(new) < reach(old)),
        ("--max-life", is_raised(old.max_life, new.max_life)),
        ("--max-vms", is_raised(old.max_vms, new.max_vms)),
        ("--max-cpus", is_raised(old.max_cpus, new.max_cpus)),
        ("--max-memory", is_raised(old.max_memory, new.max_memory)),
        ("--max-disk", is_raised(old.max_disk, new.max_disk)),
    ];
    let has = |key: &str, value: &str| new.scope.iter().flat_map(Labels::iter).any(|label| label == (key, value));
    let lost = old.scope.iter().flat_map(Labels::iter).filter(|(key, value)| !has(key, value));
    let lost = lost.map(|(key, value)| format!("--scope without {key}={value}"));
    lost.chain(options.into_iter().filter(|(_, is_wider)| *is_wider).map(|(option, _)| option.to_owned())).collect()
}
