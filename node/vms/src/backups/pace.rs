//! Notices schedules whose backups take longer than their interval. The wait for other backups to the same target counts.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use waifud_api::doctor::{Check, Finding};
use waifud_model::{
    ids::VmId,
    name::{TargetName, VmName},
    storage::Interval,
    time::Timestamp,
    vm::Vm,
};

#[derive(Debug, Default)]
pub struct Pace(Mutex<BTreeMap<(VmId, TargetName), Runs>>);

#[derive(Debug)]
struct Runs {
    name: VmName,
    every: Interval,
    /// When the one that runs now began.
    began: Option<Timestamp>,
    /// How long the last complete one took.
    took: Duration,
}

impl Pace {
    pub(super) fn begin(&self, vm: &Vm, target: &TargetName, every: Interval, now: Timestamp) {
        let new = Runs { name: vm.name.clone(), every, began: None, took: Duration::ZERO };
        self.0.lock().entry((vm.id, target.clone())).or_insert(new).began = Some(now);
    }

    pub(super) fn end(&self, vm: VmId, target: &TargetName, is_complete: bool, now: Timestamp) {
        if let Some(runs) = self.0.lock().get_mut(&(vm, target.clone()))
            && let Some(began) = runs.began.take()
            && is_complete
        {
            runs.took = now.since(began);
        }
    }

    /// Follows the changes of VMs and schedules. `find` gives none for one that has ended.
    pub(super) fn update(&self, find: impl Fn(VmId, &TargetName) -> Option<(VmName, Interval)>) {
        self.0.lock().retain(|(vm, target), runs| find(*vm, target).map(|now| (runs.name, runs.every) = now).is_some());
    }

    pub fn finding(&self, now: Timestamp) -> Option<Finding> {
        let all = self.0.lock();
        let time = |runs: &Runs| runs.began.map(|began| now.since(began)).unwrap_or_default().max(runs.took);
        let late: Vec<_> = all.iter().filter(|(_, runs)| time(runs) > runs.every.length()).collect();
        let ((_, target), runs @ Runs { name, every, .. }) = late.iter().max_by_key(|(_, runs)| time(runs))?;
        let minutes = time(runs).as_secs().div_ceil(60);
        let more = if late.len() > 1 { format!("; {} schedules are late", late.len()) } else { String::new() };
        Some(Finding::warning(
            Check::BackupSchedules,
            format!("a backup of {name} to {target} has taken {minutes} minutes, and one is due every {every}{more}"),
            "some are left out, so a restore may lose more than that interval. The first backup takes longest",
            "if this lasts, choose a longer interval, or raise the target's --rate (backup.md)",
        ))
    }
}
