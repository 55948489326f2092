//! The details of one object: one name and value on each line.

use super::printable;
use std::borrow::Cow;

/// Names and values, in order.
#[derive(Debug, Default)]
pub(crate) struct Details(Vec<(Cow<'static, str>, String)>);

impl Details {
    pub(crate) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.0.push((name.into(), value.to_string()));
        self
    }

    pub(crate) fn with_some(self, name: &'static str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds a line for each value, with the name only on the first.
    pub(crate) fn with_each<T: ToString>(mut self, name: &'static str, values: impl IntoIterator<Item = T>) -> Self {
        for (n, value) in values.into_iter().enumerate() {
            self = self.with(if n == 0 { name } else { "" }, value);
        }
        self
    }

    pub(crate) fn with_all(mut self, lines: impl IntoIterator<Item = (String, String)>) -> Self {
        self.0.extend(lines.into_iter().map(|(name, value)| (name.into(), value)));
        self
    }

    pub(crate) fn render(&self) -> String {
        let width = self.0.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        self.0.iter().map(|(name, value)| format!("{name:width$}  {}\n", printable(value))).collect()
    }
}
