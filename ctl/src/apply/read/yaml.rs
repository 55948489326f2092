//! Parses YAML into trees, one for each document.
//!
//! Scalars follow the core schema of YAML 1.2. Mappings that are user-data or network-config are kept as their source
//! text instead, because cloud-init follows YAML 1.1, where `0644` and `yes` have another meaning. Aliases in this text
//! are replaced if their anchors are outside of it.

use super::tree::{DEPTH_MAX, Fault, INLINE, Path, Tree, VALUES_MAX, as_text, is_encoded};
use granit_parser::{Event, Parser, ScalarStyle, Span, StructureStyle};
use serde_json::{Map, Number, Value};
use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

/// The key that copies the fields of other mappings (yaml.org/type/merge.html).
const MERGE: &str = "<<";

/// Parses all documents in `text`, whose lines end with `\n`; skips empty ones.
pub(super) fn read(file: &str, text: &str) -> Result<Vec<Tree>, Fault> {
    let mut reader = Reader {
        file,
        text,
        line_starts: std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect(),
        trees: Vec::new(),
        lines: BTreeMap::new(),
        written: BTreeMap::new(),
        open: Vec::new(),
        anchors: HashMap::new(),
        resolved: Vec::new(),
        values: 0,
    };
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| reader.fault(error.marker().line(), error.kind().to_string()))?;
        reader.take(event, span)?;
    }
    Ok(reader.trees)
}

struct Reader<'a> {
    file: &'a str,
    text: &'a str,
    /// The byte where each line begins.
    line_starts: Vec<usize>,
    trees: Vec<Tree>,
    /// The line numbers of the current document.
    lines: BTreeMap<Path, usize>,
    /// The source of the values in it that are not strings.
    written: BTreeMap<Path, String>,
    open: Vec<Open>,
    anchors: HashMap<usize, Anchored>,
    /// Aliases in mappings that are kept as text, with their values: those whose anchors are elsewhere. In the order of the text.
    resolved: Vec<(Range<usize>, String)>,
    values: usize,
}

/// A mapping or a sequence that is not complete.
struct Open {
    into: Filling,
    anchor: usize,
    /// The start: byte, line, column.
    start: (usize, usize, usize),
    flow: bool,
    last_line: usize,
    /// The texts of its parts, if an alias may need them: keys and values, or items.
    parts: Option<Vec<String>>,
}

enum Filling {
    Sequence(Vec<Value>),
    Mapping {
        map: Map<String, Value>,
        /// The key whose value comes next, if any.
        key: Option<String>,
        /// The fields of merged mappings. Those of the mapping itself override them.
        merged: Map<String, Value>,
    },
}

struct Node {
    value: Value,
    anchor: usize,
    /// The byte where it begins.
    at: usize,
    first_line: usize,
    last_line: usize,
    /// Its YAML text on one line, if an alias may need it.
    text: Option<String>,
}

/// A value that aliases can refer to.
#[derive(Clone)]
struct Anchored {
    value: Value,
    at: usize,
    text: String,
}

