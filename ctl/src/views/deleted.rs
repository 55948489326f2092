//! Deleted VMs whose disks are still kept, as table rows.

use crate::output::{Cell, Column, Row, Style, short_span};
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};
use waifud_api::{disk::HostDisk, time::Time};
use waifud_model::{
    ids::VmId,
    name::{NodeName, VmName},
    size::ByteSize,
};

#[derive(Debug, Serialize)]
pub(crate) struct DeletedVm {
    pub(crate) name: VmName,
    id: VmId,
    node: NodeName,
    /// The space that its disks and snapshots take.
    size: ByteSize,
    deleted_at: Option<Time>,
    kept_seconds: u64,
}

impl DeletedVm {
    /// The VMs of these disks, the one deleted first at the top.
    pub(crate) fn of(disks: Vec<HostDisk>) -> Vec<Self> {
        let mut found = BTreeMap::new();
        for HostDisk { vm, vm_id: id, node, size, standing, deleted_at, kept_seconds, .. } in disks {
            let Some(name) = vm.filter(|_| standing == HostDisk::DELETED) else { continue };
            let kept_seconds = kept_seconds.unwrap_or_default();
            let vm = found.entry((deleted_at, id)).or_insert(Self {
                name,
                id,
                node,
                size: ByteSize::ZERO,
                deleted_at,
                kept_seconds,
            });
            vm.size = vm.size + size;
        }
        found.into_values().collect()
    }
}

impl Row for DeletedVm {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("ID"),
        Column::text("NODE"),
        Column::number("SIZE"),
        Column::text("DELETED"),
        Column::text("KEPT"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.name().into(),
            self.id.to_string().into(),
            self.node.as_str().into(),
            style.size(self.size).into(),
            style.since(self.deleted_at).into(),
            short_span(Duration::from_secs(self.kept_seconds)).into(),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}
