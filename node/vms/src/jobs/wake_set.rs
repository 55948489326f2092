//! The VMs that have to be looked at. Any number of wake-ups for one VM count as one.

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use waifud_model::ids::VmId;

#[derive(Debug, Default)]
pub(crate) struct WakeSet {
    due: Mutex<BTreeSet<VmId>>,
    added: Notify,
}

impl WakeSet {
    /// If the VM has a task, the next one begins after it.
    pub(crate) fn wake(&self, vm: VmId) {
        self.due.lock().insert(vm);
        self.added.notify_one();
    }

    pub(crate) async fn next(&self, busy: &BTreeSet<VmId>) -> VmId {
        loop {
            if let Some(vm) = self.due.lock().extract_if(.., |vm| !busy.contains(vm)).next() {
                return vm;
            }
            self.added.notified().await;
        }
    }

    /// Never returns.
    pub(crate) async fn serve<F: Future<Output = ()> + Send + 'static>(&self, follow: impl Fn(VmId) -> F) {
        let mut busy = BTreeSet::new();
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(vm) = running.next() => drop(busy.remove(&vm)),
                vm = self.next(&busy) => {
                    busy.insert(vm);
                    let task = AbortOnDropHandle::new(tokio::spawn(follow(vm)));
                    running.push(async move {
                        if let Err(error) = task.await {
                            tracing::error!(%vm, %error, "the task of a replica has failed");
                        }
                        vm
                    });
                }
            }
        }
    }
}
