//! Has the newest backup of each VM booted at the times of its schedules.
//!
//! The first living host decides for the whole cluster, so the tests run one at a time. The node that runs a test records its
//! result. Each round finds out again what is due, so a test that a crash has interrupted is repeated.

use crate::{Control, LINEARIZE_WITHIN, error::ControlError, propose::Author, view::backup::guests};
use async_trait::async_trait;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_common::clock::zones;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    backup::{self, Backup, BackupCommand, BootOutcome},
    command::Command,
    ids::VmId,
    storage::Schedules,
    time::Timestamp,
    vm::Phase,
};
use waifud_tasks::{Next, RoundError};

const LOOK_EVERY: Duration = Duration::from_mins(1);
const PACE: Duration = Duration::from_secs(2);
/// How soon a VM whose test could not run is tried again.
const TRY_AGAIN: Duration = Duration::from_mins(30);
/// How long the tests wait for other checks.
const WAITS_FOR: Duration = Duration::from_hours(2);

/// Runs boot tests as the API does.
#[async_trait]
pub trait Tester: Send + Sync {
    /// Whether some node checks a backup on request. That may be a test from before this node's restart.
    async fn is_busy(self: Arc<Self>) -> bool;

    /// Boots a backup on a node that has room, and waits for the end. The error is a text for people.
    async fn test(self: Arc<Self>, backup: &Backup) -> Result<(), String>;
}

/// Runs until it is dropped.
pub async fn maintain(control: Control, tester: Arc<impl Tester>) {
    let work =
        control.periodic.work("boot tests", LOOK_EVERY).woken_by(control.consensus.applied()).at_most_every(PACE);
    let mut runner =
        Runner { control, tester, schedules: None, tried: BTreeMap::new(), quiet_until: None, waits_since: None };
    work.run(async move || runner.round().await).await;
}

struct Runner<T> {
    control: Control,
    tester: Arc<T>,
    /// Those of the last round. When they change, everything is looked at again at once.
    schedules: Option<Schedules>,
    /// The guests that were tried lately, and when.
    tried: BTreeMap<VmId, Instant>,
    /// Reading the backups of all VMs is too much for each change of the state.
    quiet_until: Option<Instant>,
    waits_since: Option<Instant>,
}

impl<T: Tester> Runner<T> {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let control = self.control.clone();
        let schedules = control.consensus.read(|view| view.all_schedules()).await?;
        if self.schedules.replace(schedules.clone()).as_ref() != Some(&schedules) {
            self.tried.clear();
            self.quiet_until = None;
        }
        if schedules.backups.iter().all(|schedule| schedule.boot_test.is_none()) {
            return Ok(Next::WhenWoken);
        }
        if let Some(until) = self.quiet_until.filter(|until| *until > Instant::now()) {
            return Ok(Next::After(until - Instant::now()));
        }
        self.quiet_until = Some(Instant::now() + LOOK_EVERY);
        let observed = control.observed();
        let hosts = control.consensus.read(|view| view.hosts()).await?;
        let first = hosts.iter().find(|host| host.id == control.node || observed.takes_part(host.id));
        // Without a quorum, no result could be recorded.
        if first.is_none_or(|first| first.id != control.node)
            || control.consensus.linearize(LINEARIZE_WITHIN).await.is_err()
        {
            return Ok(Next::Interval);
        }
        self.tried.retain(|_, at| at.elapsed() < TRY_AGAIN);
        let (tried, now) = (self.tried.clone(), control.clock.now());
        let Some((guest, backup)) = control.consensus.read(move |view| next(view, &schedules, &tried, now)).await?
        else {
            return Ok(Next::Interval);
        };
        if Arc::clone(&self.tester).is_busy().await
            && self.waits_since.get_or_insert_with(Instant::now).elapsed() < WAITS_FOR
        {
            return Ok(Next::Interval);
        }
        let tested = Arc::clone(&self.tester).test(&backup).await;
        self.tried.insert(guest, Instant::now());
        self.quiet_until = None;
        self.waits_since = None;
        if let Err(why) = tested {
            note_skipped(&control, &backup, why).await?;
        }
        Ok(Next::After(PACE))
    }
}

/// The backup that is due and whose guest has waited longest for a result.
fn next(
    view: &View<'_>,
    schedules: &Schedules,
    tried: &BTreeMap<VmId, Instant>,
    now: Timestamp,
) -> Result<Option<(VmId, Backup)>, ReadError> {
    let mut due = Vec::new();
    for (guest, vm) in guests(view)? {
        let times = schedules.boot_tests(&vm, now, zones());
        if vm.phase == Phase::Live && !times.is_empty() && !tried.contains_key(&guest) {
            let all = view.backups_of(Some(guest))?;
            let last = backup::last_boot_test(&all).map(|test| test.at);
            due.extend(backup::to_boot(&all, &times).map(|backup| (last, guest, backup.clone())));
        }
    }
    Ok(due.into_iter().min_by_key(|(last, ..)| *last).map(|(_, guest, backup)| (guest, backup)))
}

/// Records why a test has no result, unless a failure or the same reason is on record.
async fn note_skipped(control: &Control, backup: &Backup, why: String) -> Result<(), ControlError> {
    tracing::info!(backup = %backup.id, why, "a boot test has not passed");
    control.consensus.linearize(LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let (id, guest) = (backup.id, backup.guest());
    let all = control.consensus.read(move |view| view.backups_of(guest)).await?;
    let outcome = BootOutcome::Skipped(why);
    let is_known = backup::last_boot_test(&all).is_some_and(|last| last.has_failed() || last.outcome == outcome);
    // The answer may have been lost after the result was recorded.
    let has_result = |now: &Backup| now.proof.boot_test != backup.proof.boot_test;
    if is_known || all.iter().find(|now| now.id == id).is_none_or(has_result) {
        return Ok(());
    }
    let command = BackupCommand::BootTest { backup: id, outcome, has_screen: false };
    Author::node(control).propose(&control.consensus, Command::Backup(command)).await.map(drop)
}
