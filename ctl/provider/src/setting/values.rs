//! Translates between the attributes of a kind and the fields of its objects, and makes the planned state. Pure.
//!
//! A state has null for a field without a value, and a configuration writes `""` to clear a text. A plan has the configured spelling,
//! and does not depend on the cluster, so the plan that OpenTofu repeats before the apply agrees with the first one.

use super::Setting;
use crate::{
    configured,
    protocol::Attribute,
    resource::Result,
    schema::{self, STRING},
    value::{Object, is_known, unknown},
};
use serde_json::{Value, json};
use waifuctl::managed::Error;
use waifud_api::{
    document::object_schema,
    object::{self, Fields, Row},
};

impl Setting {
    pub(super) fn new(row: &'static Row) -> Self {
        let (root, info) = (object_schema(row), &row.info);
        let about = format!("{} Import it by its `id`.", schema::description(&root, &root));
        let mut setting = Self { row, about, fields: Vec::new(), nested: Vec::new() };
        for (name, property) in root["properties"].as_object().into_iter().flatten() {
            let kind = schema::kind(property);
            let mut description = schema::description(&root, property);
            if kind.is_none() {
                setting.nested.push(name.clone());
                description += " It is a text from `jsonencode`.";
            }
            if !info.is_reset(name) && !info.keys.contains(&name.as_str()) {
                description += " It stays if it is removed.";
            }
            let required = root["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
            let sensitive = setting.is_hidden(name);
            let field = Attribute::field(name, kind.unwrap_or(STRING), &description);
            setting.fields.push(Attribute { required, optional: !required, computed: !required, sensitive, ..field });
        }
        setting
    }

    fn is_key(&self, name: &str) -> bool {
        self.row.info.keys.contains(&name)
    }

    /// Whether only a configuration brings this field into the state.
    fn is_hidden(&self, name: &str) -> bool {
        self.row.info.secrets.contains(&name) || self.row.info.documents.contains(&name)
    }

    /// The fields of a request for those attributes that `is_sent` selects and that have a value.
    pub(super) fn spec(&self, values: &Object, is_sent: impl Fn(&str) -> bool) -> Result<Fields> {
        let mut spec = Fields::new();
        for Attribute { name, .. } in self.fields.iter().filter(|field| is_sent(&field.name)) {
            let value = match &values[name] {
                value if value.is_null() || !is_known(value) => continue,
                value if value == "" && !self.row.info.secrets.contains(&name.as_str()) => Value::Null,
                Value::String(text) if self.nested.contains(name) => serde_json::from_str(text)
                    .map_err(|why| Error::usage(format!("{name}: it is no JSON: {why}\nWrite it with jsonencode.")))?,
                value => value.clone(),
            };
            spec.insert(name.clone(), value);
        }
        Ok(spec)
    }

    /// The keys and the configured fields of a state or a plan.
    pub(super) fn configured_spec(&self, state: &Object) -> Result<Fields> {
        let names = configured::recorded(state);
        self.spec(state, |name| self.is_key(name) || names.contains(name))
    }

    /// The request that carries out a plan.
    pub(super) fn request(&self, prior: Option<&Object>, planned: &Object) -> Result<Fields> {
        let mut spec = self.configured_spec(planned)?;
        let removed = prior.map(|prior| configured::removed(prior, planned)).unwrap_or_default();
        let reset = removed.into_iter().filter(|name| planned.contains_key(*name) && self.row.info.is_reset(name));
        spec.extend(reset.map(|name| (name.to_owned(), Value::Null)));
        Ok(spec)
    }

    /// The state of an object. The attributes that it still `matches` keep the values of the prior state.
    pub(super) fn state(&self, found: &object::Object, prior: &Object, matches: impl Fn(&str) -> bool) -> Object {
        let mut state = Object::from_iter([("id".to_owned(), json!(found.name))]);
        for Attribute { name, kind, .. } in &self.fields {
            let value = match found.spec.0.get(name).filter(|value| !value.is_null()) {
                _ if matches(name) => prior[name].clone(),
                Some(_) if self.is_hidden(name) => Value::Null,
                Some(value) if kind == STRING && !value.is_string() => json!(value.to_string()),
                value => value.cloned().unwrap_or_default(),
            };
            state.insert(name.clone(), value);
        }
        state
    }

    /// Whether an attribute of a state fits an object. It does not ask the cluster.
    pub(super) fn may_match(&self, found: &object::Object, prior: &Object, name: &str) -> bool {
        let is_stored = found.secrets.iter().any(|secret| secret == name) || found.spec.0.contains_key(name);
        self.is_hidden(name) && is_stored == (prior[name] != "")
    }

    pub(super) fn planned(&self, prior: Option<&Object>, config: &Object) -> Object {
        let changed = prior.map(|prior| configured::changed(prior, config)).unwrap_or_default();
        let keeps_key = |prior: &Object, key: &str| match &config[key] {
            Value::Null => !changed.contains(key),
            wanted => *wanted == prior[key],
        };
        let same = prior.filter(|prior| self.row.info.keys.iter().all(|key| keeps_key(prior, key)));
        let value = |name: &str| match (&config[name], same) {
            (Value::Null, Some(prior)) if !(changed.contains(name) && self.row.info.is_reset(name)) => {
                prior[name].clone()
            }
            (Value::Null, _) if self.is_hidden(name) => Value::Null,
            (Value::Null, _) => unknown(),
            (wanted, _) => wanted.clone(),
        };
        let planned = config.keys().map(|name| (name.clone(), value(name))).collect();
        // A refresh compares only recorded attributes, so each one counts.
        configured::record(planned, prior, config, |_| true)
    }
}
