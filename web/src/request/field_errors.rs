//! Parses JSON bodies, and describes everything that is wrong with one in words that do not depend on Rust.
//!
//! Serde stops at the first mistake. To find the others, the wrong field is removed and the rest is parsed again.
//! Messages do not repeat values of the wrong type, because such a value may be a secret.

use crate::problem::{Failure, cut};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};
use utoipa::{
    PartialSchema,
    openapi::{RefOr, Schema},
};
use waifud_api::problem::FieldError;
use waifud_common::nearest::nearest;
use waifud_control::error::ControlError;

/// An answer lists at most this many mistakes. Each one costs another pass over the body.
const MISTAKES_MAX: usize = 16;

type JsonError = serde_path_to_error::Error<serde_json::Error>;

/// Parses a JSON object. An error names all wrong fields.
pub(crate) fn parse<T: DeserializeOwned + PartialSchema>(bytes: &[u8]) -> Result<T, Failure> {
    // Serde also accepts a list for a struct, field after field, so `[]` would give all defaults.
    if bytes.trim_ascii_start().starts_with(b"[") {
        return Err(Failure::Shape("it is a list, but an object is expected".to_owned()));
    }
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let read: Result<T, JsonError> = serde_path_to_error::deserialize(&mut reader);
    let error = match read {
        Ok(value) => {
            reader.end().map_err(|error| Failure::Syntax(error.to_string()))?;
            return Ok(value);
        }
        Err(error) => error,
    };
    let is_syntax = !error.inner().is_data();
    let mut errors = match serde_json::from_slice::<Value>(bytes) {
        Ok(value) if !value.is_object() => return Err(Failure::Shape(plain(&message(&error)))),
        // serde_json reports some wrong types as syntax errors, and describes them only when it reads a value.
        Ok(mut value) if is_syntax => others::<T>(&mut value, Vec::new()),
        Ok(mut value) => {
            let first = mistake(&error);
            remove(&mut value, error.path());
            others::<T>(&mut value, first.into_iter().collect())
        }
        Err(error) if is_syntax => return Err(Failure::Syntax(error.to_string())),
        Err(_) => mistake(&error).into_iter().collect(),
    };
    if errors.is_empty() {
        return Err(Failure::Shape(plain(&message(&error))));
    }
    errors.truncate(MISTAKES_MAX);
    Err(ControlError::Fields { errors, is_syntax }.into())
}

/// Adds the mistakes that are left in `value` to those in `found`. Removes the wrong fields.
fn others<T: DeserializeOwned + PartialSchema>(value: &mut Value, mut found: Vec<FieldError>) -> Vec<FieldError> {
    let absent = absent::<T>(value, &found);
    while found.len() < MISTAKES_MAX {
        let read: Result<T, JsonError> = serde_path_to_error::deserialize(&*value);
        let Err(error) = read else { break };
        if let Some(next) = mistake(&error)
            && !found.iter().chain(&absent).any(|known| known.field == next.field)
        {
            found.push(next);
        }
        if !remove(value, error.path()) {
            break;
        }
    }
    found.extend(absent);
    found
}

/// The required fields that the body lacks. Serde names only the first of them.
fn absent<T: PartialSchema>(value: &Value, found: &[FieldError]) -> Vec<FieldError> {
    let RefOr::T(Schema::Object(object)) = T::schema() else { return Vec::new() };
    let required = object.required.into_iter();
    required
        .filter(|field| value.get(field).is_none() && !found.iter().any(|known| known.field == *field))
        .map(|field| FieldError { field, message: REQUIRED.to_owned() })
        .collect()
}

const REQUIRED: &str = "it is required";

/// Removes the field that a path leads to. A list is removed as a whole. Returns false if there is nothing to remove.
fn remove(value: &mut Value, path: &Path) -> bool {
    let fields = path.iter().map_while(|segment| match segment {
        Segment::Map { key } => Some(key.as_str()),
        _ => None,
    });
    let fields: Vec<&str> = fields.collect();
    let Some((last, parents)) = fields.split_last() else { return false };
    let mut place = value;
    for parent in parents {
        place = match place.get_mut(*parent) {
            Some(inner) => inner,
            None => return false,
        };
    }
    place.as_object_mut().is_some_and(|fields| fields.remove(*last).is_some())
}

