//! Gives the guests of each pool lanes of their own.
//!
//! While a pool hangs, so does the QEMU of each guest with a disk there, and every call that needs its answer. On a shared lane,
//! such a call would hold up all guests. The node's notes name a guest's pools, because libvirt's XML needs that answer too.

use super::{
    Libvirt,
    lane::Lane,
    opener,
    session::{Result, Session},
};
use crate::{HypervisorError, Usage};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};
use waifud_model::{ids::VmId, name::PoolName};

/// How long to wait for a query that the caller can do without.
pub(super) const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// The guests that hang together. The default group has only disks in the default pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub(super) on_ceph: bool,
    pub(super) pools: BTreeSet<PoolName>,
}

impl Group {
    pub(super) const fn local(pools: BTreeSet<PoolName>) -> Self {
        Self { on_ceph: false, pools }
    }
}

impl Libvirt {
    /// The lane with this name for a group. Those that are opened on first use do not report their health.
    pub(super) fn lane(&self, group: Group, name: &'static str) -> Result<Arc<Lane>> {
        Ok(match (name, group == Group::default()) {
            ("look", true) => Arc::clone(&self.look),
            ("agent", true) => Arc::clone(&self.agent),
            ("change", true) => Arc::clone(&self.change),
            // In other groups, pausing must not be ahead of a forced stop, because it waits for QEMU.
            ("stop" | "pause", true) => Arc::clone(&self.stop),
            _ => Arc::clone(match self.rare.lock().entry((name, group)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(Arc::new(Lane::start(name, opener(&self.config, &self.marks, None), Arc::new(|_| ()))?))
                }
            }),
        })
    }

    /// A lane that is opened on first use, for calls that are about no guest of a pool.
    pub(super) fn rare_lane(&self, name: &'static str, on_ceph: bool) -> Result<Arc<Lane>> {
        self.lane(Group { on_ceph, ..Group::default() }, name)
    }

    /// The lane with this name for a guest, by the pools that it had at the last look.
    pub(super) fn lane_of(&self, vm: VmId, name: &'static str) -> Result<Arc<Lane>> {
        self.lane(self.group_of(vm), name)
    }

    fn group_of(&self, vm: VmId) -> Group {
        Group { on_ceph: self.is_on_ceph(vm), pools: self.pools.lock().get(&vm).cloned().unwrap_or_default() }
    }

    /// Reads and remembers a guest's pools besides the default one. If that fails, the last ones stay.
    pub(super) async fn read_pools(&self, vm: VmId) -> BTreeSet<PoolName> {
        if let Some(places) = self.config.places.clone()
            && let Ok(Ok(pools)) = tokio::task::spawn_blocking(move || places.named_pools(vm)).await
        {
            self.pools.lock().insert(vm, pools);
        }
        self.group_of(vm).pools
    }

    /// The usage of all guests whose QEMU answers.
    pub(super) async fn measure(&self) -> Result<Vec<Usage>> {
        let what = "measure the domains";
        // After a start of the daemon, only the marks tell which are on Ceph. A listing reads them.
        let domains = self.look.call(what, self.config.look, Session::list).await?;
        let all: BTreeSet<_> = domains.iter().map(|domain| domain.vm).collect();
        self.pools.lock().retain(|vm, _| all.contains(vm));
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for vm in domains.iter().filter(|domain| domain.state.is_active()).map(|domain| domain.vm) {
            if !self.pools.lock().contains_key(&vm) {
                self.read_pools(vm).await;
            }
            groups.entry(self.group_of(vm)).or_default().insert(vm);
        }
        let mut used = Vec::new();
        for (group, vms) in groups {
            let measure = move |session: &Session| session.usage(|vm| vms.contains(&vm));
            if group == Group::default() {
                used.extend(self.look.call(what, self.config.look, measure).await?);
                continue;
            }
            match self.lane(group, "measure")?.call(what, LOOK_WITHIN, measure).await {
                Err(HypervisorError::Hung { .. }) => {}
                more => used.extend(more?),
            }
        }
        used.sort_by_key(|usage| usage.vm);
        Ok(used)
    }
}
