//! The attributes of resources. Most come from the JSON Schema of the documents of `apply`, which follows from the table of settings.

use crate::protocol::{Attribute, Block, Schema};
use serde_json::{Value, json};
use std::sync::LazyLock;

pub(crate) const STRING: &str = r#""string""#;
pub(crate) const NUMBER: &str = r#""number""#;
pub(crate) const BOOL: &str = r#""bool""#;
pub(crate) const LIST: &str = r#"["list","string"]"#;
pub(crate) const MAP: &str = r#"["map","string"]"#;

static DOCUMENTS: LazyLock<Value> = LazyLock::new(waifud_api::document::json_schema);

impl Schema {
    pub(crate) fn new(description: &str, attributes: Vec<Attribute>) -> Self {
        Self { block: Some(Block { attributes, description: description.to_owned() }) }
    }
}

impl Attribute {
    /// An attribute that only the provider sets.
    pub(crate) fn result(name: &str, kind: &str, description: &str) -> Self {
        let [name, kind, description] = [name, kind, description].map(str::to_owned);
        Self { name, kind, description, computed: true, ..Self::default() }
    }

    /// An attribute that only the configuration sets.
    pub(crate) fn option(name: &str, kind: &str, description: &str) -> Self {
        Self { optional: true, computed: false, ..Self::result(name, kind, description) }
    }

    /// An attribute that the configuration may leave to the provider. It is never null in a state: a plan may keep the state's value
    /// in place of another spelling in the configuration, but not a null.
    pub(crate) fn field(name: &str, kind: &str, description: &str) -> Self {
        Self { optional: true, ..Self::result(name, kind, description) }
    }

    /// The value that stands for none.
    pub(crate) fn empty(&self) -> Value {
        match self.kind.as_str() {
            NUMBER => json!(0),
            BOOL => json!(false),
            LIST => json!([]),
            MAP => json!({}),
            _ => json!(""),
        }
    }
}

/// The fields of a kind of document, except those in `without`; and `own`, which replaces fields with the same names.
pub(crate) fn of_document(kind: &str, own: Vec<Attribute>, without: &[&str]) -> Vec<Attribute> {
    let without: Vec<_> =
        own.iter().map(|of| of.name.as_str()).chain(without.iter().copied()).chain(["kind"]).collect();
    let fields = DOCUMENTS["$defs"][kind]["properties"].as_object().into_iter().flatten();
    let fields = fields.filter(|(name, _)| !without.contains(&name.as_str()));
    let attribute = |(name, schema): (&String, &Value)| {
        let kind = self::kind(schema).unwrap_or(STRING);
        let description = description(&DOCUMENTS, schema);
        let required = name == "name";
        Attribute { required, optional: !required, computed: !required, ..Attribute::field(name, kind, &description) }
    };
    [fields.map(attribute).collect(), own].concat()
}

/// The type of a field's attribute; none if it is nested more deeply than a list or a map of texts.
pub(crate) fn kind(schema: &Value) -> Option<&'static str> {
    let types = schema["type"].as_array().and_then(|types| types.first()).unwrap_or(&schema["type"]);
    // A size is the only value of a map that has a definition of its own.
    let is_text = |part: &Value| part["type"] == "string" || part["$ref"] == "#/$defs/Size";
    match types.as_str() {
        Some("integer") => Some(NUMBER),
        Some("boolean") => Some(BOOL),
        Some("array") => is_text(&schema["items"]).then_some(LIST),
        Some("object") => is_text(&schema["additionalProperties"]).then_some(MAP),
        _ => Some(STRING),
    }
}

/// The description of a field in one line. `root` has the definitions that it refers to.
pub(crate) fn description(root: &Value, schema: &Value) -> String {
    // In a configuration, null is the same as no value.
    let text = own_description(schema).unwrap_or_default().replace('\n', " ").replace("`null`", "`\"\"`");
    text + &choices(root, schema).unwrap_or_default()
}

/// The values of a field that refers to an enumeration, as a sentence.
fn choices(root: &Value, schema: &Value) -> Option<String> {
    let place = schema["oneOf"].as_array()?.iter().find_map(|one| one["$ref"].as_str())?;
    let words = root.pointer(place.strip_prefix('#')?)?["enum"].as_array()?.iter().filter_map(Value::as_str);
    Some(format!(" One of `{}`.", Vec::from_iter(words).join("`, `")))
}

/// A field that refers to another type has its description beside that reference.
fn own_description(schema: &Value) -> Option<&str> {
    schema["description"].as_str().or_else(|| schema["oneOf"].as_array()?.iter().find_map(own_description))
}
