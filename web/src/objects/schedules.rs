//! The schedules of backups and of snapshots.

use super::{Found, Job, Result, Served, needed, wrong};
use crate::{
    app::App,
    auth::roles::Access,
    ops::{
        backup::settings,
        retention::{self, Kinds},
        schedules, vm_change,
    },
    problem::Failure,
    view,
};
use http::HeaderMap;
use waifud_api::{
    backup::BackupSchedule,
    object::{BackupScheduleSpec, Kind, SnapshotScheduleSpec},
    snapshot::{Schedule, ScheduleQuery},
};
use waifud_control::error::ControlError;
use waifud_model::{
    labels::Labels,
    name::VmName,
    scope::Scope,
    storage::{Interval, ScheduleTarget, Terms, Times},
    token::Role,
};

const WHOLE: ScheduleQuery = ScheduleQuery { replace: true };

impl Served for BackupScheduleSpec {
    const READS: Access = Access::VIEWER;
    const WRITES: Access = Access::OPERATOR;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let now = app.clock.now();
        let found = |BackupSchedule {
                         vm,
                         labels,
                         cluster,
                         target,
                         every,
                         keep,
                         at,
                         verify_at,
                         boot_test,
                         copy_to,
                         next_at,
                     }| {
            let (all, cluster, every) = (labels.as_ref().map(Labels::is_empty), Some(cluster), chosen(every, at));
            let spec =
                Self { target: target?, vm, labels, all, cluster, every, at, keep, verify_at, boot_test, copy_to };
            Some(Found::new(spec).with("next_at", next_at))
        };
        let all = app.consensus.read(move |view| view::backup::schedules(view, Some(now))).await?;
        Ok(all.into_iter().filter_map(found).collect())
    }

    async fn identify(self, job: &Job<'_>) -> Result<Self> {
        let labelled = self.labels.as_ref().is_some_and(|labels| !labels.is_empty());
        let given = [self.vm.is_some(), labelled, self.all == Some(true), self.cluster == Some(true)];
        if given.into_iter().filter(|is| *is).count() != 1 {
            return Err(wrong("vm", "give one of vm, labels, all and cluster"));
        }
        Ok(Self { vm: by_name(job, self.vm).await?, ..self })
    }

    async fn complete(self, _: &Job<'_>, _: Option<&Self>) -> Result<Self> {
        Ok(Self { every: checked(of_backups(&self).terms())?, ..self })
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let request = of_backups(self);
        let is_smaller = note_loss(job, self, request.terms(), old.map(|old| of_backups(old).terms()));
        let guards = old.map(|old| of_backups(old).safeguards()).filter(|old| request.safeguards().protect_less(old));
        job.losses
            .extend(guards.map(|_| format!("the backup schedule {} loses its boot tests or its copies", self.name())));
        set_backups(job, request, is_smaller).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        let BackupSchedule { vm, labels, cluster, target, .. } = of_backups(self);
        let request = BackupSchedule { vm, labels, cluster, target, ..BackupSchedule::default() };
        set_backups(job, request, true).await
    }
}

fn of_backups(spec: &BackupScheduleSpec) -> BackupSchedule {
    let BackupScheduleSpec { target, vm, labels, all, cluster, every, at, keep, verify_at, boot_test, copy_to } =
        spec.clone();
    let labels = if all == Some(true) { Some(Labels::default()) } else { labels.filter(|labels| !labels.is_empty()) };
    let cluster = cluster == Some(true);
    BackupSchedule {
        vm,
        labels,
        cluster,
        target: Some(target),
        every,
        keep,
        at,
        verify_at,
        boot_test,
        copy_to,
        next_at: None,
    }
}

async fn set_backups(job: &mut Job<'_>, request: BackupSchedule, is_smaller: bool) -> Result<()> {
    if request.cluster && job.caller.role < Role::Admin {
        return Err(Failure::NotAllowed { needed: Role::Admin, role: job.caller.role });
    }
    let (vms, target) = settings::subject_of(job.app, &request, &HeaderMap::new()).await?;
    let (command, _) = settings::schedule_command(job.app, (vms.clone(), target.clone()), request, WHOLE).await?;
    job.propose(command).await?;
    note_deletions(job, vms, Kinds::Backups(target), is_smaller).await;
    Ok(())
}

