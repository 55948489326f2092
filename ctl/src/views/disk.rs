//! Disk files on the nodes, as table rows.

use crate::output::{Cell, Column, Row, Style, short_span};
use std::time::Duration;
use waifud_api::disk::HostDisk;

impl Row for HostDisk {
    const COLUMNS: &'static [Column] = &[
        Column::text("NODE"),
        Column::text("FILE"),
        Column::number("SIZE"),
        Column::text("AGE"),
        Column::text("VM"),
        Column::text("STATE"),
        Column::wide("ID"),
        Column::wide("POOL"),
        Column::wide("PATH"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let left = self.kept_seconds.filter(|_| style.human);
        let state = match (left, &self.why) {
            (Some(left), _) => format!("{}, kept for {}", self.standing, short_span(Duration::from_secs(left))),
            (None, Some(why)) if style.human => format!("{}: {why}", self.standing),
            _ => self.standing.clone(),
        };
        vec![
            self.node.to_string().into(),
            self.file.clone().into(),
            style.size(self.size).into(),
            style.since(Some(self.changed_at)).into(),
            Cell::or_dash(self.vm.as_ref()),
            state.into(),
            self.vm_id.to_string().into(),
            self.pool.to_string().into(),
            Cell::or_dash(self.path.as_ref()),
        ]
    }

    fn name(&self) -> String {
        self.file.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Out, Terminal},
        views::vm::tests::style,
    };
    use expect_test::expect;

    #[test]
    fn disks_without_a_vm_show_the_reason() {
        let disk = |more: &str| -> HostDisk {
            let same = r#""node": "n1", "size": 1073741824, "changed_at": "2026-03-01T12:00:00Z",
                "vm_id": "ec200000-0000-4000-8000-000000000001", "file": "ec200000-0000-4000-8000-000000000001.qcow2""#;
            serde_json::from_str(&format!("{{{same}, {more}}}")).unwrap()
        };
        let disks = [
            disk(r#""standing": "used", "vm": "web-1""#),
            disk(r#""standing": "deleted", "vm": "web-2", "why": "its VM was deleted", "kept_seconds": 3600"#),
            disk(r#""standing": "unclaimed", "why": "of an unknown VM""#),
        ];
        let shown = |human| {
            Out::of(None, style(human), Terminal { out: human, ..Terminal::default() }).list_text(&disks).unwrap()
        };
        expect![[r#"
            NODE  FILE                                         SIZE  AGE  VM     STATE
            n1    ec200000-0000-4000-8000-000000000001.qcow2  1 GiB  1h   web-1  used
            n1    ec200000-0000-4000-8000-000000000001.qcow2  1 GiB  1h   web-2  deleted, kept for 1h
            n1    ec200000-0000-4000-8000-000000000001.qcow2  1 GiB  1h   -      unclaimed: of an unknown VM
        "#]]
        .assert_eq(&shown(true));
        expect![[r#"
            n1|ec200000-0000-4000-8000-000000000001.qcow2|1073741824|2026-03-01T12:00:00.000Z|web-1|used
            n1|ec200000-0000-4000-8000-000000000001.qcow2|1073741824|2026-03-01T12:00:00.000Z|web-2|deleted
            n1|ec200000-0000-4000-8000-000000000001.qcow2|1073741824|2026-03-01T12:00:00.000Z|-|unclaimed
        "#]]
        .assert_eq(&shown(false).replace('\t', "|"));
    }
}
