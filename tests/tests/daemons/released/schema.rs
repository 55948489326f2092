//! Finds changes between two OpenAPI documents that break a client written for the first.
//!
//! Such a client keeps sending the same requests and reading the same fields. So requests may accept more but not require more. Answers
//! may have additional fields and new values of an enum, but existing fields may have no new type and no new `null`.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The direction in which data is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    /// The current server must accept what the old client sends.
    Request,
    /// The old client must understand what the current server sends.
    Answer,
}

/// A schema with references, `allOf` and the different notations of `null` resolved.
#[derive(Debug, Default)]
struct Shape<'a> {
    types: BTreeSet<&'a str>,
    is_nullable: bool,
    values: Option<BTreeSet<String>>,
    properties: BTreeMap<&'a str, &'a Value>,
    required: BTreeSet<&'a str>,
    items: Option<&'a Value>,
    others: Option<&'a Value>,
    variants: Vec<&'a Value>,
}

/// The two documents to compare.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    released: &'a Value,
    today: &'a Value,
}

impl<'a> Comparison<'a> {
    pub(super) const fn new(released: &'a Value, today: &'a Value) -> Self {
        Self { released, today }
    }

    /// All changes that would break a released client.
    pub(super) fn breaks(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (path, methods) in members(&self.released["paths"]) {
            for (method, released) in members(methods) {
                let place = format!("{method} {path}");
                let today = &self.today["paths"][path][method];
                if today.is_null() {
                    found.push(format!("{place} is gone"));
                    continue;
                }
                self.parameters(released, today, &place, &mut found);
                let body = |operation: &'a Value| &operation["requestBody"]["content"]["application/json"]["schema"];
                self.compare(body(released), body(today), Flow::Request, &place, &mut found);
                for (status, answer) in members(&released["responses"]) {
                    let today = resolve(self.today, &today["responses"][status]);
                    for (kind, content) in members(&resolve(self.released, answer)["content"]) {
                        let (old, new) = (&content["schema"], &today["content"][kind]["schema"]);
                        self.compare(old, new, Flow::Answer, &format!("{place} {status}"), &mut found);
                    }
                }
            }
        }
        found.sort();
        found.dedup();
        found
    }

    fn parameters(&self, released: &Value, today: &Value, place: &str, found: &mut Vec<String>) {
        let all = |operation: &Value, document: &Value| -> BTreeMap<String, bool> {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            parameters
                .map(|parameter| resolve(document, parameter))
                .map(|parameter| (parameter["name"].to_string(), parameter["required"] == true))
                .collect()
        };
        let (released, today) = (all(released, self.released), all(today, self.today));
        found.extend(
            released.keys().filter(|name| !today.contains_key(*name)).map(|n| format!("{place} lost parameter {n}")),
        );
        let demanded = today.iter().filter(|(name, required)| **required && released.get(*name) != Some(&true));
        found.extend(demanded.map(|(name, _)| format!("{place} demands parameter {name}")));
    }

    fn compare(&self, released: &'a Value, today: &'a Value, flow: Flow, place: &str, found: &mut Vec<String>) {
        // Recursive types would be compared forever. No real type is nested this deeply.
        if released.is_null() || place.matches('.').count() > 12 {
            return;
        }
        if today.is_null() {
            found.push(format!("{place} is gone"));
            return;
        }
        let (old, new) = (shape(self.released, released), shape(self.today, today));
        if !old.variants.is_empty() || !new.variants.is_empty() {
            self.variants((released, &old), (today, &new), flow, place, found);
            return;
        }
        // The receiver knows the schema `known` and must understand all values of the schema `sent`.
        let (sent, known) = if flow == Flow::Request { (&old, &new) } else { (&new, &old) };
        if sent.is_nullable && !known.is_nullable {
            found.push(format!("{place} may be null"));
        }
        if !known.types.is_empty() && !sent.types.is_subset(&known.types) {
            found.push(format!("{place} is {:?}, not {:?}", sent.types, known.types));
        }
        match (&sent.values, &known.values) {
            _ if flow == Flow::Answer => {}
            (Some(sent), Some(known)) => {
                found.extend(sent.difference(known).map(|value| format!("{place} may be {value}")));
            }
            (None, Some(_)) => found.push(format!("{place} may be anything")),
            _ => {}
        }
        let always = known.required.difference(&sent.required);
        found.extend(always.map(|name| format!("{place}.{name} may be missing")));
        for (name, released) in &old.properties {
            let place = format!("{place}.{name}");
            match new.properties.get(name).copied().or(new.others) {
                Some(today) => self.compare(released, today, flow, &place, found),
                None => found.push(format!("{place} is gone")),
            }
        }
        for (old, new, part) in [(old.items, new.items, "[]"), (old.others, new.others, ".*")] {
            if let Some(released) = old {
                self.compare(released, new.unwrap_or(&Value::Null), flow, &format!("{place}{part}"), found);
            }
        }
    }