impl Reader<'_> {
    fn fault(&self, line: usize, what: impl Into<String>) -> Fault {
        Fault { file: self.file.to_owned(), line: Some(line), what: what.into() }
    }

    fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), Fault> {
        let first_line = span.start.line();
        let at = span.start.byte_offset().unwrap_or(0);
        match event {
            Event::DocumentStart { .. } => {
                self.lines.clear();
                self.written.clear();
                self.anchors.clear();
                self.resolved.clear();
            }
            Event::Scalar { value: source, style, anchor_id: anchor, tag, .. } => {
                let tag = tag.as_ref().map(|tag| tag.suffix());
                let is_text = !matches!(style, ScalarStyle::Plain { .. }) || tag == Some("str");
                let text = self.needs_text(anchor).then(|| on_one_line(&source, is_text, tag == Some("binary")));
                let value = if is_text { Value::String(source.to_string()) } else { plain(&source) };
                if !value.is_string() {
                    self.written.insert(self.path(), source.into_owned());
                }
                self.node(Node { value, anchor, at, first_line, last_line: last_line(span), text })?;
            }
            Event::Alias { anchor_id, .. } => {
                let Some(Anchored { value, at: anchor_at, text }) = self.anchors.get(&anchor_id).cloned() else {
                    return Err(self.fault(first_line, "an alias to a value that is not complete yet"));
                };
                self.values += count(&value);
                if self.inline_start().is_some_and(|start| anchor_at < start) {
                    self.resolved.push((span.byte_range().unwrap_or_default(), text.clone()));
                }
                let value = match value {
                    Value::Object(map) => self.mapping(map, |_| text.clone()),
                    value => value,
                };
                self.node(Node { value, anchor: 0, at, first_line, last_line: first_line, text: Some(text) })?;
            }
            Event::SequenceStart { style, anchor_id, .. } => {
                self.begin(Filling::Sequence(Vec::new()), style, anchor_id, span)?
            }
            Event::MappingStart { style, anchor_id, .. } => {
                let into = Filling::Mapping { map: Map::new(), key: None, merged: Map::new() };
                self.begin(into, style, anchor_id, span)?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.end(span)?,
            _ => {}
        }
        Ok(())
    }

    /// Whether an alias may need the text of the next value, which has this anchor or none.
    fn needs_text(&self, anchor: usize) -> bool {
        anchor > 0 || self.open.last().is_some_and(|open| open.parts.is_some())
    }

    fn begin(&mut self, into: Filling, style: StructureStyle, anchor: usize, span: Span) -> Result<(), Fault> {
        let line = span.start.line();
        if self.open.len() == DEPTH_MAX {
            return Err(self.fault(line, "it is nested too deeply"));
        }
        let start = (span.start.byte_offset().unwrap_or(0), line, span.start.col());
        let parts = self.needs_text(anchor).then(Vec::new);
        self.open.push(Open { into, anchor, start, flow: style == StructureStyle::Flow, last_line: line, parts });
        Ok(())
    }

    fn end(&mut self, span: Span) -> Result<(), Fault> {
        let Some(Open { into, anchor, start, flow, last_line, parts }) = self.open.pop() else { return Ok(()) };
        // For a block, the parser reports the end where the next value starts; for a flow mapping, at the bracket.
        let last_line = if flow { span.end.line() } else { last_line };
        let (value, text) = match into {
            Filling::Sequence(list) => (Value::Array(list), parts.map(|items| format!("[{}]", items.join(", ")))),
            Filling::Mapping { mut map, mut merged, .. } => {
                merged.append(&mut map);
                let fields = |parts: Vec<String>| {
                    let fields: Vec<_> = parts.chunks(2).map(|field| field.join(": ")).collect();
                    format!("{{{}}}", fields.join(", "))
                };
                let value = self.mapping(merged, |reader| {
                    if flow {
                        reader.source(start.0..span.end.byte_offset().unwrap_or(start.0))
                    } else {
                        reader.block(start, last_line)
                    }
                });
                (value, parts.map(fields))
            }
        };
        self.node(Node { value, anchor, at: start.0, first_line: start.1, last_line, text })
    }

    /// The value of a mapping: its text if it is user-data or network-config. An empty one means that there is none.
    fn mapping(&self, map: Map<String, Value>, text: impl FnOnce(&Self) -> String) -> Value {
        match self.awaited().filter(|key| INLINE.contains(key)) {
            Some(_) if map.is_empty() => Value::Null,
            Some(key) if !is_encoded(&map) => Value::String(as_text(key, &text(self))),
            _ => Value::Object(map),
        }
    }

    /// Where the outermost mapping begins that is kept as text and not complete yet.
    fn inline_start(&self) -> Option<usize> {
        let is_inline = |open: &Open| match &open.into {
            Filling::Mapping { key: Some(key), .. } => INLINE.contains(&key.as_str()),
            _ => false,
        };
        let parent = self.open.iter().position(is_inline)?;
        self.open.get(parent + 1).map(|open| open.start.0)
    }

    /// The source text of a range, with the values of aliases whose anchors are elsewhere.
    fn source(&self, range: Range<usize>) -> String {
        let (mut text, mut at) = (String::new(), range.start);
        let first = self.resolved.partition_point(|(alias, _)| alias.start < range.start);
        for (alias, value) in self.resolved[first..].iter().take_while(|(alias, _)| alias.end <= range.end) {
            text.push_str(self.text.get(at..alias.start).unwrap_or_default());
            text.push_str(value);
            at = alias.end;
        }
        text.push_str(self.text.get(at..range.end).unwrap_or_default());
        text
    }

    fn line_start(&self, line: usize) -> usize {
        self.line_starts.get(line - 1).copied().unwrap_or(self.text.len())
    }

    /// The lines of a block mapping and the comments above it, moved to the left by its indentation. A comment can be
    /// `## template: jinja`, which changes what the mapping means.
    fn block(&self, (_, first, indent): (usize, usize, usize), last: usize) -> String {
        let key_line = self.lines.get(&self.path()).copied().unwrap_or(first);
        let is_comment = |line: &usize| {
            let text = self.text.get(self.line_start(*line)..self.line_start(line + 1)).unwrap_or_default();
            text.trim_start().starts_with('#')
        };
        let first = (key_line + 1..first).find(is_comment).unwrap_or(first);
        let moved = |line: &str| {
            let spaces = line.bytes().take(indent).take_while(|byte| *byte == b' ').count();
            line.get(spaces..).unwrap_or_default().to_owned()
        };
        self.source(self.line_start(first)..self.line_start(last + 1)).split_inclusive('\n').map(moved).collect()
    }

    /// The key whose value is being parsed.
    fn awaited(&self) -> Option<&str> {
        match self.open.last() {
            Some(Open { into: Filling::Mapping { key: Some(key), .. }, .. }) => Some(key),
            _ => None,
        }
    }

    fn path(&self) -> Path {
        let step = |open: &Open| match &open.into {
            Filling::Sequence(list) => list.len().to_string(),
            Filling::Mapping { key, .. } => key.clone().unwrap_or_default(),
        };
        self.open.iter().map(step).collect()
    }

    fn node(&mut self, Node { value, anchor, at, first_line: line, last_line, text }: Node) -> Result<(), Fault> {
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(self.fault(line, format!("more than {VALUES_MAX} values")));
        }
        if anchor > 0 {
            let text = text.clone().unwrap_or_default();
            self.anchors.insert(anchor, Anchored { value: value.clone(), at, text });
        }
        let path = self.path();
        let is_in_text = self.inline_start().is_some();
        let fault = |what: String| Fault { file: self.file.to_owned(), line: Some(line), what };
        let Some(open) = self.open.last_mut() else {
            self.lines.insert(Vec::new(), line);
            let lines = std::mem::take(&mut self.lines);
            let written = std::mem::take(&mut self.written);
            if !value.is_null() {
                self.trees.push(Tree { value, lines, written });
            }
            return Ok(());
        };
        open.last_line = open.last_line.max(last_line);
        if let Some(parts) = &mut open.parts {
            parts.extend(text);
        }
        match &mut open.into {
            Filling::Sequence(list) => {
                self.lines.insert(path, line);
                list.push(value);
            }
            Filling::Mapping { map, key: awaited, merged } => match awaited.take() {
                Some(key) if key == MERGE => {
                    let mappings = if let Value::Array(list) = value { list } else { vec![value] };
                    for mapping in mappings {
                        match mapping {
                            Value::Object(fields) => fields.into_iter().for_each(|(key, value)| {
                                merged.entry(key).or_insert(value);
                            }),
                            // It may be an alias to other user-data, which is text here but a mapping for cloud-init.
                            _ if is_in_text => {}
                            _ => return Err(fault(format!("{MERGE} needs a mapping, or a list of mappings"))),
                        }
                    }
                }
                Some(key) => {
                    map.insert(key, value);
                }
                None => {
                    let key = match value {
                        Value::String(key) => key,
                        Value::Bool(_) | Value::Number(_) | Value::Null => value.to_string(),
                        Value::Array(_) | Value::Object(_) => return Err(fault("a key must be one word".to_owned())),
                    };
                    if map.contains_key(&key) {
                        return Err(fault(format!("{key:?} appears twice")));
                    }
                    // The line of a value is the line of its key.
                    let mut path = path;
                    path.pop();
                    path.push(key.clone());
                    self.lines.insert(path, line);
                    *awaited = Some(key);
                }
            },
        }
        Ok(())
    }
}

