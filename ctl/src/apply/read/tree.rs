//! The common form of YAML and TOML: values and their line numbers.

use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The path to a value from the root: keys, and indexes of list items.
pub(super) type Path = Vec<String>;

/// The maximum number of values in a file. A description of ten thousand VMs has a tenth of that; nested aliases can have more.
pub(super) const VALUES_MAX: usize = 2_000_000;

/// The maximum nesting depth, which limits recursion. No useful document is this deep.
pub(super) const DEPTH_MAX: usize = 100;

/// The fields whose value may be a mapping instead of a string: it is passed to the guest as text.
pub(super) const INLINE: [&str; 3] = ["user_data", "vendor_data", "network_config"];

/// The beginning of the first line of a cloud-config.
const CLOUD_CONFIG: &str = "#cloud-config";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fault {
    /// The file, as the user named it.
    pub(crate) file: String,
    pub(crate) line: Option<usize>,
    pub(crate) what: String,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.file, self.what),
            None => write!(f, "{}: {}", self.file, self.what),
        }
    }
}

/// A value, and the line numbers of it and everything in it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tree {
    pub(super) value: Value,
    pub(super) lines: BTreeMap<Path, usize>,
    /// The source of numbers and other values that are not strings, because `007` and `1.10` are names for people.
    pub(super) written: BTreeMap<Path, String>,
}

/// The entries whose paths begin with `key`, without it.
fn below<T: Clone>(all: &BTreeMap<Path, T>, key: &str) -> BTreeMap<Path, T> {
    let part = |(path, entry): (&Path, &T)| {
        let (first, rest) = path.split_first()?;
        (first == key).then(|| (rest.to_vec(), entry.clone()))
    };
    all.range(vec![key.to_owned()]..).map_while(part).collect()
}

impl Tree {
    /// The line of the value at `path`, or of the nearest existing parent.
    pub(super) fn line(&self, path: &[String]) -> Option<usize> {
        (0..=path.len()).rev().find_map(|length| self.lines.get(path.get(..length)?).copied())
    }

    /// The part of the tree at `key` of its root, as a separate tree.
    pub(super) fn part(&self, key: &str, value: Value) -> Self {
        Self { value, lines: below(&self.lines, key), written: below(&self.written, key) }
    }

    /// Removes the value at `path`, so that the rest can be parsed without it.
    pub(super) fn remove(&mut self, path: &[String]) -> bool {
        let Some((last, way)) = path.split_last() else { return false };
        match self.at(way) {
            Some(Value::Object(map)) => map.remove(last).is_some(),
            Some(Value::Array(list)) => match last.parse::<usize>() {
                Ok(n) if n < list.len() => {
                    list.remove(n);
                    true
                }
                _ => false,
            },
            _ => false,
        }
    }

    /// Adds a placeholder for a missing field, so that the rest can be parsed.
    pub(super) fn fill(&mut self, path: &[String], field: &str) -> bool {
        match self.at(path) {
            Some(Value::Object(map)) => map.insert(field.to_owned(), Value::String("x".to_owned())).is_none(),
            _ => false,
        }
    }

    pub(super) fn at(&mut self, path: &[String]) -> Option<&mut Value> {
        path.iter().try_fold(&mut self.value, |value, key| match value {
            Value::Object(map) => map.get_mut(key),
            Value::Array(list) => key.parse::<usize>().ok().and_then(|n| list.get_mut(n)),
            _ => None,
        })
    }
}

/// Whether the mapping is encoded binary data: `{base64: …}`.
pub(super) fn is_encoded(map: &Map<String, Value>) -> bool {
    map.len() == 1 && map.contains_key("base64")
}

/// The text for a mapping under the key `field`. user-data gets the line by which cloud-init recognises a cloud-config,
/// unless it has it. Only `## template: jinja` may come before it.
pub(super) fn as_text(field: &str, mapping: &str) -> String {
    let first = mapping.split_inclusive('\n').next().unwrap_or_default();
    let is_template = first.starts_with("##") && first.contains("template:");
    let (template, rest) = mapping.split_at(if is_template { first.len() } else { 0 });
    let needs_mark = field != "network_config" && !rest.starts_with(CLOUD_CONFIG);
    let mark = if needs_mark { format!("{CLOUD_CONFIG}\n") } else { String::new() };
    let end = if mapping.ends_with('\n') { "" } else { "\n" };
    format!("{template}{mark}{rest}{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The list is so long that a scan of all paths for each item would take many minutes.
    #[test]
    fn long_list_is_split_into_its_items() {
        let items = 0..100_000_usize;
        let name = vec!["name".to_owned()];
        let all: BTreeMap<Path, usize> = items.clone().map(|n| (vec![n.to_string(), "name".to_owned()], n)).collect();
        for n in items {
            assert_eq!(below(&all, &n.to_string()), BTreeMap::from([(name.clone(), n)]));
        }
    }
}
