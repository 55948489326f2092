//! The devices of nodes, as table rows.

use crate::output::{Cell, Column, Row, Style};
use waifud_api::device::{Device, FoundDevice};
use waifud_model::name::{NodeName, VmName};

#[derive(Debug, serde::Serialize)]
pub(crate) struct DeviceRow {
    pub(crate) node: NodeName,
    #[serde(flatten)]
    pub(crate) device: Device,
    pub(crate) vms: Vec<VmName>,
}

impl Row for DeviceRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("NODE"),
        Column::text("KIND"),
        Column::text("VMS"),
        Column::text("SOURCE"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let Device { name, kind, source, has_hidden_vm } = &self.device;
        let vms: Vec<_> = self.vms.iter().map(VmName::as_str).chain(has_hidden_vm.then_some("(hidden)")).collect();
        [name.as_str(), self.node.as_str(), kind, &style.words(&vms), source].map(Cell::from).into()
    }

    fn name(&self) -> String {
        self.device.name.to_string()
    }
}

impl Row for FoundDevice {
    const COLUMNS: &'static [Column] = &[
        Column::text("KIND"),
        Column::text("ID"),
        Column::text("NAME"),
        Column::text("WHAT"),
        Column::text("OBSTACLE"),
    ];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let Self { kind, id, description, name, obstacle } = self.clone();
        vec![
            kind.into(),
            id.into(),
            Cell::or_dash(name.map(|name| name.to_string())),
            description.into(),
            Cell::or_dash(obstacle),
        ]
    }

    fn name(&self) -> String {
        self.id.clone()
    }
}
