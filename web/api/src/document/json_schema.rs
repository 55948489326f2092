//! The JSON Schema (2020-12) of the documents, generated from their types. Editors use it for completion and
//! validation.
//!
//! OpenAPI 3.1 schemas are already JSON Schema. This module only adds `kind` and the root, which describes how a file
//! can contain documents.

use super::{OWN_KINDS, Size, TemplateDocument, VmDocument, kinds};
use crate::{
    firewall::NetRuleSpec,
    forward::ForwardCreate,
    object::{self, Row},
};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{KnownFormat, ObjectBuilder, OneOfBuilder, RefOr, Schema, SchemaFormat, Type},
};

/// A cloud-init document inside a document: a text, a mapping, or bytes.
#[derive(Debug)]
pub(crate) struct Inline;

impl PartialSchema for Inline {
    fn schema() -> RefOr<Schema> {
        OneOfBuilder::new()
            .item(ObjectBuilder::new().schema_type(Type::String).description(Some("The document, byte for byte.")))
            .item(ObjectBuilder::new().schema_type(Type::Object).description(Some(
                "The document as a mapping, or its bytes in standard base64 with padding under the single key \
                 `base64`.",
            )))
            .into()
    }
}

impl ToSchema for Inline {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("InlineDocument")
    }
}

impl PartialSchema for Size {
    fn schema() -> RefOr<Schema> {
        OneOfBuilder::new()
            .description(Some("A number of bytes, with or without a unit: 512M, 1.5G, 1048576."))
            .item(
                ObjectBuilder::new()
                    .schema_type(Type::String)
                    .pattern(Some(r"^\s*[0-9]+(\.[0-9]+)?\s*([KkMmGgTt][Ii]?[Bb]?|[Bb])?\s*$")),
            )
            .item(
                ObjectBuilder::new()
                    .schema_type(Type::Integer)
                    .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
                    .minimum(Some(0)),
            )
            .into()
    }
}

impl ToSchema for Size {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("Size")
    }
}

/// The schema of a file for `waifuctl apply`: one document, a list of them, or lists by kind.
pub fn json_schema() -> Value {
    let schemas = [VmDocument::schema(), TemplateDocument::schema(), ForwardCreate::schema(), NetRuleSpec::schema()];
    let mut parts: Vec<_> = OWN_KINDS.map(str::to_owned).into_iter().zip(schemas).collect();
    VmDocument::schemas(&mut parts);
    TemplateDocument::schemas(&mut parts);
    let mut defs = Map::new();
    for row in object::KINDS {
        let mut schema = json!((row.schema)(&mut parts));
        as_document(row, &mut schema);
        defs.insert(row.info.kind.to_owned(), schema);
    }
    defs.extend(parts.into_iter().map(|(name, part)| (name, json!(part))));
    defs["forward"]["properties"]["exclusive"] = exclusive();
    // A text is a path.
    defs["ComposeDocument"]["type"] = json!(["object", "string"]);
    for kind in kinds() {
        if let Some(properties) = defs.get_mut(kind).and_then(|part| part.get_mut("properties")?.as_object_mut()) {
            properties.insert("kind".to_owned(), json!({ "const": kind, "description": "The kind of document." }));
        }
    }
    for kind in ["forward", "rule"] {
        if let Some(types) = defs.get_mut(kind).and_then(|part| part.pointer_mut("/properties/ports/type")) {
            *types = json!(["string", "integer", "null"]);
        }
    }
    let of = |kind: &str| json!({ "$ref": format!("#/$defs/{kind}") });
    let document = json!({ "required": ["kind"], "oneOf": Vec::from_iter(kinds().map(of)) });
    let lists: Map<_, _> = kinds()
        .map(|kind| {
            (kind.to_owned(), json!({ "type": "array", "items": of(kind), "description": "Documents of this kind." }))
        })
        .collect();
    defs.insert("document".to_owned(), document);
    let mut schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "waifuctl apply",
        "description": "The desired state of a cluster.",
        "oneOf": [
            { "$ref": "#/$defs/document" },
            { "type": "array", "items": { "$ref": "#/$defs/document" } },
            { "type": "object", "properties": lists, "additionalProperties": false, "minProperties": 1 },
        ],
        "$defs": defs,
    });
    moved(&mut schema);
    schema
}

/// The schema of an object as the API has it, with the definitions that it refers to.
pub fn object_schema(row: &Row) -> Value {
    let mut parts = Vec::new();
    let mut schema = json!((row.schema)(&mut parts));
    schema["$defs"] = parts.into_iter().map(|(name, part)| (name, json!(part))).collect();
    moved(&mut schema);
    schema
}

/// Changes the schema of an object to that of its document, which refers to its secrets, and may do so for cloud-init documents.
fn as_document(row: &Row, schema: &mut Value) {
    let text = |description: &str| json!({ "type": "string", "description": description });
    for secret in row.info.secrets {
        let properties = json!({
            "env": text("The variable of the environment that has it."),
            "file": text("The file that has it, relative to the document."),
        });
        let reference = json!({ "type": "object", "properties": properties, "additionalProperties": false });
        let description = schema["properties"][secret]["description"].take();
        schema["properties"][secret] = json!({ "description": description, "oneOf": [reference, { "const": "" }] });
    }
    for field in row.info.documents {
        schema["properties"][format!("{field}_file")] =
            text(&format!("A file with `{field}`, relative to the document."));
    }
    if row.info.is_exclusive {
        schema["properties"]["exclusive"] = exclusive();
    }
}

fn exclusive() -> Value {
    let description =
        "Whether it may belong to another cluster. A cluster that lacks it then gets it only with `--take-over`.";
    json!({ "type": "boolean", "description": description })
}

/// Rewrites OpenAPI references to the places of the definitions in this schema.
fn moved(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                match value {
                    Value::String(to) if key == "$ref" => *to = to.replace("#/components/schemas/", "#/$defs/"),
                    other => moved(other),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(moved),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_schema_references_resolve() {
        fn references(value: &Value, found: &mut Vec<String>) {
            match value {
                Value::Object(map) => {
                    found.extend(map.get("$ref").and_then(Value::as_str).map(str::to_owned));
                    map.values().for_each(|value| references(value, found));
                }
                Value::Array(list) => list.iter().for_each(|value| references(value, found)),
                _ => {}
            }
        }
        let schema = json_schema();
        let mut found = Vec::new();
        references(&schema, &mut found);
        assert!(found.len() > 8, "{found:?}");
        for reference in found {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(schema.pointer(pointer).is_some(), "{reference}");
        }
        for kind in kinds() {
            let part = &schema["$defs"][kind];
            assert_eq!(part["additionalProperties"], json!(false), "{kind}");
            assert_eq!(part["properties"]["kind"]["const"], json!(kind));
        }
        assert_eq!(schema["$defs"]["vm"]["required"], json!(["name"]));
    }
}
