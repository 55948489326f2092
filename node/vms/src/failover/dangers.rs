//! Notices what others do to the disks of this node's VMs on Ceph. An idle guest gets no error that would show it.

use crate::jobs::{Jobs, Result, queue::Work};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use waifud_control::ports::Diagnosis;
use waifud_model::{
    ids::{NodeId, VmId},
    vm::{Phase, Vm},
};
use waifud_storage::volumes::{Danger, Which};
use waifud_tasks::{Next, Object, Periodic};

const LOOK_EVERY: Duration = Duration::from_secs(30);
/// Each disk costs a process, so the VMs are spread out.
const BETWEEN_VMS: Duration = Duration::from_secs(2);

/// What the last looks at a VM have found.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    last: Option<(Which, Danger)>,
    /// What two looks in a row have found, and the remedy. waifud's own programs are clients for a moment too.
    lasting: Option<Diagnosis>,
}

impl Jobs {
    pub fn danger(&self, vm: VmId) -> Option<Diagnosis> {
        self.in_shared.lock().get(&vm)?.dangers.lasting.clone()
    }

    /// Never returns.
    pub(crate) async fn watch_dangers(self: Arc<Self>, me: NodeId, periodic: Periodic) {
        let round = async move || {
            let mut result = Ok(());
            for vm in self.consensus.read(move |view| view.vms_on(me)).await? {
                if vm.phase == Phase::Live && vm.spec.disks().any(|(pool, _)| self.pools.is_shared(pool)) {
                    result = result.and(self.look_for_danger(&vm).await);
                    sleep(BETWEEN_VMS).await;
                } else if let Some(known) = self.in_shared.lock().get_mut(&vm.id) {
                    known.dangers = Seen::default();
                }
            }
            Ok(result.map(|()| Next::After(LOOK_EVERY))?)
        };
        periodic.work("clients on Ceph", LOOK_EVERY).retry_after(LOOK_EVERY).run(round).await;
    }

    async fn look_for_danger(&self, vm: &Vm) -> Result<()> {
        if self.pools.ceph_accesses().is_empty() {
            return Ok(());
        }
        for (pool, _) in vm.spec.disks().filter(|(pool, _)| self.pools.is_shared(pool)) {
            // That has a finding of its own.
            if self.pools.status(pool).await.is_err() {
                return Ok(());
            }
        }
        if self.pools.block_again(vm).await? {
            let event = "its former guest was missing on Ceph's blocklist, and is blocked again. If that guest still ran, it may have \
                         written to the disks, so check their file systems";
            self.report(vm.id, event.to_owned());
        }
        let found = self.pools.danger(vm.id, &self.hypervisor.open_files(vm.id).await?).await?;
        let is_busy = self.moves.of(vm.id).is_some() || self.tasks.is_running(|task| task.object == Object::Vm(vm.id));
        if matches!(found, Some((_, Danger::SecondClient(_)))) && (is_busy || self.queue(vm.id).state().has(Work::Job))
        {
            return Ok(());
        }
        let mut on_ceph = self.in_shared.lock();
        let Seen { last, lasting } = &mut on_ceph.entry(vm.id).or_default().dangers;
        let before = std::mem::replace(last, found.clone());
        let now =
            found.filter(|found| Some(found) == before.as_ref()).map(|(which, danger)| describe(vm, &which, danger));
        if let Some(Diagnosis { seen, .. }) = &now
            && lasting.as_ref().is_none_or(|known| known.seen != *seen)
        {
            self.report(vm.id, seen.clone());
            self.wake(vm.id);
        }
        *lasting = now;
        Ok(())
    }
}

fn describe(Vm { name, .. }: &Vm, which: &Which, danger: Danger) -> Diagnosis {
    let disk = which.name().map_or_else(|| "root disk".to_owned(), |name| format!("disk {name}"));
    match danger {
        Danger::Gone => Diagnosis {
            seen: format!("the image of its {disk} is gone from Ceph"),
            remedy: format!(
                "if you have renamed it or moved it to the trash, undo that; otherwise: waifuctl backup restore {name}"
            ),
        },
        Danger::Blocked(client) => Diagnosis {
            seen: format!("its guest is on Ceph's blocklist as {client}, and cannot use its {disk}"),
            remedy: format!(
                "make sure that no copy of this node runs; then: waifuctl stop {name} --force; waifuctl start {name}"
            ),
        },
        Danger::SecondClient(client) => Diagnosis {
            seen: format!("another client of Ceph, at {client}, has its {disk} open"),
            remedy: "end the program or the guest on that machine".to_owned(),
        },
    }
}
