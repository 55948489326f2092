//! Undoes a restore over a VM. No disk changes, so any node takes the request.

use super::{restore, within_scope};
use crate::{
    app::App,
    ops::vm_change::{find, shown},
    problem::Failure,
    request::vm_ref::VmRef,
};
use waifud_api::{
    backup::{Restored, UndoRestoreQuery},
    problem::ProblemCode,
};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done, vm_of},
    view::vm_status,
};
use waifud_model::{
    backup::{BackupCommand, UndoRestore},
    command::Command,
    level,
    observed::VmState,
    scope::Scope,
    vm::{Phase, Vm},
};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    name: VmRef,
    UndoRestoreQuery { stopped, dry_run }: UndoRestoreQuery,
) -> Result<Done<Restored>, Failure> {
    if let Some(done) = restore::replay(app, author).await? {
        return Ok(done);
    }
    app.consensus.check_level(level::FIFTH).map_err(ControlError::Propose)?;
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let (restored, node) = find(app, &author.scope, name).await?.map_err(ControlError::Missing)?;
    let replaced = replaced_by(app, &author.scope, &restored).await?;
    let undo = UndoRestore { restored: restored.id, replaced: replaced.id, stopped };
    within_scope(app, &author.actor, &author.scope, BackupCommand::UndoRestore(undo)).await?;
    let back = propose::dry_run(&app.consensus, &author.scope, move |view| view.try_undo_restore(undo)).await?;
    let (name, old) = (&restored.name, &replaced.name);
    let status = vm_status(&replaced, &app.observed());
    if status.silent.is_some() {
        return Err(conflict(format!("the node of {old} is silent"), "bring that node back first".to_owned()));
    }
    if matches!(status.state, VmState::Running | VmState::Paused | VmState::Stopping) {
        return Err(conflict(format!("the guest of {old} is still on"), format!("waifuctl stop {old}")));
    }
    let mut notes = vec![format!(
        "{old} becomes {name} again, with the address {}, the forwards and the schedules. The restored VM becomes \
         {old}, and keeps what was written since the restore",
        back.ip
    )];
    if vm_status(&restored, &app.observed()).silent.is_some() {
        notes.push(format!(
            "{node} is silent; if it is only cut off, the restored guest still runs there, so switch it off"
        ));
    }
    if restored.moves.replica.is_some() && back.moves.replica.is_none() {
        notes.push(format!("{name} then has no replica until: waifuctl replicate {name}"));
    }
    if !restored.spec.failover.is_manual() && back.spec.failover.is_manual() {
        notes.push(format!("{name} then has no automatic failover until: waifuctl set {name} --failover automatic"));
    }
    let done = if dry_run {
        Done::unchanged(&app.consensus, back)
    } else {
        let command = Command::Backup(BackupCommand::UndoRestore(undo));
        propose::expect(author.propose(&app.consensus, command).await?, vm_of)?
    };
    Ok(shown(app, &author.scope, done).await?.map(|vm| Restored { vm, replaced: Some(replaced.name), notes }))
}

async fn replaced_by(app: &App, scope: &Scope, restored: &Vm) -> Result<Vm, Failure> {
    let all = app.consensus.read(|view| view.vms_brief()).await?;
    let is_it = |vm: &Vm| vm.phase == Phase::Live && vm.replacement().is_some_and(|lost| lost.by == restored.id);
    all.into_iter().map(|brief| brief.vm).find(is_it).filter(|vm| scope.has(&vm.spec.labels)).ok_or_else(|| {
        let remedy = "name the restored VM. The replaced one must be passive; if it was deleted: waifuctl undelete";
        conflict(format!("there is no VM that {} has replaced", restored.name), remedy.to_owned())
    })
}

fn conflict(detail: String, remedy: String) -> Failure {
    ControlError::Conflict { code: ProblemCode::Invalid, detail, remedy }.into()
}