    /// Each variant that may be sent must match one that the receiver knows.
    fn variants(
        &self,
        (released, old): (&'a Value, &Shape<'a>),
        (today, new): (&'a Value, &Shape<'a>),
        flow: Flow,
        place: &str,
        found: &mut Vec<String>,
    ) {
        let all =
            |whole, shape: &Shape<'a>| if shape.variants.is_empty() { vec![whole] } else { shape.variants.clone() };
        let (old, new) = (all(released, old), all(today, new));
        let (sent, known) = if flow == Flow::Request { (&old, &new) } else { (&new, &old) };
        for sent in sent {
            let fits = |known: &&'a Value| {
                let mut breaks = Vec::new();
                let (released, today) = if flow == Flow::Request { (*sent, *known) } else { (*known, *sent) };
                self.compare(released, today, flow, place, &mut breaks);
                breaks.is_empty()
            };
            if !known.iter().any(fits) {
                found.push(format!("{place} may be {sent}"));
            }
        }
    }
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let Some(reference) = value["$ref"].as_str() else { return value };
    resolve(document, document.pointer(reference.trim_start_matches('#')).expect("a part of the document"))
}

fn shape<'a>(document: &'a Value, schema: &'a Value) -> Shape<'a> {
    let mut shape = Shape::default();
    add(document, resolve(document, schema), &mut shape);
    shape
}

fn add<'a>(document: &'a Value, schema: &'a Value, shape: &mut Shape<'a>) {
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    for part in list("allOf") {
        add(document, resolve(document, part), shape);
    }
    let types = list("type").chain(Some(&schema["type"])).filter_map(Value::as_str);
    for kind in types {
        if kind == "null" {
            shape.is_nullable = true;
        } else {
            shape.types.insert(kind);
        }
    }
    let values: BTreeSet<_> = list("enum").chain(schema.get("const")).map(Value::to_string).collect();
    if !values.is_empty() {
        shape.values = Some(values);
    }
    shape.properties.extend(members(&schema["properties"]).map(|(name, property)| (name.as_str(), property)));
    shape.required.extend(list("required").filter_map(Value::as_str));
    shape.items = schema.get("items").or(shape.items);
    shape.others = schema.get("additionalProperties").filter(|others| others.is_object()).or(shape.others);
    let (nulls, variants): (Vec<_>, Vec<_>) =
        list("oneOf").chain(list("anyOf")).partition(|variant| variant["type"] == "null");
    shape.is_nullable |= !nulls.is_empty();
    match variants[..] {
        [only] => add(document, resolve(document, only), shape),
        _ => shape.variants.extend(variants),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// An operation that takes `{a: string}` and answers `{state: "on" | "off"}`.
    fn document() -> Value {
        let answer = json!({"type": "object", "required": ["state"], "properties": {"state": {"$ref": "#/state"}}});
        json!({
            "state": {"type": "string", "enum": ["on", "off"]},
            "paths": {"/x": {"post": {
                "requestBody": {"content": {"application/json": {"schema": {"type": "object", "properties": {"a": {"type": "string"}}}}}},
                "responses": {"200": {"content": {"application/json": {"schema": answer}}}},
            }}}
        })
    }

    #[test]
    fn only_incompatible_changes_are_reported() {
        let released = document();
        let breaks = |place: &str, value: Value| {
            let mut today = document();
            let (parent, key) = place.rsplit_once('/').unwrap();
            today.pointer_mut(parent).unwrap()[key] = value;
            Comparison::new(&released, &today).breaks()
        };
        let body = "/paths/~1x/post/requestBody/content/application~1json/schema";
        let answer = "/paths/~1x/post/responses/200/content/application~1json/schema";
        assert!(breaks("/new", json!({})).is_empty());
        assert!(breaks(&format!("{body}/properties/b"), json!({"type": "string"})).is_empty());
        assert_eq!(breaks(&format!("{body}/required"), json!(["a"])), ["post /x.a may be missing"]);
        assert!(breaks(&format!("{answer}/properties/more"), json!({"type": "string"})).is_empty());
        assert_eq!(breaks(&format!("{answer}/required"), json!([])), ["post /x 200.state may be missing"]);
        assert!(breaks("/state/enum", json!(["on", "off", "odd"])).is_empty());
        assert_eq!(breaks(&format!("{body}/properties/a/enum"), json!(["on"])), ["post /x.a may be anything"]);
        assert_eq!(breaks("/state/type", json!(["string", "null"])), ["post /x 200.state may be null"]);
        assert_eq!(breaks("/paths/~1x/post", Value::Null), ["post /x is gone"]);
    }
}
