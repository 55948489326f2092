//! The grammar of labels that people type. The panel has it in `logic/labels.js`, and both are tested with `examples.json`.
//!
//! A label ends with its line, or at a comma that another `key=` follows. Spaces around keys and values do not count. A value in
//! double quotes is taken as it is, and `""` in it is one quote.

use super::{LabelError, Labels, check};
use std::{collections::BTreeMap, str::FromStr};

fn is_key(text: &str) -> bool {
    check(text.trim(), "").is_ok()
}

/// The keys of a line, each with the text of its value.
fn pairs(line: &str) -> Result<Vec<(&str, String)>, LabelError> {
    let (mut all, mut is_in_quotes) = (Vec::<(&str, String)>::new(), false);
    for part in line.split(',') {
        let begun = part.split_once('=').filter(|(key, _)| all.is_empty() || (!is_in_quotes && is_key(key)));
        match (begun, all.last_mut()) {
            (Some((key, value)), _) => all.push((key.trim(), value.trim_start().to_owned())),
            (None, Some((_, value))) => value.extend([",", part]),
            (None, None) => return Err(LabelError::Form(part.trim().chars().take(80).collect())),
        }
        let is_quoted = all.last().is_some_and(|(_, value)| value.starts_with('"'));
        is_in_quotes ^= is_quoted && part.matches('"').count() % 2 == 1;
    }
    Ok(all)
}

/// None if the text can be understood in two ways.
fn value(text: &str) -> Option<String> {
    let text = text.trim_end_matches(|c: char| c == ',' || c.is_whitespace());
    if let Some(quoted) = text.strip_prefix('"') {
        let inner = quoted.strip_suffix('"').filter(|inner| !inner.replace("\"\"", "").contains('"'))?;
        return Some(inner.replace("\"\"", "\""));
    }
    let ends_with_key =
        |text: &str| text.trim_end().rsplit_once(char::is_whitespace).is_some_and(|(_, key)| is_key(key));
    (!text.split('=').rev().skip(1).any(ends_with_key)).then(|| text.to_owned())
}

impl FromStr for Labels {
    type Err = LabelError;

    /// Refuses an empty text, because no labels select all VMs.
    fn from_str(text: &str) -> Result<Self, LabelError> {
        let mut all = BTreeMap::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            for (key, text) in pairs(line)? {
                check(key, "")?;
                let value = value(&text).ok_or_else(|| LabelError::Unclear(key.to_owned()))?;
                if all.insert(key.to_owned(), value.clone()).is_some_and(|other| other != value) {
                    return Err(LabelError::Twice(key.to_owned()));
                }
            }
        }
        if all.is_empty() { Err(LabelError::Form(String::new())) } else { all.try_into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn examples_are_read_or_refused() {
        let examples: Vec<(String, Value)> = serde_json::from_str(include_str!("examples.json")).unwrap();
        for (text, wanted) in examples {
            match (text.parse::<Labels>(), wanted.as_str()) {
                (Err(error), Some(why)) => assert!(error.to_string().contains(why), "{text}: {error}"),
                (read, _) => assert_eq!(json!(read.unwrap()), wanted, "{text}"),
            }
        }
        assert!(" \n".parse::<Labels>().is_err());
    }
}