impl Served for SnapshotScheduleSpec {
    const READS: Access = Access::ANYONE;
    const WRITES: Access = Access::VM_OPERATOR;

    async fn list(app: &App, scope: &Scope) -> Result<Vec<Found<Self>>> {
        let (scope, now) = (scope.clone(), app.clock.now());
        let found = |Schedule { vm, labels, every, keep, at, next_at }| {
            Found::new(Self { vm, labels: Some(labels), every: chosen(every, at), at, keep }).with("next_at", next_at)
        };
        let all = app.consensus.read(move |view| schedules::list(view, &scope, Some(now))).await?;
        Ok(all.into_iter().map(found).collect())
    }

    async fn identify(self, job: &Job<'_>) -> Result<Self> {
        if self.vm.is_some() == self.labels.as_ref().is_some_and(|labels| !labels.is_empty()) {
            return Err(wrong("vm", "give either vm or labels"));
        }
        Ok(Self { vm: by_name(job, self.vm).await?, ..self })
    }

    async fn complete(self, _: &Job<'_>, _: Option<&Self>) -> Result<Self> {
        Ok(Self { every: checked(of_snapshots(&self).terms())?, ..self })
    }

    async fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> Result<()> {
        let request = of_snapshots(self);
        let is_smaller = note_loss(job, self, request.terms(), old.map(|old| of_snapshots(old).terms()));
        set_snapshots(job, request, is_smaller).await
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        set_snapshots(job, Schedule { every: None, keep: None, at: None, ..of_snapshots(self) }, true).await
    }
}

fn of_snapshots(spec: &SnapshotScheduleSpec) -> Schedule {
    let SnapshotScheduleSpec { vm, labels, every, at, keep } = spec.clone();
    Schedule { vm, labels: labels.unwrap_or_default(), every, keep, at, next_at: None }
}

async fn set_snapshots(job: &mut Job<'_>, request: Schedule, is_smaller: bool) -> Result<()> {
    let vms = schedules::vms_of(job.app, &job.caller.scope, &request, &HeaderMap::new()).await?;
    job.propose(schedules::command(job.app, vms.clone(), request, WHOLE).await?.0).await?;
    note_deletions(job, Some(vms), Kinds::Snapshots, is_smaller).await;
    Ok(())
}

/// A request may have the id of a VM.
async fn by_name(job: &Job<'_>, vm: Option<VmName>) -> Result<Option<VmName>> {
    let Some(name) = vm.clone().filter(|name| name.as_str().parse::<waifud_model::ids::VmId>().is_ok()) else {
        return Ok(vm);
    };
    let found = vm_change::find(job.app, &job.caller.scope, name.into()).await?;
    Ok(Some(found.map_err(ControlError::Missing)?.0.name))
}

/// Nothing if the times imply this interval: it then follows a change of them.
fn chosen(every: Option<Interval>, at: Option<Times>) -> Option<Interval> {
    every.filter(|_| every != at.map(Times::usual_interval))
}

/// Returns the [`chosen`] interval.
fn checked(terms: Terms) -> Result<Option<Interval>> {
    needed("keep", terms.keep.as_ref())?;
    let every = terms.over(Terms::default()).every.ok_or_else(|| wrong("every", "give every or at"))?;
    terms.at.map_or(Ok(()), |at| at.check(every)).map_err(|why| wrong("at", why))?;
    Ok(chosen(Some(every), terms.at))
}

/// Returns whether the new terms protect less.
fn note_loss<K: Kind>(job: &mut Job<'_>, spec: &K, new: Terms, old: Option<Terms>) -> bool {
    let whole = |terms: Terms| terms.over(Terms::default());
    let old = old.map(whole).filter(|old| whole(new).protects_less(*old));
    let kind = K::INFO.kind.replace('_', " ");
    job.losses.extend(old.map(|old| format!("the {kind} {} protects less than before ({old})", spec.name())));
    old.is_some()
}

async fn note_deletions(job: &mut Job<'_>, vms: Option<ScheduleTarget>, kinds: Kinds, is_smaller: bool) {
    if is_smaller && !job.dry_run {
        job.notes.extend(retention::warning(job.app, job.caller, vms, kinds).await);
    }
}
