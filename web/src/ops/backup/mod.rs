//! Operations on backups. The node that answers does the work through [`Backups`](waifud_control::ports::Backups); these decide
//! which node that is, and propose what a user has asked for.

pub(crate) mod boot_test;
pub(crate) mod copy;
pub(crate) mod findings;
mod fit;
pub(crate) mod put_back;
pub(crate) mod restore;
pub(crate) mod settings;
pub(crate) mod undo;

use super::vm_change::about;
use crate::{app::App, auth::roles::may_use_backups, caller::Caller, problem::Failure, request::lookup::look_up, view};
use waifud_api::backup as wire;
use waifud_control::{
    error::ControlError,
    ports::BackupsError,
    propose::{self, Author, Done},
};
use waifud_model::{
    backup::{Backup, BackupCommand, Target, short_id},
    command::{Actor, Command},
    digest::Sha256,
    labels::Labels,
    name::TargetName,
    reject::Reject,
    scope::Scope,
    token::Role,
    vm::Vm,
};

/// Finds a target; without a name, the only one.
pub(crate) async fn target(app: &App, name: Option<TargetName>) -> Result<Target, Failure> {
    let find = move |mut all: Vec<Target>| {
        let names = all.iter().map(|target| target.name.as_str()).collect::<Vec<_>>().join(", ");
        all.retain(|target| name.as_ref().is_none_or(|name| target.name == *name));
        match (all.pop(), &name) {
            (Some(target), _) if all.is_empty() => Ok(target),
            (Some(_), _) => {
                Err(BackupsError::Invalid(format!("there are several backup targets, so name one: {names}")))
            }
            (None, Some(name)) if !names.is_empty() => {
                Err(BackupsError::Missing(format!("no backup target {name}, only {names}")))
            }
            (None, _) => {
                Err(BackupsError::Missing("there is no backup target; add one: waifuctl backup target add".to_owned()))
            }
        }
    };
    Ok(look_up(app, move |view| Ok(find(view.backup_targets()?))).await??)
}

pub(crate) async fn find(app: &App, id: Sha256) -> Result<Backup, Failure> {
    Ok(look_up(app, move |view| Ok(view.backup(id)?.ok_or_else(|| missing(id)))).await??)
}

fn missing(id: Sha256) -> BackupsError {
    BackupsError::Missing(format!("no backup {}", short_id(id)))
}

/// Finds a backup that an operator wants to use. Every route that reads or changes one backup gets it here.
///
/// Those of the cluster's state are for administrators. A scope must have the labels in the backup, and those of its present VM.
pub(crate) async fn find_for(app: &App, caller: &Caller, id: Sha256) -> Result<Backup, Failure> {
    may_use_backups(app, caller).await?;
    let backup = find(app, id).await?;
    if !caller.scope.is_whole() {
        is_covered(app, &caller.scope, id, None).await?;
        if backup.labels().is_none() {
            let (was, _) = app.backups.describe(&backup).await?;
            is_covered(app, &caller.scope, id, Some(was.spec.labels)).await?;
        }
    }
    if backup.of.is_none() && caller.role < Role::Admin {
        return Err(Failure::NotAllowed { needed: Role::Admin, role: caller.role });
    }
    Ok(backup)
}

/// The backup whose files an operator wants to read, or its copy if only that one's target answers.
pub(crate) async fn find_files(app: &App, caller: &Caller, id: Sha256) -> Result<Backup, Failure> {
    Ok(copy::reachable(app, find_for(app, caller, id).await?).await?.0)
}

async fn is_covered(app: &App, scope: &Scope, id: Sha256, manifest: Option<Labels>) -> Result<(), Failure> {
    let scope = scope.clone();
    match app.consensus.read(move |view| view.try_backup(&scope, id, manifest.as_ref())).await? {
        Ok(()) => Ok(()),
        Err(reject @ Reject::BeyondToken(_)) => Err(ControlError::rejected(reject).into()),
        Err(_) => Err(missing(id).into()),
    }
}

/// Whether the caller's scope and limits allow a command.
async fn within_scope(app: &App, actor: &Actor, scope: &Scope, command: BackupCommand) -> Result<(), Failure> {
    if scope.is_whole() {
        return Ok(());
    }
    let (actor, command) = (actor.clone(), Command::Backup(command));
    Ok(propose::dry_run(&app.consensus, scope, move |view| view.try_scope(&actor, &command)).await?)
}

