//! Reads a YAML document as cloud-init's parser does, and refuses what that parser cannot read or build.
//!
//! The parser here follows YAML 1.2, and PyYAML, which cloud-init uses, YAML 1.1. Where PyYAML is stricter, the modules
//! below add its rules: for characters, for the types of scalars, and for keys. Messages never contain text of the
//! document, because it may be a secret.

mod characters;
mod scalar;
mod tree;

pub(super) use scalar::is_number;
pub(super) use tree::{Node, Pair};

use super::{CheckError, Warning};
use characters::{Quoted, TAB, false_space_in, is_unrendered};
use granit_parser::{ErrorKind, Event, Parser, ScalarStyle, ScanError};
use std::rc::Rc;
use tree::{Builder, check_tag, fault};

/// A document that cloud-init can load.
pub(super) struct Document {
    /// None if the document is empty.
    pub(super) root: Option<Rc<Node>>,
    /// What cloud-init reads differently than it looks, sorted by line.
    pub(super) warnings: Vec<Warning>,
}

pub(super) fn parse(text: &str) -> Result<Document, CheckError> {
    characters::check_printable(text)?;
    let mut builder = Builder::default();
    let mut documents = 0_usize;
    let mut quoted = Vec::new();
    let options = granit_parser::options! { emit_anchor_events: true };
    for next in Parser::new_from_str_with_options(text, options) {
        let (event, span) = next.map_err(|error| syntax(text, &error))?;
        check_tag(&event, span)?;
        if matches!(&event, Event::Comment { .. })
            || matches!(&event, Event::Scalar { style, .. } if !matches!(style, ScalarStyle::Plain { .. }))
        {
            quoted.extend(span.byte_range());
        }
        if matches!(event, Event::DocumentStart { .. }) {
            documents += 1;
            if documents > 1 {
                return Err(fault(span, "a second document begins here; cloud-init reads one"));
            }
        }
        builder.take(event, span)?;
    }
    let quoted = Quoted::new(quoted);
    characters::check_tabs(text, &quoted)?;
    let Builder { root, mut warnings, .. } = builder;
    warnings.extend(characters::warn_of_false_space(text, &quoted));
    warnings.sort_by_key(|warning| warning.line);
    Ok(Document { root: root.filter(|root| !root.is_null()), warnings })
}

/// The parser's messages are constant texts, except for one kind, which is replaced.
fn syntax(text: &str, error: &ScanError) -> CheckError {
    let (line, column) = (error.marker().line(), error.marker().col() + 1);
    if matches!(error.kind(), ErrorKind::UnclosedQuotedScalar) {
        return CheckError::Yaml { line, column, message: "this quote is not closed".to_owned() };
    }
    let line_at = |n: usize| n.checked_sub(1).and_then(|n| text.split('\n').nth(n)).unwrap_or_default();
    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
    // The parser reports the line that it cannot read, or the next one.
    let near = [line, line.saturating_sub(1)];
    if let Some(line) = near.into_iter().find(|n| is_unrendered(line_at(*n))) {
        return CheckError::Unrendered { line };
    }
    let has_tab = |line: &str| line.get(..indent(line)).is_some_and(|start| start.contains('\t'));
    if let Some(line) = near.into_iter().find(|n| has_tab(line_at(*n))) {
        return CheckError::Yaml { line, column: 1, message: TAB.to_owned() };
    }
    // A value may go on over several lines before the parser notices that its key was none.
    let before = [line, line.saturating_sub(1), line.saturating_sub(2)];
    if let Some((line, (column, name))) = before.into_iter().find_map(|n| Some((n, false_space_in(line_at(n))?))) {
        let message = format!("{name} stands here; use an ordinary space");
        return CheckError::Yaml { line, column, message };
    }
    let message = match error.kind() {
        ErrorKind::Custom(_) => "it cannot be read here".to_owned(),
        kind => kind.to_string(),
    };
    CheckError::Yaml { line, column, message }
}
