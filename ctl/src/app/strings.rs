//! Finds the strings of a Compose file and the variables in them, without knowing what they mean. Pure.

use granit_parser::{Event, Parser};

/// The strings of a YAML file.
#[derive(Debug, Default)]
pub(super) struct Strings {
    /// Without the keys of mappings. A build without a context adds its default, `.`.
    pub(super) values: Vec<String>,
    /// The value of `name` at the top.
    pub(super) name: Option<String>,
}

enum Within {
    Sequence,
    BeforeKey,
    BeforeValue { key: String },
}

/// Ends at a syntax error, which Compose will report.
pub(super) fn of_yaml(text: &str) -> Strings {
    let mut found = Strings::default();
    let mut open = Vec::new();
    let mut builds_without_context = 0_i32;
    for (event, _) in Parser::new_from_str(text).map_while(Result::ok) {
        let scalar = match event {
            Event::MappingStart { .. } => {
                open.push(Within::BeforeKey);
                continue;
            }
            Event::SequenceStart { .. } => {
                open.push(Within::Sequence);
                continue;
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                open.pop();
                None
            }
            Event::Scalar { value, .. } => Some(value.to_string()),
            Event::Alias { .. } => None,
            _ => continue,
        };
        let is_top = open.len() == 1;
        let Some(within) = open.last_mut() else { continue };
        match within {
            Within::BeforeKey => *within = Within::BeforeValue { key: scalar.unwrap_or_default() },
            Within::BeforeValue { key } => {
                if is_top && key == "name" {
                    found.name.clone_from(&scalar);
                }
                builds_without_context += i32::from(key == "build" && scalar.is_none()) - i32::from(key == "context");
                found.values.extend(scalar);
                *within = Within::BeforeKey;
            }
            Within::Sequence => found.values.extend(scalar),
        }
    }
    found.values.extend((builds_without_context > 0).then(|| ".".to_owned()));
    found
}

/// The plain `KEY=VALUE` lines of a file such as `.env`.
pub(super) fn of_env_file(text: &str) -> Vec<(String, String)> {
    let pair = |line: &str| {
        let (key, value) = line.trim().trim_prefix("export ").split_once('=')?;
        let value = value.trim();
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => value[1..].split(quote).next()?,
            _ => value.split(" #").next()?.trim_end(),
        };
        Some((key.trim().to_owned(), value.to_owned()))
    };
    text.lines().filter_map(pair).collect()
}

/// Replaces `$NAME`, `${NAME}` and `${NAME:-default}`. Calls `value` for every variable that the text mentions.
pub(super) fn expand(text: &str, value: &mut dyn FnMut(&str) -> Option<String>) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            expanded.push('$');
            rest = after;
            continue;
        }
        let braced = after.strip_prefix('{');
        let inner = braced.unwrap_or(after);
        let (name, tail) =
            inner.split_at(inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(inner.len()));
        let (modifier, tail) = if braced.is_some() { until_closed(tail) } else { ("", tail) };
        let found = value(name).filter(|found| !(found.is_empty() && modifier.starts_with(':')));
        let other = expand(modifier.trim_prefix(':'), value);
        expanded.push_str(match (&found, other.split_at_checked(1)) {
            (None, Some(("-", other))) | (Some(_), Some(("+", other))) => other,
            _ => found.as_deref().unwrap_or_default(),
        });
        rest = tail;
    }
    expanded + rest
}

/// The texts before and after the brace that closes an open one.
fn until_closed(text: &str) -> (&str, &str) {
    let mut depth = 0_usize;
    for (at, brace) in text.match_indices(['{', '}']) {
        match (brace, depth) {
            ("}", 0) => return (&text[..at], &text[at + 1..]),
            ("}", _) => depth -= 1,
            _ => depth += 1,
        }
    }
    ("", text)
}
