//! The address of a VM, for people and for structured output.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use std::net::IpAddr;
use waifud_api::vm::Vm;
use waifud_model::name::VmName;

/// For the end of a message. Without the cluster's card, a VM does not use its own address.
pub(crate) fn of(vm: &Vm) -> String {
    match vm.status.lan_addresses.first() {
        _ if vm.hardware.cluster_card => vm.ip.to_string(),
        lan => lan.map_or_else(|| "no cluster card".to_owned(), IpAddr::to_string),
    }
}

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
