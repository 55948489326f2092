//! Takes, deletes and restores snapshots, on the owner of their VM. Only taking one works without a quorum.

use super::vm_change::{about, shown, within_limits};
use crate::{app::App, caller::Caller, problem::Failure, request::conditional::IfMatch};
use waifud_api::{snapshot::Snapshot, vm as wire};
use waifud_common::nearest::nearest;
use waifud_control::{
    error::{ControlError, failure_of},
    ports::{OwnSnapshot, Requested, StorageError},
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    change,
    command::Command,
    digest::Blake3,
    ids::SnapshotId,
    name::{PoolName, SnapshotName},
    reject::Reject,
    storage::{PoolHealth, StorageCommand, StorageEvent},
    vm::Vm,
};

fn job(author: &Author, vm: &Vm) -> Requested {
    Requested { vm: vm.id, by: author.actor.clone() }
}

async fn find(app: &App, vm: &Vm, name: &SnapshotName) -> Result<OwnSnapshot, Failure> {
    let all = app.snapshots.list(vm.id).await.map_err(failure_of(vm))?;
    if let Some(found) = all.iter().rfind(|snapshot| snapshot.shown.name == *name) {
        return Ok(found.clone());
    }
    app.snapshots.check_all_listed(vm.id).await.map_err(failure_of(vm))?;
    let similar = nearest(name.as_str(), all.iter().map(|snapshot| snapshot.shown.name.as_str()));
    let guess = similar.map(|name| format!("; did you mean \"{name}\"?")).unwrap_or_default();
    Err(failure_of(vm)(StorageError::Missing(format!("no snapshot \"{name}\"{guess}"))).into())
}

pub(super) async fn find_complete(app: &App, vm: &Vm, name: &SnapshotName) -> Result<OwnSnapshot, Failure> {
    let why = format!("a disk of snapshot {name} is missing: its pool is unavailable, or the snapshot was interrupted");
    Ok(Some(find(app, vm, name).await?)
        .filter(|found| found.shown.complete)
        .ok_or_else(|| failure_of(vm)(StorageError::NotNow(why)))?)
}

pub(super) fn record(vm: &Vm, event: StorageEvent) -> Command {
    Command::Storage(StorageCommand::Record { vm: vm.id, event })
}

/// Takes a snapshot. Also returns whether the cluster has recorded that.
pub(crate) async fn create(
    app: &App,
    author: &Author,
    vm: &Vm,
    name: Option<SnapshotName>,
) -> Result<(Done<Snapshot>, bool), Failure> {
    // A repeated request has the same id, and so gets the same snapshot.
    let Blake3([a, b, c, d, e, f, g, h, ..]) = Blake3::of(format!("{} {}", author.key.key, author.key.body).as_bytes());
    let id = SnapshotId::from_random(u64::from_be_bytes([a, b, c, d, e, f, g, h]));
    let taken = app.snapshots.create(job(author, vm), id, name).await.map_err(failure_of(vm))?.shown;
    let recorded = author.propose(&app.consensus, record(vm, StorageEvent::SnapshotCreated(taken.name.clone()))).await;
    if let Err(error) = &recorded {
        tracing::warn!(vm = %vm.name, actor = %author.actor, %error, "the cluster has no event of a snapshot");
    }
    Ok((Done::unchanged(&app.consensus, taken), recorded.is_ok()))
}

/// Refuses the snapshot of a running job.
fn lasting(vm: &Vm, found: OwnSnapshot) -> Result<OwnSnapshot, Failure> {
    let why = format!("a backup or a copy uses snapshot {}, and deletes it when it ends", found.shown.name);
    if found.shown.kind == "temporary" { Err(failure_of(vm)(StorageError::NotNow(why)).into()) } else { Ok(found) }
}

pub(crate) async fn keep(app: &App, author: &Author, vm: &Vm, name: SnapshotName) -> Result<Done<Snapshot>, Failure> {
    let found = lasting(vm, find_complete(app, vm, &name).await?)?;
    let kept = app.snapshots.keep(job(author, vm), found.id).await.map_err(failure_of(vm))?;
    Ok(Done::unchanged(&app.consensus, kept.shown))
}

pub(crate) async fn note(
    app: &App,
    author: &Author,
    vm: &Vm,
    name: SnapshotName,
    note: String,
) -> Result<Done<Snapshot>, Failure> {
    change::check_text("note", &note).map_err(ControlError::rejected)?;
    let found = lasting(vm, find_complete(app, vm, &name).await?)?;
    let noted = app.snapshots.note(job(author, vm), found.id, note).await.map_err(failure_of(vm))?;
    Ok(Done::unchanged(&app.consensus, noted.shown))
}

/// Deletes a snapshot after the cluster has recorded the request.
pub(crate) async fn delete(
    app: &App,
    author: &Author,
    vm: &Vm,
    name: SnapshotName,
    dry_run: bool,
) -> Result<Done<Snapshot>, Failure> {
    let found = lasting(vm, find(app, vm, &name).await?)?;
    let readings = app.observer.pools(app.node);
    let is_away = |pool: &&PoolName| readings.get(*pool).is_some_and(|pool| pool.health == PoolHealth::Unavailable);
    if let Some(pool) = found.shown.disks.iter().map(|disk| &disk.pool).find(is_away).filter(|_| !found.shown.complete)
    {
        return Err(failure_of(vm)(StorageError::NotNow(format!(
            "a part of snapshot {name} is in pool {pool}, which is unavailable"
        )))
        .into());
    }
    if !dry_run {
        author.propose(&app.consensus, record(vm, StorageEvent::SnapshotDeleted(name))).await?;
        app.snapshots.delete(job(author, vm), found.id).await.map_err(failure_of(vm))?;
    } else if vm.spec.protected {
        return Err(about(vm, Reject::Protected(vm.id)));
    }
    Ok(Done::unchanged(&app.consensus, found.shown))
}

/// Requests a restore. Without an author, it only shows the VM as it would be.
pub(crate) async fn restore(
    app: &App,
    (caller, author): (&Caller, Option<Author>),
    vm: &Vm,
    name: SnapshotName,
    IfMatch(expect): IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(author) = &author
        && let Some(committed) = author.replay(&app.consensus).await?
    {
        return shown(app, &caller.scope, propose::expect(committed, vm_of)?).await;
    }
    let OwnSnapshot { id: snapshot, disks, .. } = find_complete(app, vm, &name).await?;
    let id = vm.id;
    let command = StorageCommand::Restore { vm: id, snapshot, name, disks: Box::new(disks.clone()), expect };
    let after =
        propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_restore(id, &disks, expect)).await?;
    within_limits(app, caller, id, Some(vm.spec.clone()), after.spec.clone()).await?;
    let Some(author) = author else { return shown(app, &caller.scope, Done::unchanged(&app.consensus, after)).await };
    app.snapshots.pin(vm, snapshot).await.map_err(failure_of(vm))?;
    shown(app, &caller.scope, propose::expect(author.propose(&app.consensus, Command::Storage(command)).await?, vm_of)?)
        .await
}
