//! Snapshots and their schedules as table rows.

use crate::output::{Cell, Column, Row, Style, Tone};
use serde::Serialize;
use waifud_api::snapshot::{Disk, Schedule, Snapshot};
use waifud_model::{name::VmName, scope::Scope};

#[derive(Debug, Clone, Serialize)]
pub(crate) struct SnapshotRow {
    pub(crate) vm: VmName,
    #[serde(flatten)]
    pub(crate) snapshot: Snapshot,
}

impl Row for SnapshotRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("VM"),
        Column::text("NAME"),
        Column::text("AGE"),
        Column::text("KIND"),
        Column::text("GUEST"),
        Column::text("DISKS"),
        Column::wide("EXPIRES"),
        Column::wide("SIZE"),
        Column::wide("NOTE"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let Snapshot { created_at, kind, live, frozen, complete, expires_at, disks, size, note, .. } = &self.snapshot;
        let guest = match (live, frozen) {
            (false, _) => "off",
            (true, true) => "frozen",
            (true, false) => "running",
        };
        let disk = |Disk { name, pool, .. }: &Disk| {
            let name = name.as_ref().map_or("root", |name| name.as_str());
            if pool.is_default() { name.to_owned() } else { format!("{pool}/{name}") }
        };
        vec![
            self.vm.to_string().into(),
            self.name().into(),
            style.since(Some(*created_at)).into(),
            kind.clone().into(),
            guest.into(),
            if *complete {
                style.words(disks.iter().map(disk)).into()
            } else {
                Cell { text: "incomplete".to_owned(), tone: Tone::Bad }
            },
            Cell::or_dash(expires_at.map(|at| style.until(at))),
            Cell::or_dash(size.map(|size| style.size(size))),
            Cell::or_dash(note.lines().next().map(str::to_owned)),
        ]
    }

    fn name(&self) -> String {
        self.snapshot.name.to_string()
    }
}

impl Row for Schedule {
    const COLUMNS: &'static [Column] =
        &[Column::text("FOR"), Column::text("EVERY"), Column::text("KEEP"), Column::text("AT"), Column::text("NEXT")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let next = Cell::or_dash(self.next_at.map(|at| style.until(at)));
        vec![self.name().into(), Cell::or_dash(self.every), Cell::or_dash(self.keep), Cell::or_dash(self.at), next]
    }

    fn name(&self) -> String {
        self.vm.as_ref().map_or_else(|| Scope::new(self.labels.clone()).to_string(), ToString::to_string)
    }
}