/// A scalar on one line, as part of a flow collection. Keeps unquoted numbers and dates as they are written.
fn on_one_line(source: &str, is_text: bool, is_binary: bool) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '/' | '+' | '-' | '~' | '<');
    match source {
        "" if !is_text => "~".to_owned(),
        _ if !is_text && source.chars().all(is_plain) => source.to_owned(),
        // A JSON string is a quoted scalar.
        _ => format!("{}{}", if is_binary { "!!binary " } else { "" }, Value::from(source)),
    }
}

/// The last line of a scalar. The parser reports the end of a block scalar at the start of the next line.
fn last_line(span: Span) -> usize {
    let (start, end) = (span.start.line(), span.end.line());
    if span.end.col() == 0 && end > start { end - 1 } else { end }
}

fn count(value: &Value) -> usize {
    1 + match value {
        Value::Array(list) => list.iter().map(count).sum(),
        Value::Object(map) => map.values().map(count).sum(),
        _ => 0,
    }
}

/// An unquoted scalar, by the core schema (YAML 1.2.2, 10.3.2). Numbers that JSON cannot represent stay strings.
fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    let digits = text.trim_prefix(['-', '+']);
    let integer = match (text.strip_prefix("0x"), text.strip_prefix("0o")) {
        (Some(hex), _) => u64::from_str_radix(hex, 16).ok().map(Number::from),
        (_, Some(octal)) => u64::from_str_radix(octal, 8).ok().map(Number::from),
        _ if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) => {
            let unsigned = text.trim_prefix('+');
            unsigned.parse::<u64>().map(Number::from).or_else(|_| unsigned.parse::<i64>().map(Number::from)).ok()
        }
        _ => None,
    };
    let float = || {
        let shaped = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.')
            && digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'-' | b'+'));
        if shaped { text.parse().ok().and_then(Number::from_f64) } else { None }
    };
    integer.or_else(float).map_or_else(|| Value::String(text.to_owned()), Value::Number)
}

#[cfg(test)]
mod tests;
