//! The pools of nodes, as table rows.

use crate::output::{Cell, Column, Row, Style};
use waifud_api::node::Pool;
use waifud_model::name::NodeName;

#[derive(Debug, serde::Serialize)]
pub(crate) struct PoolRow {
    pub(crate) node: NodeName,
    #[serde(flatten)]
    pub(crate) pool: Pool,
}

impl Row for PoolRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("NODE"),
        Column::text("KIND"),
        Column::text("HEALTH"),
        Column::number("SIZE"),
        Column::number("FREE"),
        Column::number("ALLOCATED"),
        Column::number("CAPACITY"),
        Column::text("SOURCE"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let Pool { name, kind, source, health, capacity, allocated, size, free } = &self.pool;
        let words = [name.as_str(), self.node.as_str(), kind, health].map(Cell::from);
        let sizes = [*size, *free, Some(*allocated), Some(*capacity)];
        let mut sizes = sizes.map(|size| Cell::or_dash(size.map(|size| style.size(size))));
        if allocated > capacity && style.human {
            sizes[2] = Cell { text: format!("{} (over)", sizes[2].text), tone: crate::output::Tone::Warn };
        }
        words.into_iter().chain(sizes).chain([Cell::or_dash(source.clone())]).collect()
    }

    fn name(&self) -> String {
        self.pool.name.to_string()
    }
}
