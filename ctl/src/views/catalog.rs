//! Catalog entries, and the results of their checks, as table rows.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use waifud_api::catalog::{CatalogCheck, CatalogEntry};
use waifud_model::{name::TemplateName, node::Arch};

impl Row for CatalogEntry {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("ARCH"),
        Column::text("USER"),
        Column::number("DISK"),
        Column::text("ORIGIN"),
        Column::text("TITLE"),
        Column::wide("LEAST_CPU"),
        Column::wide("FIRMWARE"),
        Column::wide("URL"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let [user, arch, least_cpu, firmware, _] = self.system().fields().map(|(_, value)| Cell::or_dash(value));
        let disk = Cell::or_dash(self.least_disk.map(|size| style.size(size)));
        let title = Cell::or_dash(Some(&self.title).filter(|title| !title.is_empty()));
        vec![
            self.name().into(),
            arch,
            user,
            disk,
            self.origin.clone().into(),
            title,
            least_cpu,
            firmware,
            self.url.clone().into(),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

/// What the server of an entry publishes, or why that is unknown.
#[derive(Debug, Serialize)]
pub(crate) struct Checked {
    pub(crate) name: TemplateName,
    pub(crate) arch: Option<Arch>,
    pub(crate) found: Option<CatalogCheck>,
    pub(crate) error: Option<String>,
}

impl Row for Checked {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("ARCH"),
        Column::number("SIZE"),
        Column::text("RESULT"),
        Column::wide("URL"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let found = self.found.as_ref();
        let size = Cell::or_dash(found.and_then(|found| found.size).map(|size| style.size(size)));
        vec![
            self.name().into(),
            Cell::or_dash(self.arch),
            size,
            self.error.as_deref().unwrap_or("ok").into(),
            Cell::or_dash(found.map(|found| &found.url)),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}
