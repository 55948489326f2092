//! The plan of `cluster reboot` and `cluster update`.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use waifud_api::power::RebootHost;
use waifud_model::name::{NodeName, VmName};

/// The turn of one host, and what happens to its running VMs.
#[derive(Debug, Serialize)]
pub(crate) struct Step {
    pub(crate) node: NodeName,
    pub(crate) moves: Vec<VmName>,
    pub(crate) restarts: Vec<VmName>,
    pub(crate) stays: Vec<VmName>,
    reason: Option<String>,
}

impl Step {
    pub(crate) fn of(host: &RebootHost) -> Self {
        let (moves, restarts, stays) = Default::default();
        Self { node: host.node.clone(), moves, restarts, stays, reason: host.reason.clone() }
    }
}

impl Row for Step {
    const COLUMNS: &'static [Column] = &[
        Column::text("NODE"),
        Column::text("LIVE"),
        Column::text("RESTARTED"),
        Column::text("STAYING"),
        Column::text("REASON"),
    ];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let names = |vms: &[VmName]| {
            Cell::or_dash((!vms.is_empty()).then(|| Vec::from_iter(vms.iter().map(VmName::as_str)).join(",")))
        };
        let reason = Cell::or_dash(self.reason.as_ref());
        vec![self.name().into(), names(&self.moves), names(&self.restarts), names(&self.stays), reason]
    }

    fn name(&self) -> String {
        self.node.to_string()
    }
}
