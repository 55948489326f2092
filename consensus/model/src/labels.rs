//! Labels: `key=value` pairs on VMs and nodes, for filters and placement.

mod typed;

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// Longest key, in bytes.
const KEY_MAX: usize = 63;
/// Longest value, in bytes: enough for a sentence or a link, not for a document.
const VALUE_MAX: usize = 4096;
/// Most labels on one object.
const COUNT_MAX: usize = 64;

/// The labels of one object, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>", into = "BTreeMap<String, String>")]
pub struct Labels(BTreeMap<String, String>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    #[error("{0:?} is not a label; write key=value")]
    Form(String),
    #[error(
        "{0:?} is not a label key: letters, digits, '.', '_', '-' and '/', at most 63, beginning with a letter or digit"
    )]
    Key(String),
    #[error("the value of label {0:?} has control characters or more than 4096 bytes")]
    Value(String),
    #[error("{0} labels are too many; at most 64")]
    Count(usize),
    #[error("the label {0} is given with two values, but can have only one")]
    Twice(String),
    #[error("the value of {0} is unclear; write a comma between labels, or double quotes around the whole value")]
    Unclear(String),
}

pub fn check(key: &str, value: &str) -> Result<(), LabelError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/');
    if key.len() > KEY_MAX || !key.starts_with(|c: char| c.is_ascii_alphanumeric()) || !key.chars().all(allowed) {
        return Err(LabelError::Key(key.chars().take(80).collect()));
    }
    if value.len() > VALUE_MAX || value.chars().any(char::is_control) {
        return Err(LabelError::Value(key.to_owned()));
    }
    Ok(())
}

impl Labels {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// All pairs, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True when `wanted` is here with the same value. A list such as `env=prod,team=web` needs all of its labels.
    pub fn has(&self, wanted: &Label) -> bool {
        self.get(&wanted.key).is_some_and(|value| {
            value == wanted.value || wanted.to_string().parse().is_ok_and(|all| self.contains_all(&all))
        })
    }

    /// True when every label of `wanted` is here with the same value.
    pub fn contains_all(&self, wanted: &Self) -> bool {
        wanted.iter().all(|(k, v)| self.get(k) == Some(v))
    }
}

/// Labels to add or change, and (where the value is none) to remove; all others stay.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LabelPatch(pub BTreeMap<String, Option<String>>);

impl LabelPatch {
    /// `labels` with the changes applied. Refuses invalid new labels, and a result with too many.
    pub fn applied(&self, labels: &Labels) -> Result<Labels, LabelError> {
        let mut all = labels.0.clone();
        for (key, value) in &self.0 {
            match value {
                Some(value) => drop(all.insert(key.clone(), value.clone())),
                None => drop(all.remove(key)),
            }
        }
        all.try_into()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<BTreeMap<String, String>> for Labels {
    type Error = LabelError;

    fn try_from(map: BTreeMap<String, String>) -> Result<Self, LabelError> {
        if map.len() > COUNT_MAX {
            return Err(LabelError::Count(map.len()));
        }
        map.iter().try_for_each(|(k, v)| check(k, v))?;
        Ok(Self(map))
    }
}

impl From<Labels> for BTreeMap<String, String> {
    fn from(labels: Labels) -> Self {
        labels.0
    }
}

/// One `key=value` as given on a command line, or a list that begins with it. Parse its text as [`Labels`] to store it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    pub key: String,
    pub value: String,
}

impl FromStr for Label {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let (key, value) = halves(text)?;
        check(key.trim(), value)?;
        Ok(Self { key: key.trim().to_owned(), value: value.to_owned() })
    }
}

fn halves(text: &str) -> Result<(&str, &str), LabelError> {
    text.split_once('=').ok_or_else(|| LabelError::Form(text.to_owned()))
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

/// The labels that a node or a VM must have, written as a list: `disk=nvme,room=a`. The log has that text, so its grammar is fixed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RequiredLabels(Labels);

impl RequiredLabels {
    /// None if a list cannot hold them, because of a comma or a space in a value.
    pub fn of(labels: &Labels) -> Option<Self> {
        Self(labels.clone()).to_string().parse().ok().filter(|read: &Self| read.0 == *labels)
    }

    pub const fn labels(&self) -> &Labels {
        &self.0
    }

    /// The first one that is not among `labels`.
    pub fn missing_in(&self, labels: &Labels) -> Option<Label> {
        let missing = self.0.iter().find(|(key, value)| labels.get(key) != Some(*value));
        missing.map(|(key, value)| Label { key: key.to_owned(), value: value.to_owned() })
    }
}

impl FromStr for RequiredLabels {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let mut all = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (key, value) = halves(part)?;
            if all.insert(key.to_owned(), value.to_owned()).is_some_and(|other| other != value) {
                return Err(LabelError::Twice(key.to_owned()));
            }
        }
        all.try_into().map(Self)
    }
}

impl fmt::Display for RequiredLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(","))
    }
}

crate::stored_as_text!(RequiredLabels);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_checked_when_parsed() {
        assert_eq!("env=prod".parse::<Label>().unwrap().to_string(), "env=prod");
        for bad in ["env", "=x", "a b=c", "k=\u{7}"] {
            assert!(bad.parse::<Label>().is_err(), "{bad}");
        }
        assert!(serde_json::from_str::<Labels>(r#"{"a b":"c"}"#).is_err());
        assert!(serde_json::from_str::<Labels>(r#"{"a":"c"}"#).is_ok());
    }

    #[test]
    fn list_of_labels_selects_like_single_ones() {
        let labels: Labels = serde_json::from_str(r#"{"env":"prod","team":"a,b","note":"x,y=z"}"#).unwrap();
        for yes in ["env=prod", "env=prod,team=a,b", "team=a,b, env=prod", "note=x,y=z", "env = prod,"] {
            assert!(labels.has(&yes.parse().unwrap()), "{yes}");
        }
        for no in ["env=test", "env=prod,team=a", "env=prod,zone=1"] {
            assert!(!labels.has(&no.parse().unwrap()), "{no}");
        }
    }

    #[test]
    fn required_labels_have_one_spelling() {
        let read = |text: &str| text.parse::<RequiredLabels>().map(String::from);
        assert_eq!(read("room=a, disk=nvme,room=a,").unwrap(), "disk=nvme,room=a");
        assert_eq!(read("").unwrap(), "");
        assert_eq!(read("room=a,room=b"), Err(LabelError::Twice("room".to_owned())));
        assert_eq!(read("room=a,b"), Err(LabelError::Form("b".to_owned())));
    }

    #[test]
    fn label_patch_changes_only_named_labels() {
        let patched = |patch: &str| {
            let labels: Labels = serde_json::from_str(r#"{"a":"1","b":"2"}"#).unwrap();
            let after = serde_json::from_str::<LabelPatch>(patch).unwrap().applied(&labels)?;
            Ok::<_, LabelError>(serde_json::to_string(&after).unwrap())
        };
        assert_eq!(patched(r#"{"a":null,"c":"3"}"#).unwrap(), r#"{"b":"2","c":"3"}"#);
        assert_eq!(patched(r#"{"x":null}"#).unwrap(), r#"{"a":"1","b":"2"}"#);
        assert!(patched(r#"{"a b":"1"}"#).is_err());
    }
}
