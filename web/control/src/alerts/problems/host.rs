//! The problems of this node's machine: its file systems, pools, drives, certificates and libvirt.

use super::{AlertCondition, CERTIFICATE_LEFT, Examination, is_tight};
use crate::{alerts::losses, ports::DiskSpace, view};
use std::collections::BTreeMap;
use waifud_api::{drive::DriveHealth, time::Time};
use waifud_model::{
    alert::{Alert, Judge},
    failover::is_shareable,
    name::PoolName,
    observed::VmState,
    storage::PoolHealth,
    vm::Vm,
};

const DRIVE_FAILING: &str = "drive_failing";
const NAMED_MAX: usize = 20;

impl Examination<'_> {
    fn is_told_by_another(&self, pool: &PoolName, health: PoolHealth) -> bool {
        let me = self.control.node;
        let mut earlier = self.nodes.iter().filter(|node| node.id < me && self.is_alive(node.id));
        earlier.any(|node| {
            is_shareable(&node.pools, pool)
                && !self.quiet.contains(&node.id)
                && self.control.observer.pools(node.id).get(pool).is_some_and(|theirs| theirs.health == health)
        })
    }

    /// Whether a shared pool of the VM is unavailable, which has an alert of its own.
    pub(super) fn waits_for_server(&self, vm: &Vm) -> bool {
        let readings = self.control.observer.pools(vm.node);
        let is_shared = |pool| self.nodes.iter().any(|node| node.id == vm.node && is_shareable(&node.pools, pool));
        let is_away = |pool| readings.get(pool).is_some_and(|reading| reading.health == PoolHealth::Unavailable);
        vm.spec.disks().any(|(pool, _)| is_away(pool) && is_shared(pool))
    }

    pub(super) fn host(&mut self, own: &[Vm]) {
        let control = self.control;
        let readings = self.control.doctor.readings();
        let me = Judge::Node(control.node);
        let name = &control.name;
        for DiskSpace { directory, free, size } in &readings.disks {
            let body = format!("{free} of {size} are free. When it is full, guests that write are paused.");
            let subject = format!("{directory} on {name} is almost full");
            let condition = AlertCondition { kind: "disk_full", judge: me, part: directory, minutes: 10 };
            self.note(condition, Some(is_tight(*free, *size)), subject, &body);
        }
        for (pool, reading) in control.observer.pools(control.node) {
            // A server that is off is one problem, of which the first of its hosts tells.
            if self.is_told_by_another(&pool, reading.health) {
                continue;
            }
            let subject = format!("pool {pool} on {name} is {}", reading.health);
            let condition = AlertCondition { kind: "pool_unhealthy", judge: me, part: pool.as_str(), minutes: 5 };
            self.note_for_doctor(condition, reading.health != PoolHealth::Ok, subject, pool.as_str());
        }
        for (certificate, at) in readings.certificates {
            let subject = format!("a certificate ({certificate}) of {name} expires at {}", Time(at));
            let condition = AlertCondition { kind: "certificate", judge: me, part: certificate, minutes: 60 };
            self.note_for_doctor(condition, at.since(self.now) < CERTIFICATE_LEFT, subject, "certificates");
        }
        let is_unknown = own
            .iter()
            .any(|vm| view::vm_status(vm, &self.observed).state == VmState::Unknown && !self.waits_for_server(vm));
        let subject = format!("libvirt on {name} does not answer");
        let condition = AlertCondition { kind: "vms_unknown", judge: me, part: "", minutes: 10 };
        self.note_for_doctor(condition, is_unknown, subject, "libvirt");
    }

    pub(super) fn drives(&mut self, own: &[Vm], open: &BTreeMap<String, Alert>) {
        let (me, node) = (self.control.node, &self.control.name);
        let drives = self.observed.seen(me).map(|seen| seen.drives.clone()).unwrap_or_default();
        // A daemon that has just started has not looked at them yet.
        let waiting = open.iter().filter(|(_, alert)| drives.is_empty() && alert.kind == DRIVE_FAILING);
        self.unknown.extend(waiting.map(|(key, _)| key.clone()));
        for drive in &drives {
            let is_on_it = |vm: &&Vm| {
                vm.spec.disks().any(|(pool, _)| drive.pools.contains(pool))
                    || drive.devices.iter().any(|device| vm.spec.hardware.devices.contains(device))
            };
            let names = Vec::from_iter(own.iter().filter(is_on_it).map(|vm| vm.name.to_string()));
            let load = match names.is_empty() {
                true => "No VM has a disk on it.".to_owned(),
                false => format!(
                    "The VMs on it: {}. To move them: waifuctl node evacuate {node}",
                    losses::listed(&names, NAMED_MAX)
                ),
            };
            let (health, why) = (drive.reading.health, drive.reading.why.as_deref().unwrap_or("it expects to fail"));
            let condition =
                AlertCondition { kind: DRIVE_FAILING, judge: Judge::Node(me), part: drive.id(), minutes: 0 };
            let holds = (health != DriveHealth::Unknown).then(|| drive.is_at_risk());
            let subject = format!("drive {} of {node} is {health}", drive.name);
            self.note(condition, holds, subject, &format!("{}: {why}.\n\n{load}", drive.label()));
        }
    }
}
