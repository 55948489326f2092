//! Rules for single characters, which the parser does not have: it follows YAML 1.2, and cloud-init YAML 1.1.

use crate::user_data::{CheckError, Warning};
use std::ops::Range;
use waifud_common::text::false_space;

pub(super) const TAB: &str = "a tab; use spaces, cloud-init allows tabs only in quotes and in blocks of text";

/// The parts of a text in which any character may stand: quoted text, blocks of text and comments.
pub(super) struct Quoted(Vec<Range<usize>>);

impl Quoted {
    pub(super) fn new(mut ranges: Vec<Range<usize>>) -> Self {
        // Sorted by beginning, each with the largest end so far, because the first line of a block may contain a
        // comment.
        ranges.sort_by_key(|range| range.start);
        let mut end = 0;
        for range in &mut ranges {
            end = end.max(range.end);
            range.end = end;
        }
        Self(ranges)
    }

    fn contains(&self, at: usize) -> bool {
        let before = self.0.partition_point(|range| range.start <= at);
        before.checked_sub(1).and_then(|n| self.0.get(n)).is_some_and(|range| at < range.end)
    }
}

/// PyYAML rejects a text with any other characters (PyYAML 6 `reader.py`, `NON_PRINTABLE`).
pub(super) fn check_printable(text: &str) -> Result<(), CheckError> {
    let good = |c: char| {
        matches!(c, '\t' | '\n' | '\r' | ' '..='~' | '\u{85}' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}')
            || c >= '\u{10000}'
    };
    for (n, line) in text.split('\n').enumerate() {
        if let Some(column) = line.chars().position(|c| !good(c)) {
            let message = "a control character that YAML does not allow".to_owned();
            return Err(CheckError::Yaml { line: n + 1, column: column + 1, message });
        }
    }
    Ok(())
}

/// YAML 1.2 allows tabs as spaces in places where PyYAML fails.
pub(super) fn check_tabs(text: &str, quoted: &Quoted) -> Result<(), CheckError> {
    let Some((at, _)) = text.match_indices('\t').find(|(at, _)| !quoted.contains(*at)) else { return Ok(()) };
    let (line, column) = position(text, at);
    Err(CheckError::Yaml { line, column, message: TAB.to_owned() })
}

/// Warns about the first character that looks like a space outside of quotes.
pub(super) fn warn_of_false_space(text: &str, quoted: &Quoted) -> Option<Warning> {
    let mut named = text.char_indices().filter_map(|(at, c)| Some((at, false_space(c)?)));
    let (at, name) = named.find(|(at, _)| !quoted.contains(*at))?;
    let message = format!("{name} is part of this key or value; use an ordinary space, or put the text in quotes");
    Some(Warning::at(position(text, at).0, message))
}

/// The first character in the line that looks like a space: its column from 1, and its name.
pub(super) fn false_space_in(line: &str) -> Option<(usize, &'static str)> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    (1..).zip(line.chars()).find_map(|(column, c)| Some((column, false_space(c)?)))
}

/// Whether a value or the line begins with an expression of a template language: `name: {{ name }}`, `{% if x %}`.
pub(super) fn is_unrendered(line: &str) -> bool {
    ["{{", "{%", "{#"].iter().flat_map(|mark| line.match_indices(mark)).any(|(at, _)| {
        let before = line.get(..at).unwrap_or_default().trim_end();
        before.is_empty() || before.ends_with([':', '-', '[', ','])
    })
}

/// The line and the column of a byte, from 1.
fn position(text: &str, at: usize) -> (usize, usize) {
    let before = text.get(..at).unwrap_or_default();
    let column = 1 + before.rsplit('\n').next().unwrap_or_default().chars().count();
    (1 + before.matches('\n').count(), column)
}
