//! Builds the tree of a YAML document from the parser's events, and refuses what cloud-init's parser cannot build.
//!
//! Aliases are links to the value that they stand for, so they cost nothing, and a search never follows them.

use super::scalar::{Plain, is_tag_valid};
use crate::user_data::{CheckError, Warning, key_name};
use granit_parser::{Event, ScalarStyle, Span};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// The maximum nesting. No real configuration is deeper, and PyYAML, which is recursive, fails some hundred levels
/// later.
const DEPTH: usize = 100;

pub(crate) type Pair = (Rc<Node>, Rc<Node>);

/// A value, and where it begins.
pub(crate) struct Node {
    pub(crate) line: usize,
    column: usize,
    value: Value,
}

enum Value {
    /// A scalar without quotes and tag, which may be a number or a date.
    Plain(String),
    Text(String),
    Sequence(Vec<Rc<Node>>),
    Mapping(Vec<Pair>),
    Alias(Rc<Node>),
}

impl Node {
    /// The value that an alias stands for, or the node itself.
    fn target(&self) -> &Self {
        if let Value::Alias(target) = &self.value { target } else { self }
    }

    pub(crate) fn is_alias(&self) -> bool {
        matches!(self.value, Value::Alias(_))
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.target().value {
            Value::Plain(text) | Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The text of a scalar without quotes.
    pub(crate) fn plain(&self) -> Option<&str> {
        if let Value::Plain(text) = &self.target().value { Some(text) } else { None }
    }

    pub(crate) fn is_null(&self) -> bool {
        self.plain().is_some_and(|text| Plain::of(text) == Plain::Null)
    }

    pub(crate) fn items(&self) -> Option<&[Rc<Self>]> {
        if let Value::Sequence(items) = &self.target().value { Some(items) } else { None }
    }

    pub(crate) fn pairs(&self) -> Option<&[Pair]> {
        if let Value::Mapping(pairs) = &self.target().value { Some(pairs) } else { None }
    }

    /// The key `name` and its value. Of several, cloud-init's parser uses the last one.
    pub(crate) fn entry(&self, name: &str) -> Option<(&Self, &Self)> {
        let found = self.pairs()?.iter().rev().find(|(key, _)| key.text() == Some(name));
        found.map(|(key, value)| (&**key, &**value))
    }

    /// Whether the mapping gets more keys from others.
    pub(crate) fn merges(&self) -> bool {
        self.entry("<<").is_some()
    }

    /// The line of the first scalar in this value for which `wanted` is true.
    pub(crate) fn find(&self, wanted: &dyn Fn(&str) -> bool) -> Option<usize> {
        match &self.value {
            Value::Plain(text) | Value::Text(text) => wanted(text).then_some(self.line),
            Value::Sequence(items) => items.iter().find_map(|item| item.find(wanted)),
            Value::Mapping(pairs) => pairs.iter().find_map(|(_, value)| value.find(wanted)),
            Value::Alias(_) => None,
        }
    }

    fn refuse(&self, reason: &'static str) -> CheckError {
        CheckError::Unloadable { line: self.line, column: self.column, reason }
    }

    /// Fails if the node is a scalar that cannot be a value.
    fn check_value(&self) -> Result<(), CheckError> {
        match self.plain_type() {
            Some(Plain::Merge | Plain::Equals) => Err(self.refuse("put this sign in quotes")),
            Some(Plain::WrongDate) => Err(self.refuse("this date does not exist; put it in quotes if it is a text")),
            _ => Ok(()),
        }
    }

    /// The type of a scalar that stands here without quotes.
    fn plain_type(&self) -> Option<Plain> {
        if let Value::Plain(text) = &self.value { Some(Plain::of(text)) } else { None }
    }
}

#[derive(Default)]
pub(super) struct Builder {
    open: Vec<Open>,
    anchors: BTreeMap<usize, Rc<Node>>,
    anchor_names: BTreeSet<String>,
    pub(super) root: Option<Rc<Node>>,
    pub(super) warnings: Vec<Warning>,
}

/// A sequence or a mapping that is not complete.
struct Open {
    line: usize,
    column: usize,
    anchor: usize,
    is_mapping: bool,
    /// The items, or keys and values in turn.
    children: Vec<Rc<Node>>,
}

impl Builder {
    pub(super) fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), CheckError> {
        let line = span.start.line();
        let column = span.start.col() + 1;
        match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
                let text = value.into_owned();
                let value = if is_plain { Value::Plain(text) } else { Value::Text(text) };
                self.add(Node { line, column, value }, anchor_id);
            }
            Event::Alias { anchor_id, .. } => {
                let Some(target) = self.anchors.get(&anchor_id) else {
                    return Err(fault(span, "an alias for the value that contains it"));
                };
                let value = Value::Alias(Rc::clone(target));
                self.add(Node { line, column, value }, 0);
            }
            // YAML allows this, but PyYAML does not (6.0 `composer.py`, `compose_node`).
            Event::Anchor { name, .. } if !self.anchor_names.insert(name.clone().into_owned()) => {
                return Err(fault(span, "there is another anchor with this name"));
            }
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. }
                if self.open.len() < DEPTH =>
            {
                let is_mapping = matches!(event, Event::MappingStart { .. });
                self.open.push(Open { line, column, anchor: anchor_id, is_mapping, children: Vec::new() });
            }
            Event::SequenceStart { .. } | Event::MappingStart { .. } => {
                return Err(fault(span, "it is nested too deeply"));
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                if let Some(open) = self.open.pop() {
                    self.close(open)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds a complete value to what contains it.
    fn add(&mut self, node: Node, anchor: usize) {
        let node = Rc::new(node);
        if anchor > 0 {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        match self.open.last_mut() {
            Some(open) => open.children.push(node),
            None => self.root = Some(node),
        }
    }

    fn close(&mut self, open: Open) -> Result<(), CheckError> {
        let Open { line, column, anchor, is_mapping, children } = open;
        let value = if is_mapping {
            let mut children = children.into_iter();
            let pairs = std::iter::from_fn(|| Some((children.next()?, children.next()?))).collect::<Vec<_>>();
            pairs.iter().try_for_each(|(key, value)| check_pair(key, value, (line, column)))?;
            self.warn_of_keys(&pairs);
            Value::Mapping(pairs)
        } else {
            children.iter().try_for_each(|item| item.check_value())?;
            Value::Sequence(children)
        };
        self.add(Node { line, column, value }, anchor);
        Ok(())
    }

    fn warn_of_keys(&mut self, pairs: &[Pair]) {
        let mut lines = BTreeMap::new();
        for (key, _) in pairs {
            // `<<` may occur more than once.
            let Some(name) = key.text().filter(|name| *name != "<<") else { continue };
            if let Some(first) = lines.insert(name, key.line) {
                let message = format!("{} is on line {first} already; cloud-init keeps only the last", key_name(name));
                self.warnings.push(Warning::at(key.line, message));
            }
        }
        // Since 23.3, cloud-init writes the configuration as JSON with sorted keys (`cloudinit/stages.py`,
        // `consume_data`), and Python cannot sort texts and numbers together.
        let is_number = |key: &Rc<Node>| matches!(key.plain().map(Plain::of), Some(Plain::Number | Plain::Null));
        if let Some((key, _)) = pairs.iter().find(|(key, _)| is_number(key))
            && pairs.iter().any(|(key, _)| !is_number(key) && key.text() != Some("<<"))
        {
            let message = "to YAML this key is no text, but others next to it are, and new versions of cloud-init \
                           fail on that; put it in quotes";
            self.warnings.push(Warning::at(key.line, message));
        }
    }
}

/// Fails if PyYAML cannot build the pair. `mapping` is where its mapping begins.
fn check_pair(key: &Node, value: &Node, mapping: (usize, usize)) -> Result<(), CheckError> {
    if key.text().is_none() {
        // `{{ name }}` is a mapping with a mapping as its key.
        let is_template = key.pairs().is_some() && (key.line, key.column) == (mapping.0, mapping.1 + 1);
        return Err(if is_template {
            CheckError::Unrendered { line: key.line }
        } else {
            key.refuse("a key must be a text, not a list or a mapping")
        });
    }
    match key.plain_type() {
        Some(Plain::Merge) => {
            let is_mapping = |node: &Node| node.pairs().is_some();
            let merges = is_mapping(value) || value.items().is_some_and(|items| items.iter().all(|i| is_mapping(i)));
            return if merges { Ok(()) } else { Err(value.refuse("`<<` must be followed by a mapping")) };
        }
        // Python builds such a key, but new versions of cloud-init cannot write it as JSON.
        Some(Plain::Date) => return Err(key.refuse("this key is a date to YAML; put it in quotes")),
        Some(Plain::WrongDate) => key.check_value()?,
        _ => {}
    }
    value.check_value()
}

pub(super) fn fault(span: Span, message: &str) -> CheckError {
    CheckError::Yaml { line: span.start.line(), column: span.start.col() + 1, message: message.to_owned() }
}

pub(super) fn check_tag(event: &Event<'_>, span: Span) -> Result<(), CheckError> {
    match event.tag() {
        Some(tag) if !is_tag_valid(tag, event) => {
            let at = span.tag_start().map_or(span, Span::empty);
            Err(fault(at, "a tag that cloud-init does not know"))
        }
        _ => Ok(()),
    }
}
