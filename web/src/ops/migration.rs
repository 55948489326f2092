//! Begins and cancels the move of a VM.

use super::vm_change::{about, find, shown};
use crate::{
    app::App,
    problem::Failure,
    request::{conditional::IfMatch, vm_ref::VmRef},
};
use waifud_api::{
    migration::{MigrateQuery, MigrationPlan, Obstacle},
    problem::ProblemCode,
    vm as wire,
};
use waifud_control::{
    error::ControlError,
    moves::{begin, described, plan, summary},
    placement::planned::Planned,
    ports::Survey,
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{command::Command, ids::TaskId, migration::MigrationCommand, reject::Reject, vm::Vm};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    vm: &Vm,
    query: &MigrateQuery,
    IfMatch(expect): IfMatch,
    planned: &mut Planned,
) -> Result<Done<MigrationPlan>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        let Done { index, replayed, value: was } = propose::expect(committed, vm_of)?;
        let migration =
            was.moves.current.as_deref().ok_or(ControlError::Internal("the reply does not match the command"))?;
        let plan = described(app, &was, migration, "an earlier request".to_owned(), &Survey::default());
        return Ok(Done { index, replayed, value: MigrationPlan { task: Some(migration.id), ..plan } });
    }

    let id = vm.id;
    propose::dry_run(&app.consensus, &author.scope, move |view| view.try_power(id, expect)).await?;
    let (plan, migration) = plan(app, author, vm, query, planned).await?;
    match migration {
        _ if query.dry_run => Ok(Done::unchanged(&app.consensus, plan)),
        Some(migration) => Ok(begin(app, author, vm, migration)
            .await
            .map(|done| done.map(|task| MigrationPlan { task: Some(task), ..plan }))?),
        None => {
            let Obstacle { why, remedy } = summary(&plan);
            Err(ControlError::Conflict {
                code: ProblemCode::NoNodeFits,
                detail: format!("{} cannot move: {why}", vm.name),
                remedy,
            }
            .into())
        }
    }
}

/// Any node takes this, because the VM's own may be off.
pub(crate) async fn cancel(
    app: &App,
    author: &Author,
    name: VmRef,
    IfMatch(expect): IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, propose::expect(committed, vm_of)?).await;
    }
    let (vm, _) = find(app, &author.scope, name).await?.map_err(ControlError::Missing)?;
    let id = vm.id;
    propose::dry_run(&app.consensus, &author.scope, move |view| view.try_power(id, expect)).await?;

    let current = vm.moves.current.as_ref().ok_or_else(|| about(&vm, Reject::MigrationChanged(id)))?;
    let committed =
        author.propose(&app.consensus, Command::Migration(MigrationCommand::Cancel(id, current.id))).await?;

    shown(app, &author.scope, propose::expect(committed, vm_of)?).await
}

/// Cancels the move with this id. None if there is no such move in the author's scope.
pub(crate) async fn cancel_task(app: &App, author: &Author, id: TaskId) -> Result<Option<Done<()>>, Failure> {
    let all = app.consensus.read(|view| view.vms_brief()).await?.into_iter().map(|brief| brief.vm);
    let mut visible = all.filter(|vm| author.scope.has(&vm.spec.labels));
    let Some(vm) = visible.find(|vm| vm.moves.current.as_ref().is_some_and(|current| current.id == id)) else {
        return Ok(None);
    };
    let committed = author.propose(&app.consensus, Command::Migration(MigrationCommand::Cancel(vm.id, id))).await?;
    Ok(Some(propose::expect(committed, vm_of)?.map(drop)))
}
