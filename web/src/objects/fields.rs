//! Merges a request into an object, and compares objects, as JSON. Pure.

use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::object::{FieldChange, Fields, Info};

/// An empty value means the same as none.
pub(super) fn of(object: &impl Serialize) -> Fields {
    let Value::Object(mut fields) = json!(object) else { return Fields::new() };
    fields.retain(|_, value| ![json!(null), json!(""), json!(false), json!([]), json!({})].contains(value));
    fields
}

/// The old fields that stay, with the `given` ones. `named` is the request as it was sent. Old secrets are left out.
pub(super) fn merged(info: &Info, old: &Fields, named: &Fields, given: Fields, exact: bool) -> Fields {
    let stays =
        |field: &str| !named.contains_key(field) && !info.secrets.contains(&field) && !(exact && info.is_reset(field));
    old.clone().into_iter().filter(|(field, _)| stays(field)).chain(given).collect()
}

pub(super) fn differences(info: &Info, old: &Fields, new: &Fields) -> Vec<FieldChange> {
    let differs = |field: &&String| !info.keys.contains(&field.as_str()) && old.get(*field) != new.get(*field);
    let mut changes = Vec::new();
    for field in old.keys().chain(new.keys()).filter(differs).collect::<BTreeSet<_>>() {
        let (old, new) = (old.get(field), new.get(field));
        if info.secrets.contains(&field.as_str()) {
            let word = if old.is_some() { "another secret" } else { "a secret" };
            let (old, new) = (old.map(|_| "a secret".to_owned()), new.map(|_| word.to_owned()));
            changes.push(FieldChange { field: field.clone(), old, new });
        } else if [info.documents, info.texts].concat().contains(&field.as_str()) {
            let size =
                |text: &Value| text.as_str().map_or("binary data".to_owned(), |text| format!("{} bytes", text.len()));
            changes.push(FieldChange { field: field.clone(), old: old.map(size), new: new.map(size) });
        } else {
            let (old, new) = (texts(field, old), texts(field, new));
            let parts = old.keys().chain(new.keys()).filter(|part| old.get(*part) != new.get(*part));
            changes.extend(parts.collect::<BTreeSet<_>>().into_iter().map(|part| FieldChange {
                field: part.clone(),
                old: old.get(part).cloned(),
                new: new.get(part).cloned(),
            }));
        }
    }
    changes
}

/// The plain values in a field, by their paths: `labels.zone`, `rules.1.role`.
fn texts(path: &str, value: Option<&Value>) -> BTreeMap<String, String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        None => BTreeMap::new(),
        Some(Value::Object(parts)) => {
            parts.iter().flat_map(|(key, part)| texts(&format!("{path}.{key}"), Some(part))).collect()
        }
        Some(Value::Array(parts)) if parts.iter().any(Value::is_object) => {
            (1..).zip(parts).flat_map(|(place, part)| texts(&format!("{path}.{place}"), Some(part))).collect()
        }
        Some(Value::Array(parts)) => [(path.to_owned(), Vec::from_iter(parts.iter().map(text)).join(", "))].into(),
        Some(value) => [(path.to_owned(), text(value))].into(),
    }
}
