//! The filter language for VMs. The API, the command line and the panel's search box all use it.
//!
//! A VM matches if it meets all terms: `node=n1 status=running label.env=prod web`. A value with spaces needs double
//! quotes. A word without a key matches part of the name, or with `*` the whole name: `web-*`. A [`Filter`] is parsed
//! from text and has a canonical text form. This module does not fetch VMs.

use crate::{safety::SafetyState, vm::Vm};
use std::{fmt, str::FromStr};
use waifud_model::{
    ids::VmId,
    labels::Label,
    name::{NodeName, TemplateName},
    observed::VmState,
};

/// The maximum length of a filter, in bytes: much more than a person types, and harmless for a server.
const MAX: usize = 4096;

/// A filter for VMs. The empty filter matches all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    terms: Vec<Term>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Term {
    /// `node=n1`: the VM is placed on this node.
    Node(NodeName),
    /// `status=running`: the VM's last reported state. VMs of silent nodes match only `unknown`.
    Status(VmState),
    /// `template=debian-12`: the VM was created from this template.
    Template(TemplateName),
    /// `label.env=prod`: the VM has this label. `label.env=prod,team=web`: it has both.
    Label(Label),
    /// `web`: the VM's name contains this text. `web-*`: it matches this pattern.
    Name(String),
    /// `id=ec2…`: the VM has this id.
    Id(VmId),
    /// `safety=short`: the VM has this state in `waifuctl safety`.
    Safety(SafetyState),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("the filter is longer than {MAX} bytes")]
    TooLong,
    #[error("a \" is missing in the filter")]
    Quote,
    #[error("{0:?} cannot be filtered by; there are id, node, safety, status, template and label.<key>")]
    Key(String),
    #[error("{key}: {why}")]
    Value {
        key: String,
        /// What was expected.
        why: String,
    },
}

impl Filter {
    #[must_use]
    pub fn and(mut self, term: Term) -> Self {
        self.terms.push(term);
        self
    }

    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// Whether [`Self::matches`] needs the VM's safety.
    pub fn asks_for_safety(&self) -> bool {
        self.terms.iter().any(|term| matches!(term, Term::Safety(_)))
    }

    pub fn matches(&self, vm: &Vm, safety: Option<SafetyState>) -> bool {
        self.terms.iter().all(|term| match term {
            Term::Node(node) => vm.node == *node,
            Term::Status(state) if vm.status.silent.is_some() => *state == VmState::Unknown,
            Term::Status(state) => vm.status.state == *state,
            Term::Template(template) => vm.template.name == *template,
            Term::Id(id) => vm.id == *id,
            Term::Safety(state) => safety == Some(*state),
            Term::Label(label) => vm.labels.has(label),
            Term::Name(part) => names(part, vm.name.as_str()),
        })
    }
}

impl FromIterator<Term> for Filter {
    fn from_iter<I: IntoIterator<Item = Term>>(terms: I) -> Self {
        Self { terms: terms.into_iter().collect() }
    }
}

/// Whether a word of a filter selects this name: with `*`, which stands for any characters, the word must match the
/// whole name; otherwise the name must contain it.
pub fn names(word: &str, name: &str) -> bool {
    let Some((first, rest)) = word.split_once('*') else { return name.contains(word) };
    let Some(mut left) = name.strip_prefix(first) else { return false };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        // The first match leaves the most text for the parts after it.
        let Some((_, after)) = left.split_once(part) else { return false };
        left = after;
    }
    left.ends_with(last)
}

/// Splits at spaces outside quotes, and removes the quotes.
fn split(text: &str) -> Result<Vec<String>, FilterError> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quoted = false;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            '\\' if quoted => word.get_or_insert_default().extend(chars.next()),
            c if c.is_whitespace() && !quoted => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    if quoted { Err(FilterError::Quote) } else { Ok(words) }
}

fn value<T: FromStr<Err: fmt::Display>>(key: &str, text: &str) -> Result<T, FilterError> {
    text.parse().map_err(|e: T::Err| FilterError::Value { key: key.to_owned(), why: e.to_string() })
}

