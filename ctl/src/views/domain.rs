//! libvirt domains that are no VMs, as table rows.

use crate::output::{Cell, Column, Row, Style};
use waifud_api::domain::Domain;

impl Row for Domain {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("NODE"),
        Column::text("STATE"),
        Column::number("CPUS"),
        Column::number("MEMORY"),
        Column::text("IMPORT"),
        Column::wide("UUID"),
        Column::wide("DISKS"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let import = match (self.obstacles.first(), self.losses.len()) {
            (Some(obstacle), _) => format!("impossible: {obstacle}"),
            (None, 0) => "possible".to_owned(),
            (None, _) => "possible, but not everything is kept".to_owned(),
        };
        let state = if self.running { "running" } else { "stopped" }.to_owned();
        let cells = [self.name(), self.node.to_string(), state, self.cpus.to_string(), style.size(self.memory), import];
        cells.into_iter().chain([self.uuid.clone(), self.disks.join(",")]).map(Cell::from).collect()
    }

    fn name(&self) -> String {
        self.name.clone()
    }
}
