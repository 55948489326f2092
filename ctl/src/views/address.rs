//! The address of a VM, for structured output.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use std::net::IpAddr;
use waifud_model::name::VmName;

#[derive(Debug, Serialize)]
pub(crate) struct Address<'a> {
    pub(crate) name: &'a VmName,
    pub(crate) ip: IpAddr,
}

impl Row for Address<'_> {
    const COLUMNS: &'static [Column] = &[Column::text("NAME"), Column::text("IP")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![self.name.to_string().into(), self.ip.to_string().into()]
    }

    fn name(&self) -> String {
        self.ip.to_string()
    }
}