pub(crate) async fn shown(app: &App, id: Sha256) -> Result<wire::Backup, Failure> {
    let backup = find(app, id).await?;
    Ok(app.consensus.read(move |view| view::backup::one(view, backup)).await?)
}

async fn commit(app: &App, author: &Author, command: BackupCommand) -> Result<Done<()>, Failure> {
    Ok(propose::expect(author.propose(&app.consensus, Command::Backup(command)).await?, |_| Some(()))?)
}

/// Backs up a VM of this node, or the cluster's state. Also returns a warning.
pub(crate) async fn create(
    app: &App,
    caller: &Caller,
    vm: Option<&Vm>,
    name: Option<TargetName>,
) -> Result<(Done<wire::Backup>, Option<String>), Failure> {
    let mut _turn = None;
    if let Some(vm) = vm.filter(|_| !caller.scope.is_whole()).cloned() {
        _turn = Some(app.scoped_backup.lock().await);
        // The limit counts only what the cluster has recorded.
        app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
        propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_manual_backup(&vm)).await?;
    }
    let (backup, is_recorded) = app.backups.create(vm, &target(app, name).await?, caller.actor.clone()).await?;
    let warning = audit(app, caller, &backup, is_recorded).await;
    let shown = wire::Backup { by_scope: is_recorded && !caller.scope.is_whole(), ..view::backup::shown(backup, vm) };
    Ok((Done::unchanged(&app.consensus, shown), warning))
}

/// Records who has asked for a new backup: its record is a command of the node, which the audit log leaves out. Returns a warning.
async fn audit(app: &App, caller: &Caller, backup: &Backup, is_recorded: bool) -> Option<String> {
    let author = Author::once(app, caller.actor.clone());
    let is_audited = is_recorded && commit(app, &author, BackupCommand::Requested(backup.id)).await.is_ok();
    if !is_audited {
        tracing::info!(actor = %caller.actor, backup = %backup.id, "the audit log lacks who has asked for a backup");
    }
    (!is_recorded).then(|| "the backup is complete, and is listed when there is a quorum again".to_owned())
}

/// Deletes a backup. Also returns a warning if its target still has it.
pub(crate) async fn delete(app: &App, author: &Author, backup: Backup) -> Result<(Done<()>, Option<String>), Failure> {
    if app.backups.is_drill() {
        return Err(
            BackupsError::Invalid("this cluster is a recovery drill, so it deletes no backups".to_owned()).into()
        );
    }
    let guest = backup.guest();
    let vm = app
        .consensus
        .read(move |view| Ok(view::backup::guests(view)?.into_values().find(|vm| Some(vm.guest_id()) == guest)));
    if let Some(vm) = vm.await?.filter(|vm| vm.spec.protected) {
        return Err(about(&vm, Reject::Protected(vm.id)));
    }
    let target = target(app, Some(backup.target)).await?;
    let done = commit(app, author, BackupCommand::Delete(backup.id)).await?;
    let failed = app.backup_targets.forget(&target, backup.id).await.err();
    Ok((
        done,
        failed.map(|error| format!("{} still has the backup, and its daily prune tries again: {error}", target.name)),
    ))
}

pub(crate) async fn keep(app: &App, author: &Author, backup: &Backup) -> Result<Done<wire::Backup>, Failure> {
    if backup.deleted {
        return Err(BackupsError::Missing(format!("backup {} was deleted", short_id(backup.id))).into());
    }
    let done = commit(app, author, BackupCommand::Keep(backup.id)).await?;
    // The record comes first, because it holds off this cluster's schedules while the target is away.
    let target = target(app, Some(backup.target.clone())).await?;
    if let Err(error) = app.backup_targets.mark_kept(&target, Some(backup.id)).await {
        let (id, name) = (short_id(backup.id), target.name);
        return Err(BackupsError::Failed(format!(
            "backup {id} no longer expires in this cluster, but could not be marked in {name}: {error}. When {name} can be \
             written, repeat this: waifuctl backup keep {id}"
        ))
        .into());
    }
    let kept = shown(app, backup.id).await?;
    Ok(done.map(|()| kept))
}

/// Records who reads files in a backup. Without a quorum, only this node's log has it.
pub(crate) async fn note_reading(app: &App, caller: &Caller, backup: &Backup) {
    if let Err(error) = commit(app, &Author::once(app, caller.actor.clone()), BackupCommand::Read(backup.id)).await {
        tracing::warn!(actor = %caller.actor, backup = %backup.id, %error, "the cluster has no event of files read in a backup");
    }
}