/// The wrong field, and what is wrong with it. `None` if the whole body is wrong.
fn mistake(error: &JsonError) -> Option<FieldError> {
    let why = message(error);
    let field = field(&error.path().to_string(), &why)?;
    Some(FieldError { field: cut(&field), message: plain(&why) })
}

/// Serde's message without line and column, because the field is named.
fn message(error: &JsonError) -> String {
    let text = error.inner().to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(why, _)| why).to_owned()
}

/// The full path of the field. Serde names a missing or repeated field only in its message.
fn field(path: &str, why: &str) -> Option<String> {
    let parent = Some(path).filter(|path| *path != ".");
    let named = why.strip_prefix("missing field `").or_else(|| why.strip_prefix("duplicate field `"));
    match (parent, named.and_then(|rest| rest.split_once('`'))) {
        (Some(parent), Some((name, _))) if parent != name => Some(format!("{parent}.{name}")),
        (None, Some((name, _))) => Some(name.to_owned()),
        (parent, _) => parent.map(str::to_owned),
    }
}

/// Serde's message in plain words.
pub(crate) fn plain(why: &str) -> String {
    if let Some(rest) = why.strip_prefix("unknown field ") {
        return unknown_field(&quoted(rest));
    }
    if let Some(rest) = why.strip_prefix("unknown variant ") {
        return match quoted(rest).as_slice() {
            [given, known @ ..] if !known.is_empty() => format!("{given:?} is not possible; choose {}", listed(known)),
            _ => "this value is not possible".to_owned(),
        };
    }
    if why.starts_with("missing field ") {
        return REQUIRED.to_owned();
    }
    if why.starts_with("duplicate field ") {
        return "it is given more than once".to_owned();
    }
    if why.starts_with("data did not match any variant") {
        return "it has none of the possible forms".to_owned();
    }
    if let Some((_, words)) = PARSERS.iter().find(|(known, _)| *known == why) {
        return (*words).to_owned();
    }
    let wrong = ["invalid type: ", "invalid value: "].iter().find_map(|prefix| why.strip_prefix(prefix));
    match wrong.and_then(|rest| rest.rsplit_once(", expected ")) {
        Some((given, wanted)) => format!("it must be {}, not {}", wanted_type(wanted), given_type(why, given)),
        None => cut(why),
    }
}

/// What Rust's own parsers say about numbers and booleans in queries, and the same in our words.
const PARSERS: [(&str, &str); 4] = [
    ("invalid digit found in string", "it must be a whole number that is not negative"),
    ("cannot parse integer from empty string", "it must be a whole number, and it is empty"),
    ("number too large to fit in target type", "the number is too large"),
    ("provided string was not `true` or `false`", "it must be true or false"),
];

fn unknown_field(words: &[&str]) -> String {
    match words {
        [given, known @ ..] if !known.is_empty() => match nearest(given, known.iter().copied()) {
            Some(near) => format!("there is no such field; did you mean {near}?"),
            None => format!("there is no such field; possible are {}", listed(known)),
        },
        _ => "there is no such field".to_owned(),
    }
}

/// The words in backticks.
fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

fn listed(words: &[&str]) -> String {
    words.join(", ")
}

/// The expected type. Types of the API describe themselves, such as "a size such as 512M".
fn wanted_type(wanted: &str) -> String {
    let up_to = |most: u32| format!("a whole number from 0 to {most}");
    match wanted {
        "u8" => up_to(u8::MAX.into()),
        "u16" => up_to(u16::MAX.into()),
        "u32" => up_to(u32::MAX),
        "u64" | "u128" | "usize" => "a whole number that is not negative".to_owned(),
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number".to_owned(),
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a string" | "a borrowed string" | "string or map" | "map with a single key" => "a text".to_owned(),
        "a sequence" => "a list".to_owned(),
        "a map" => "an object".to_owned(),
        _ if wanted.contains("struct ") => "an object".to_owned(),
        _ if wanted.contains("enum ") || wanted.contains("variant") => "one of the possible values".to_owned(),
        _ => cut(wanted),
    }
}

