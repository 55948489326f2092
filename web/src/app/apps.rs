//! What this node remembers of its apps.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::app::AppHealth;
use waifud_control::ports::Observer;
use waifud_model::ids::VmId;

#[derive(Debug, Default)]
pub struct Apps {
    /// Those on whose stacks some work runs.
    pub(crate) busy: Mutex<BTreeSet<VmId>>,
    health: Mutex<BTreeMap<VmId, AppHealth>>,
}

impl Apps {
    /// Changes what the other nodes hear of their health.
    pub(crate) fn publish(&self, observer: &dyn Observer, change: impl FnOnce(&mut BTreeMap<VmId, AppHealth>)) {
        let mut health = self.health.lock();
        let before = health.clone();
        change(&mut health);
        for gone in before.keys().filter(|vm| !health.contains_key(vm)) {
            observer.publish_app(*gone, None);
        }
        for (vm, now) in health.iter().filter(|(vm, now)| before.get(vm) != Some(now)) {
            observer.publish_app(*vm, Some(now));
        }
    }
}
