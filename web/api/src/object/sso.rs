//! Single sign-on, with its rules.

use super::{Fields, Info, Kind};
use crate::token::ApiTokenCreate;
use serde::{Deserialize, Serialize};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{ObjectBuilder, RefOr, Schema, Type},
};

/// Single sign-on with an OpenID Connect provider. Without `issuer` it is off.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "it has secrets")]
pub struct SsoSpec {
    /// The issuer URL, exactly as the provider writes it. Another one ends all sessions of people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The id of the cluster's client at the provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The secret of that client. An issuer on another host needs it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The certificates in PEM to trust for the provider, in place of those of the hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The addresses of the panel, such as `https://vms.example.org:7443`; by default those of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub urls: Option<Vec<String>>,
    /// The scopes to ask for beside `openid`; by default those of `profile`, `email` and `groups` that the provider offers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<String>>,
    /// The claim that has the groups; `groups` by default. Dots lead into objects, as in `realm_access.roles`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// How long new sessions last: 60 to 2592000, and 43200 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_seconds: Option<u32>,
    /// All rules, each with `group`, `role` and the limits of a token. A person gets the rights of the first one whose
    /// group they are in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<GroupRights>>,
}

impl Kind for SsoSpec {
    const INFO: Info = Info {
        secrets: &["client_secret"],
        texts: &["ca"],
        kept: &["issuer", "client_id", "rules"],
        after_vms: true,
        is_swept: false,
        ..Info::new("sso", "Single sign-on", &[])
    };
}

/// The rights of the people in one group. In JSON, `group` stands among the fields of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Fields", into = "Fields")]
pub struct GroupRights {
    pub group: String,
    pub rights: ApiTokenCreate,
}

/// The fields of a token that a rule lacks.
const OF_TOKENS: [&str; 2] = ["description", "valid_seconds"];

impl TryFrom<Fields> for GroupRights {
    type Error = String;

    fn try_from(mut fields: Fields) -> Result<Self, String> {
        let group = fields.remove("group").and_then(|group| group.as_str().map(str::to_owned));
        let group = group.ok_or("each rule needs a group, as a text")?;
        let rights = serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
        Ok(Self { group, rights })
    }
}

impl From<GroupRights> for Fields {
    fn from(GroupRights { group, rights }: GroupRights) -> Self {
        let mut fields = serde_json::json!(rights).as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| !OF_TOKENS.contains(&field.as_str()));
        fields.insert("group".to_owned(), group.into());
        fields
    }
}

impl PartialSchema for GroupRights {
    fn schema() -> RefOr<Schema> {
        let mut schema = ApiTokenCreate::schema();
        if let RefOr::T(Schema::Object(rule)) = &mut schema {
            let group = ObjectBuilder::new().schema_type(Type::String);
            let group = group.description(Some("The group, exactly as the provider writes it."));
            rule.description = Some("The rights of the people in one group.".to_owned());
            rule.properties.retain(|field, _| !OF_TOKENS.contains(&field.as_str()));
            rule.properties.insert("group".to_owned(), group.into());
            rule.required.push("group".to_owned());
        }
        schema
    }
}

impl ToSchema for GroupRights {
    fn schemas(parts: &mut Vec<(String, RefOr<Schema>)>) {
        ApiTokenCreate::schemas(parts);
    }
}