/// The type that was given. Numbers that are out of range are repeated.
fn given_type(why: &str, given: &str) -> String {
    let is_value = why.starts_with("invalid value: ");
    match given.split(['`', '"']).next().map(str::trim_end) {
        Some("integer") if is_value => quoted(given).concat(),
        Some("integer") => "a number".to_owned(),
        Some("floating point") => "a number with a fraction".to_owned(),
        Some("string" | "character") => "this text".to_owned(),
        Some("boolean") => "true or false".to_owned(),
        Some("sequence") => "a list".to_owned(),
        Some("map") => "an object".to_owned(),
        Some("null" | "unit value" | "Option value") => "null".to_owned(),
        _ => "this".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use std::collections::BTreeMap;
    use utoipa::ToSchema;

    #[derive(Debug, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    #[allow(dead_code, reason = "only its reading is tested")]
    struct Body {
        name: String,
        key: String,
        #[serde(default)]
        cpus: u32,
        #[serde(default)]
        start: bool,
        #[serde(default)]
        labels: BTreeMap<String, String>,
        #[serde(default)]
        keys: Vec<String>,
        #[serde(default)]
        power: Power,
    }

    #[derive(Debug, Default, Deserialize, ToSchema)]
    #[serde(rename_all = "snake_case")]
    enum Power {
        #[default]
        On,
        Off,
    }

    fn wrong(json: &str) -> Vec<String> {
        match parse::<Body>(json.as_bytes()).unwrap_err() {
            Failure::Control(ControlError::Fields { errors, .. }) => {
                errors.into_iter().map(|error| format!("{}: {}", error.field, error.message)).collect()
            }
            other => vec![other.to_string()],
        }
    }

    #[test]
    fn all_wrong_fields_are_named() {
        let json = r#"{"cpus":"two","keys":["a",2,3],"labels":{"a":1,"b":2},"nmae":"x","start":"yes","power":"no"}"#;
        expect_test::expect![[r#"
            cpus: it must be a whole number from 0 to 4294967295, not this text
            keys[1]: it must be a text, not a number
            labels.a: it must be a text, not a number
            labels.b: it must be a text, not a number
            nmae: there is no such field; did you mean name?
            power: "no" is not possible; choose on, off
            start: it must be true or false, not this text
            name: it is required
            key: it is required"#]]
        .assert_eq(&wrong(json).join("\n"));
        assert_eq!(wrong("{}"), ["name: it is required", "key: it is required"]);
    }

    #[test]
    fn messages_contain_neither_rust_types_nor_secrets() {
        for (field, message) in [
            (r#""cpus":-1"#, "cpus: it must be a whole number from 0 to 4294967295, not -1"),
            (r#""cpus":1.5"#, "cpus: it must be a whole number from 0 to 4294967295, not a number with a fraction"),
            (r#""cpus":null"#, "cpus: it must be a whole number from 0 to 4294967295, not null"),
            (r#""labels":[1]"#, "labels: it must be an object, not a list"),
            (r#""power":5"#, "power: it must be a text, not a number"),
            (r#""cpus":1,"cpus":2"#, "cpus: it is given more than once"),
        ] {
            assert_eq!(wrong(&format!(r#"{{"name":"a","key":"b",{field}}}"#)), [message]);
        }
        let secret = parse::<Body>(br#"{"name":"a","key":20261223}"#).unwrap_err();
        assert!(!format!("{secret:?}").contains("2026"), "{secret:?}");
        for whole in [r#""password: hunter2""#, "5", "[]", "null"] {
            let error = parse::<Body>(whole.as_bytes()).unwrap_err();
            assert!(matches!(&error, Failure::Shape(why) if !why.contains("hunter2")), "{whole}: {error:?}");
        }
    }

    #[test]
    fn wrong_types_keep_their_status() {
        let read = |json: &str| parse::<Body>(json.as_bytes()).unwrap_err();
        assert!(matches!(read(r#"{"name":1}"#), Failure::Control(ControlError::Fields { is_syntax: false, .. })));
        // serde_json calls this a syntax error, so the answer is 400.
        assert!(matches!(
            read(r#"{"name":"a","key":"b","power":5}"#),
            Failure::Control(ControlError::Fields { is_syntax: true, .. })
        ));
        for broken in ["{", r#"{"name":"a","key":"b"} x"#, ""] {
            assert!(matches!(read(broken), Failure::Syntax(_)), "{broken}");
        }
    }
}
