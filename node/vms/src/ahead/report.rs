//! Reports to the cluster and to the doctor where this node is ahead, and removes the notes of VMs that have nothing here.

use super::{Comparison, Note, Notes};
use crate::jobs::Jobs;
use async_trait::async_trait;
use std::{collections::BTreeSet, error::Error, fs, sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_api::doctor::{Check, Finding};
use waifud_common::files;
use waifud_consensus::state::{ReadError, View};
use waifud_control::ports::Probe;
use waifud_model::{
    command::Command,
    storage::{Ahead, Lead, StorageCommand},
    vm::{Phase, Vm},
};
use waifud_tasks::{Next, Periodic};

/// How long to wait for a leader, and how often to compare while this node is ahead.
const AGAIN: Duration = Duration::from_secs(2);
/// How often to ask while the daemon starts.
const SOON: Duration = Duration::from_millis(200);
/// How long guests wait for the first report.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);
/// How often to look for notes that are no longer needed.
const SWEEP: Duration = Duration::from_mins(10);
/// The most VMs in a finding.
const SHOWN: usize = 10;

impl Notes {
    /// Never returns.
    pub async fn maintain(self: Arc<Self>, jobs: Arc<Jobs>, periodic: Periodic) {
        while !self.is_current() {
            match self.consensus.linearize(AGAIN).await {
                Ok(_) => self.set_current(),
                Err(_) => tokio::time::sleep(SOON).await,
            }
        }
        let work = periodic.work("older state report", SWEEP).retry_after(AGAIN).woken_by(self.deleting.subscribe());
        work.run(async move || Ok(if self.round(&jobs).await? { Next::After(AGAIN) } else { Next::Interval })).await;
    }

    /// Waits a while for the state to know where this node is ahead. A client that waits for a change of disks would
    /// otherwise see the VM settled, before it can learn that the change was not made.
    pub async fn until_reported(self: &Arc<Self>) -> Result<(), waifud_consensus::ReadError> {
        let deadline = Instant::now() + REPORTED_WITHIN;
        loop {
            let this = Arc::clone(self);
            let is_reported = self.consensus.read(move |view| {
                let recorded = view.all_ahead()?;
                let is_known = |(ahead, _): &(Ahead, _)| ahead.lead != Lead::Disks || recorded.contains(ahead);
                Ok(this.find(view)?.iter().all(is_known))
            });
            if is_reported.await? || Instant::now() >= deadline {
                return Ok(());
            }
            tokio::time::sleep(SOON).await;
        }
    }

    /// Returns whether this node is ahead, or deletes a VM.
    async fn round(self: &Arc<Self>, jobs: &Jobs) -> Result<bool, Box<dyn Error + Send + Sync>> {
        let is_deleting = self.sweep(jobs).await?;
        let this = Arc::clone(self);
        let read = move |view: &View<'_>| Ok((this.find(view)?, view.all_ahead()?));
        let (found, mut recorded) = self.consensus.read(read).await?;
        recorded.retain(|ahead| ahead.vm.node == self.me);
        let mut commands = Vec::new();
        for (ahead, _) in found.iter().filter(|(ahead, _)| !recorded.contains(ahead)) {
            commands.push(StorageCommand::ReportAhead(Box::new(ahead.clone())));
        }
        let is_over = |old: &&Ahead| found.iter().all(|(ahead, _)| ahead.vm.id != old.vm.id);
        commands.extend(recorded.iter().filter(is_over).map(|old| StorageCommand::ForgetAhead(old.vm.id)));
        for command in commands {
            jobs.proposer.propose(&format!("ahead/{}", rand::random::<u64>()), Command::Storage(command)).await?;
        }
        Ok(is_deleting || !found.is_empty())
    }

    /// The note of a deleted VM stays as long as its disks, and that of a VM on another node as long as its record,
    /// because an older state may bring the VM back. Returns whether a VM is still being deleted.
    async fn sweep(&self, jobs: &Jobs) -> Result<bool, Box<dyn Error + Send + Sync>> {
        let mut all: BTreeSet<_> = self.all.lock().keys().copied().collect();
        let me = self.me;
        let known = self.consensus.read(move |view| view.vms_on(me)).await?;
        for vm in &known {
            all.remove(&vm.id);
        }
        for vm in all {
            let is_elsewhere = self.consensus.read(move |view| view.vm(vm)).await?.is_some();
            if !is_elsewhere && jobs.pools.places(vm).await?.is_empty() {
                let deleted = jobs.pools.deleted();
                let path = self.path(vm);
                if tokio::task::spawn_blocking(move || deleted.find(vm)).await??.is_none() {
                    self.all.lock().remove(&vm);
                    let rules = self.rules_dir(Some(vm));
                    let remove = move || files::if_exists(fs::remove_dir_all(rules)).and_then(|_| files::remove(&path));
                    tokio::task::spawn_blocking(remove).await??;
                }
            }
        }
        Ok(known.iter().any(|vm| vm.phase == Phase::Deleting))
    }

    /// The names of the VMs that the state has here, although they have moved away.
    fn left(&self, view: &View<'_>) -> Result<Vec<String>, ReadError> {
        let mut names = Vec::new();
        for record in view.vms_on(self.me)? {
            let comparison = self.of(record.id).map(|note| self.judge(view, &note, Some(&record))).transpose()?;
            names.extend((comparison == Some(Comparison::Left)).then(|| record.name.to_string()));
        }
        Ok(names)
    }

    /// Where this node is ahead, with the records.
    fn find(&self, view: &View<'_>) -> Result<Vec<(Ahead, Option<Vm>)>, ReadError> {
        let all: Vec<Arc<Note>> = self.all.lock().values().cloned().collect();
        let mut found = Vec::new();
        for note in all {
            let record = view.vm(note.vm.id)?;
            if let Some(lead) = self.judge(view, &note, record.as_ref())?.lead() {
                let mut vm = Vm { node: self.me, ..note.vm.clone() };
                if lead == Lead::OtherCluster {
                    vm.spec.cloud_init = Default::default();
                }
                found.push((Ahead { vm, lead }, record));
            }
        }
        Ok(found)
    }
}

#[derive(Debug)]
pub struct NotesProbe(pub Arc<Notes>);

#[async_trait]
impl Probe for NotesProbe {
    fn check(&self) -> Check {
        Check::OlderState
    }

    async fn findings(&self) -> Vec<Finding> {
        let this = Arc::clone(&self.0);
        let (mut found, left) = match self.0.consensus.read(move |view| Ok((this.find(view)?, this.left(view)?))).await
        {
            Ok(found) => found,
            Err(error) => return vec![Finding::unknown(Check::OlderState, error.to_string())],
        };
        found.retain(|(ahead, _)| ahead.lead == Lead::Disks && self.0.is_current());
        let left = (!left.is_empty() && self.0.is_current()).then(|| {
            let what =
                format!("the cluster's state has these VMs here, but they have moved away since: {}", left.join(", "));
            let remedy = "waifuctl adopt, while their nodes are on; delete again those that you had deleted";
            Finding::warning(Check::OlderState, what, "this node does not start them", remedy)
        });
        if found.is_empty() {
            return Vec::from_iter(left);
        }
        let line = |(ahead, record): &(Ahead, Option<Vm>)| {
            format!("{} ({})", record.as_ref().unwrap_or(&ahead.vm).name, ahead.describe(record.as_ref()))
        };
        let mut lines: Vec<_> = found.iter().take(SHOWN).map(line).collect();
        lines.extend((found.len() > SHOWN).then(|| format!("and {} more", found.len() - SHOWN)));
        let finding = Finding::warning(
            Check::OlderState,
            format!("this node has more of these VMs than the cluster's state records: {}", lines.join("; ")),
            "the guests keep their disks, but the disks cannot be changed, and VMs without a record take no commands",
            "waifuctl adopt",
        );
        left.into_iter().chain([finding]).collect()
    }
}
