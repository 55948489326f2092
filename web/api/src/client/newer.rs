//! Reads answers of a newer server. An unknown enum value, such as a new VM state, is replaced by a known one, and the
//! user gets a warning. So a list stays usable even if the client does not understand one of its values.
//!
//! An unknown field is dropped. Some answers contain the type of a request, which refuses such fields for the server's sake.
//!
//! The result is the parsed value, with a warning for each replaced value.

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

/// With more unknown values than this, the answer is treated as invalid.
const WORDS_MAX: usize = 16;
/// Preferred replacements for an unknown value. If none of them exists, the first known value is used.
const VAGUE: [&str; 4] = ["unknown", "other", "changed", "learner"];

/// Parses `json`.
///
/// If it does not match the type even after unknown values are replaced.
pub(super) fn read<T: DeserializeOwned>(json: &[u8]) -> Result<(T, Vec<String>), serde_json::Error> {
    let strict = match serde_json::from_slice(json) {
        Ok(value) => return Ok((value, Vec::new())),
        Err(error) => error,
    };
    let mut value: Value = serde_json::from_slice(json)?;
    let mut warnings = Vec::new();
    while warnings.len() < WORDS_MAX {
        let error = match serde_path_to_error::deserialize(&value) {
            Ok(read) => return Ok((read, warnings)),
            Err(error) => error,
        };
        let message = error.inner().to_string();
        if message.starts_with("unknown field ") && remove(&mut value, error.path()).is_some() {
            continue;
        }
        let Some(Replacement { word, known }) = unknown(&message) else { break };
        let Some(key) = key(&value, error.path().iter(), &word) else { break };
        replace(&mut value, &key, &key, &word, &known);
        warnings.push(format!("this client is older than the cluster: it takes {key} {word:?} for {known:?}"));
    }
    Err(strict)
}

/// Removes the field at the end of a path.
fn remove(mut value: &mut Value, path: &Path) -> Option<Value> {
    let mut segments = path.iter();
    let Segment::Map { key: field } = segments.next_back()? else { return None };
    for segment in segments {
        value = match segment {
            Segment::Seq { index } => value.get_mut(*index)?,
            Segment::Map { key } => value.get_mut(key.as_str())?,
            Segment::Enum { .. } | Segment::Unknown => return None,
        };
    }
    value.as_object_mut()?.remove(field.as_str())
}

/// An unknown value, and the known one that stands in for it.
struct Replacement {
    word: String,
    known: String,
}

/// Extracts the unknown value and chooses its replacement from serde's message: "unknown variant `x`, expected one of
/// `a`, `b`".
fn unknown(message: &str) -> Option<Replacement> {
    let mut quoted = message.strip_prefix("unknown variant ")?.split('`').skip(1).step_by(2);
    let word = quoted.next()?.to_owned();
    let known: Vec<_> = quoted.collect();
    let vague = VAGUE.into_iter().find(|vague| known.contains(vague));
    Some(Replacement { word, known: vague.or(known.first().copied())?.to_owned() })
}

/// The name of the field with the unknown value: the last one of the path, or one in the object at the path.
fn key<'a>(mut value: &Value, path: impl Iterator<Item = &'a Segment>, word: &str) -> Option<String> {
    let mut key = None;
    for segment in path {
        value = match segment {
            Segment::Seq { index } => value.get(index)?,
            Segment::Map { key: name } => {
                key = Some(name.clone());
                value.get(name)?
            }
            Segment::Enum { .. } | Segment::Unknown => break,
        };
    }
    match value {
        Value::Object(fields) => {
            fields.iter().find(|(key, value)| *value == word && *key != "name").map(|(key, _)| key.clone())
        }
        _ => key,
    }
}

/// Replaces the value in all fields with that name, alone or in a list. `at` is the field that `value` belongs to.
fn replace(value: &mut Value, at: &str, key: &str, word: &str, known: &str) {
    match value {
        Value::String(text) if at == key && text == word => known.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(|item| replace(item, at, key, word, known)),
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| replace(value, name, key, word, known)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{backup::NotifySettings, event::Subject, node::NodeRole};
    use serde::Deserialize;
    use waifud_model::{observed::VmState, vm::RestartPolicy};

    #[derive(Debug, PartialEq, Deserialize)]
    struct Thing {
        name: String,
        state: VmState,
        role: Vec<NodeRole>,
    }

    #[test]
    fn unknown_enum_values_are_replaced_with_warning() {
        let json = br#"[
            { "name": "dreaming", "state": "dreaming", "role": ["leader", "witness"] },
            { "name": "witness", "state": "running", "role": [] },
            { "name": "c", "state": "dreaming", "role": ["witness"] }
        ]"#;
        let (things, warnings) = read::<Vec<Thing>>(json).unwrap();
        assert_eq!(
            things.iter().map(|thing| thing.state).collect::<Vec<_>>(),
            [VmState::Unknown, VmState::Running, VmState::Unknown]
        );
        assert_eq!((things[0].name.as_str(), things[1].name.as_str()), ("dreaming", "witness"), "names stay");
        assert_eq!(things[2].role.len(), 1);
        assert!(warnings.contains(
            &"this client is older than the cluster: it takes state \"dreaming\" for \"unknown\"".to_owned()
        ));
        assert_eq!(warnings.len(), 2);
    }

    #[test]
    fn kinds_of_objects_are_words_too() {
        let (subject, warnings) = read::<Subject>(br#"{ "kind": "backup", "name": "nightly" }"#).unwrap();
        assert_eq!(subject, Subject::Cluster);
        assert_eq!(warnings.len(), 1);
    }

    #[test]
    fn only_requests_refuse_unknown_fields() {
        let one = r#"{ "pager": 1, "name": "lab", "mail": { "server": "s", "from": "f", "to": "t", "cc": "c" } }"#;
        assert!(serde_json::from_str::<NotifySettings>(one).is_err());
        let json = format!("[{}]", [one; WORDS_MAX + 1].join(","));
        let (all, warnings) = read::<Vec<NotifySettings>>(json.as_bytes()).unwrap();
        assert_eq!((all.len(), warnings.len()), (WORDS_MAX + 1, 0));
        assert!(all.iter().all(|settings| settings.name.is_some() && settings.mail.is_some()));
    }

    #[test]
    fn other_mistakes_stay_mistakes() {
        assert!(read::<RestartPolicy>(b"3").is_err());
        assert!(read::<Vec<Thing>>(br#"[{ "name": "a" }]"#).is_err());
        assert!(read::<Thing>(b"<html>").is_err());
    }
}
