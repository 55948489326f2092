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

pub(crate) fn details(task: &Task, style: &Style) -> Details {
    Details::default()
        .with("id", task.id)
        .with("kind", &task.kind)
        .with("object", &task.object)
        .with("detail", &task.detail)
        .with("node", &task.node)
        .with("age", style.since(Some(task.started_at)))
        .with_some("started by", task.started_by.as_ref())
        .with("progress", progress(task))
}

pub(crate) fn progress(task: &Task) -> String {
    match (task.done, task.total) {
        (Some(done), Some(total)) => format!("{done} of {total}"),
        (Some(done), None) => done.to_string(),
        (None, _) => "no report".to_owned(),
    }
}
