//! Changes as a table with one line for each field.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use waifud_api::event::Change;

/// The old and the new value of a field.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Line(Change);

pub(crate) fn lines(changes: &[Change]) -> Vec<Line> {
    changes.iter().cloned().map(Line).collect()
}

impl Row for Line {
    const COLUMNS: &'static [Column] = &[Column::text("FIELD"), Column::text("NOW"), Column::text("WANTED")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
        vec![self.0.field.clone().into(), shown(&self.0.old).into(), shown(&self.0.new).into()]
    }

    fn name(&self) -> String {
        self.0.field.clone()
    }
}
