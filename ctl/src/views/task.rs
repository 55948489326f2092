//! Tasks as table rows and details.

use crate::output::{Cell, Column, Details, Row, Style};
use waifud_api::task::Task;

impl Row for Task {
    const COLUMNS: &'static [Column] = &[
        Column::text("ID"),
        Column::text("KIND"),
        Column::text("OBJECT"),
        Column::text("NODE"),
        Column::text("AGE"),
        Column::text("PROGRESS"),
        Column::wide("DETAIL"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let Self { kind, object, node, detail, .. } = self.clone();
        [self.name(), kind, object, node, style.since(Some(self.started_at)), progress(self), detail]
            .map(Cell::from)
            .into()
    }

    fn name(&self) -> String {
        self.id.to_string()
    }
}

/// A row of a list that also has finished tasks.
#[derive(Debug, serde::Serialize)]
pub(crate) struct WithResult(pub(crate) Task);

impl Row for WithResult {
    const COLUMNS: &'static [Column] = &[
        Column::text("ID"),
        Column::text("KIND"),
        Column::text("OBJECT"),
        Column::text("NODE"),
        Column::text("AGE"),
        Column::wide("PROGRESS"),
        Column::text("DETAIL"),
        Column::text("RESULT"),
        Column::wide("ERROR"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let Task { result, error, .. } = self.0.clone();
        let end = [result.unwrap_or_else(|| "running".to_owned()), error.unwrap_or_default()];
        self.0.cells(style).into_iter().chain(end.map(Cell::from)).collect()
    }

    fn name(&self) -> String {
        self.0.name()
    }
}

pub(crate) fn details(task: &Task, style: &Style) -> Details {
    Details::default()
        .with("id", task.id)
        .with("kind", &task.kind)
        .with("object", &task.object)
        .with("detail", &task.detail)
        .with("node", &task.node)
        .with("age", style.since(Some(task.started_at)))
        .with_some("started by", task.started_by.as_ref())
        .with_some("progress", (task.result.is_none() || task.done.is_some()).then(|| progress(task)))
        .with_some("result", task.result.as_ref())
        .with_some("ended", task.ended_at.map(|at| style.since(Some(at))))
        .with_some("error", task.error.as_ref())
        .with_each("log", task.log.iter().map(|line| format!("{}  {}", line.at, line.text)))
}

pub(crate) fn progress(task: &Task) -> String {
    match (task.done, task.total) {
        (Some(done), Some(total)) => format!("{done} of {total}"),
        (Some(done), None) => done.to_string(),
        (None, _) => task.log.last().map_or("no report", |line| &line.text).to_owned(),
    }
}