fn term(word: String) -> Result<Term, FilterError> {
    let Some((key, text)) = word.split_once('=') else { return Ok(Term::Name(word)) };
    match key {
        "id" => value(key, text).map(Term::Id),
        "node" => value(key, text).map(Term::Node),
        "status" => value(key, text).map(Term::Status).map_err(|_| FilterError::Value {
            key: key.to_owned(),
            why: format!("{text:?} is not a status; there are {}", VmState::words().join(", ")),
        }),
        "safety" => value(key, text).map(Term::Safety),
        "template" => value(key, text).map(Term::Template),
        _ => match key.strip_prefix("label.") {
            Some(label) => value(key, &format!("{label}={text}")).map(Term::Label),
            None => Err(FilterError::Key(key.chars().take(80).collect())),
        },
    }
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        if text.len() > MAX {
            return Err(FilterError::TooLong);
        }
        split(text)?.into_iter().map(term).collect()
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, text) = match self {
            Self::Node(node) => ("node=".to_owned(), node.to_string()),
            Self::Id(id) => ("id=".to_owned(), id.to_string()),
            Self::Status(state) => ("status=".to_owned(), state.to_string()),
            Self::Safety(state) => ("safety=".to_owned(), state.to_string()),
            Self::Template(template) => ("template=".to_owned(), template.to_string()),
            Self::Label(label) => (format!("label.{}=", label.key), label.value.clone()),
            Self::Name(part) => (String::new(), part.clone()),
        };
        if text.is_empty() || text.contains(|c: char| c.is_whitespace() || c == '"' || c == '\\') {
            write!(f, "{key}\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        } else {
            write!(f, "{key}{text}")
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, term) in self.terms.iter().enumerate() {
            write!(f, "{}{term}", if n == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::tests::vm;

    #[test]
    fn filters_round_trip_in_canonical_form() {
        for (text, canonical) in [
            ("", ""),
            ("  node=n1   web ", "node=n1 web"),
            ("status=running label.env=prod", "status=running label.env=prod"),
            ("label.team=\"two words\"", "label.team=\"two words\""),
            (r#"label.q="a \"b\" \\ c""#, r#"label.q="a \"b\" \\ c""#),
            ("label.empty=", "label.empty=\"\""),
            ("label.sum=a=b", "label.sum=a=b"),
        ] {
            let filter: Filter = text.parse().unwrap();
            assert_eq!(filter.to_string(), canonical);
            assert_eq!(canonical.parse(), Ok(filter));
        }
        for bad in ["node=N1", "status=walking", "colour=red", "label.x=\"", "label.=x", &"x".repeat(MAX + 1)] {
            assert!(bad.parse::<Filter>().is_err(), "{bad}");
        }
    }

    #[test]
    fn star_stands_for_any_characters() {
        for (word, name) in [("*", ""), ("*", "a"), ("a*", "a"), ("a*b*b", "abb"), ("*-*", "a-b"), ("a**b", "ab")] {
            assert!(names(word, name), "{word} {name}");
        }
        for (word, name) in [("a*a", "a"), ("a*b*b", "ab"), ("b*", "ab"), ("*a", "ab"), ("a*c*", "ab")] {
            assert!(!names(word, name), "{word} {name}");
        }
    }

    #[test]
    fn commas_separate_labels() {
        let vm = vm();
        assert!("label.env=prod,env=prod".parse::<Filter>().unwrap().matches(&vm, Some(SafetyState::Safe)));
        assert!(!"label.env=prod,team=web".parse::<Filter>().unwrap().matches(&vm, Some(SafetyState::Safe)));
    }

    #[test]
    fn filters_match_vms() {
        let vm = vm();
        for yes in [
            "",
            "web",
            "node=n2 status=running",
            "label.env=prod template=debian-12 eb-",
            "web-*",
            "*1 w*b*",
            "safety=safe",
        ] {
            assert!(yes.parse::<Filter>().unwrap().matches(&vm, Some(SafetyState::Safe)), "{yes}");
        }
        for no in [
            "db",
            "node=n1",
            "status=unknown",
            "label.env=test",
            "label.nope=prod",
            "web node=n1",
            "eb-*",
            "*b",
            "safety=short",
        ] {
            assert!(!no.parse::<Filter>().unwrap().matches(&vm, Some(SafetyState::Safe)), "{no}");
        }
        let mut silent = vm;
        silent.status.silent = Some(crate::vm::Silent { since: None });
        assert!("status=unknown".parse::<Filter>().unwrap().matches(&silent, None));
        assert!(!"status=running".parse::<Filter>().unwrap().matches(&silent, None));
    }
}
