//! The queue of reports to the cluster: events of this node's guests, changes of their desired power state, and confirmations
//! that a deleted VM is gone. They are sent in order and in batches by a task of their own, so nothing else here waits for the
//! cluster. Without quorum the queue grows up to a limit; beyond it only history is lost, never state.

use super::ports::{ProposeFailure, Proposer};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::sync::Notify;
use waifud_common::retry::backoff;
use waifud_model::{
    command::{Command, VmReport},
    ids::{Generation, VmId},
    reject::Reject,
    vm::Desired,
};

/// Reports per command: log entries stay small, and few are needed even if all guests of a node go down at once.
const BATCH: usize = 100;
/// How long to wait for more reports before a batch is sent.
const LINGER: Duration = Duration::from_millis(100);
/// How many reports are kept while the cluster accepts none.
const QUEUE: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Entry {
    Event(VmReport),
    Power(Power),
    /// Has the last generation of the VM's record, because a VM whose deletion was undone can be deleted again.
    Gone(VmId, Generation),
}

/// Makes a guest's actual power state the desired state, unless the record has changed in the meantime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Power {
    pub(super) vm: VmId,
    pub(super) desired: Desired,
    /// The generation that the change is based on.
    pub(super) expect: Generation,
}

impl Entry {
    /// History may be dropped. Reports that change the state may not: their sender relies on them.
    const fn is_history(&self) -> bool {
        matches!(self, Self::Event(VmReport { by_guest: false, .. }))
    }
}

#[derive(Debug)]
pub(super) struct Reports {
    queue: Mutex<VecDeque<Entry>>,
    filled: Notify,
    boot: u64,
}

impl Reports {
    pub(super) fn new(boot: u64) -> Arc<Self> {
        Arc::new(Self { queue: Mutex::default(), filled: Notify::new(), boot })
    }

    pub(super) fn event(&self, report: VmReport) {
        self.push(Entry::Event(report));
    }

    pub(super) fn power(&self, power: Power) {
        self.push(Entry::Power(power));
    }

    pub(super) fn gone(&self, vm: VmId, generation: Generation) {
        self.push(Entry::Gone(vm, generation));
    }

    fn push(&self, entry: Entry) {
        let mut queue = self.queue.lock();
        // Without quorum a report has no effect, and the VM's task sends it again and again.
        if !entry.is_history() && queue.contains(&entry) {
            return;
        }
        if queue.len() >= QUEUE
            && let Some(oldest) = queue.iter().position(Entry::is_history)
        {
            queue.remove(oldest);
            tracing::warn!("the queue of reports to the cluster is full; the oldest event is dropped");
        }
        queue.push_back(entry);
        self.filled.notify_one();
    }

    /// Takes the next batch: either a run of events, or one report of another kind.
    fn take(&self) -> Vec<Entry> {
        let mut queue = self.queue.lock();
        if matches!(queue.front(), Some(Entry::Gone(..) | Entry::Power(_))) {
            return queue.pop_front().into_iter().collect();
        }
        let events = queue.iter().take(BATCH).take_while(|entry| matches!(entry, Entry::Event(_))).count();
        queue.drain(..events).collect()
    }

    /// Sends reports to the cluster; never returns.
    pub(super) async fn carry(&self, proposer: &dyn Proposer) {
        let mut number = 0;
        loop {
            let batch = self.take();
            if batch.is_empty() {
                self.filled.notified().await;
                tokio::time::sleep(LINGER).await;
                continue;
            }
            let Err(refused) = self.propose(proposer, &batch, &mut number).await else { continue };
            if batch.len() == 1 {
                tracing::warn!(error = %refused, report = ?batch[0], "the cluster refused a report");
                continue;
            }
            // One refused report fails the whole batch, so each is sent alone.
            for entry in batch {
                if let Err(refused) = self.propose(proposer, std::slice::from_ref(&entry), &mut number).await {
                    tracing::warn!(error = %refused, report = ?entry, "the cluster refused a report");
                }
            }
        }
    }

    /// Retries until the cluster accepts or refuses the batch.
    async fn propose(&self, proposer: &dyn Proposer, batch: &[Entry], number: &mut u64) -> Result<(), Reject> {
        let (key, command) = match batch {
            [Entry::Gone(vm, generation)] => (format!("vm-gone/{vm}/{generation}"), Command::ConfirmVmGone { vm: *vm }),
            [Entry::Power(Power { vm, desired, expect })] => {
                let command =
                    Command::SetPower { vm: *vm, desired: *desired, grace: None, expect: Some(*expect), asked: None };
                (format!("vm-power/{vm}/{expect}/{desired:?}"), command)
            }
            events => {
                *number += 1;
                let reports = events.iter().filter_map(|entry| match entry {
                    Entry::Event(report) => Some(report.clone()),
                    Entry::Gone(..) | Entry::Power(_) => None,
                });
                let key = format!("vm-events/{:016x}/{number}", self.boot);
                (key, Command::ReportVmEvents(reports.collect()))
            }
        };
        let mut failures = 0;
        loop {
            match proposer.propose(&key, command.clone()).await {
                Ok(()) => return Ok(()),
                Err(ProposeFailure::Refused(reject)) => return Err(reject),
                Err(ProposeFailure::NotNow(why)) => {
                    tracing::debug!(why, key, "could not send a report yet; it will be retried");
                    failures += 1;
                    tokio::time::sleep(backoff(Duration::from_millis(500), Duration::from_secs(10), failures)).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_reports_are_queued_once() {
        let reports = Reports::new(1);
        let [one, other] = [[1; 16], [2; 16]].map(VmId::from_random);
        for vm in [one, one, other, one] {
            reports.gone(vm, Generation(1));
        }
        assert_eq!(reports.take(), [Entry::Gone(one, Generation(1))]);
        assert_eq!(reports.take(), [Entry::Gone(other, Generation(1))]);
        assert_eq!(reports.take(), []);
    }
}
