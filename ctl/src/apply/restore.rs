//! Creates the VMs of `apply --disks-from` from their newest backups.
//!
//! The same run may add the target, so a backup is chosen when its turn comes.

use super::{
    execute,
    plan::{Action, Object, Plan, Step},
    read::WantedVm,
    survey::step_for,
};
use crate::{
    context::Context,
    exit::Failure,
    time::clock,
    wait::{self, Goal},
};
use waifud_api::{
    backup::{Backup, BackupsQuery, RestoreQuery, Restored},
    document::is_no_template,
    exit::Exit,
    vm::Vm,
};
use waifud_model::name::{TargetName, TemplateName, VmName};

/// The intact backups of VMs in a target, oldest first.
#[derive(Debug)]
pub(super) struct Backups {
    pub(super) target: TargetName,
    /// None while the target is not added.
    all: Option<Vec<Backup>>,
}

impl Backups {
    /// Fails if neither the cluster nor the plan has the target.
    pub(super) async fn for_plan(context: &Context, target: &TargetName, plan: &Plan) -> Result<Self, Failure> {
        let object = Object { kind: "backup_target", name: target.to_string() };
        if context.value(context.client.backup_targets().await?).iter().any(|known| known.name == *target) {
            Self::read(context, target).await
        } else if plan.steps.iter().any(|step| step.object == object) {
            Ok(Self { target: target.clone(), all: None })
        } else {
            let message = format!("--disks-from: neither the cluster nor a file has the backup target {target}");
            Err(Failure::ended(Exit::NotFound, message, "waifuctl backup target list"))
        }
    }

    /// Fails if it lists none, because every VM would then begin with empty disks.
    pub(super) async fn read(context: &Context, target: &TargetName) -> Result<Self, Failure> {
        let mut all = context.value(context.client.backups(&BackupsQuery::default()).await?);
        all.retain(|backup| backup.target == *target && backup.vm.is_some() && !backup.deleting);
        if all.is_empty() {
            let remedy =
                format!("check its location, and let it list them again: waifuctl backup target prune {target}");
            return Err(Failure::ended(Exit::NotFound, format!("the target {target} lists no backup of a VM"), remedy));
        }
        Ok(Self { target: target.clone(), all: Some(all) })
    }

    /// As in `backup restore`, those of other clusters count only if this one has made none.
    fn newest(&self, wanted: &WantedVm) -> Result<Option<&Backup>, String> {
        let (name, target) = (&wanted.document.name, &self.target);
        let own = || self.all.iter().flatten().filter(|backup| backup.vm.as_ref() == Some(name));
        match own().filter(|backup| backup.damage.is_none()).max_by_key(|backup| (!backup.foreign, backup.created_at)) {
            None if own().next().is_some() => Err(format!("all its backups in {target} are damaged")),
            None if is_no_template(&wanted.document.template) => {
                Err(format!("it has no template, and no backup in {target}"))
            }
            found => Ok(found),
        }
    }

    /// Whether a new VM is made from its template.
    pub(super) fn lacks(&self, wanted: &WantedVm) -> bool {
        self.all.is_some() && matches!(self.newest(wanted), Ok(None))
    }

    pub(super) fn step(&self, wanted: WantedVm) -> Step {
        let (object, target) = (Object::vm(&wanted.document.name), self.target.clone());
        let source = match self.newest(&wanted) {
            Ok(Some(backup)) => {
                format!("from backup {} of {} in {target}", backup.short_id(), clock(backup.created_at))
            }
            Err(why) if self.all.is_some() => {
                let action = Action::Cannot { fields: Vec::new(), why: vec![why], exit: Exit::NotFound };
                return Step { object, action, notes: Vec::new() };
            }
            _ => format!("from its newest backup in {target}, or without one from its template"),
        };
        Step { object, action: Action::Restore { wanted: Box::new(wanted), target, source }, notes: Vec::new() }
    }

    /// Restores a VM, and then changes it as its document says.
    pub(super) async fn restore(&self, context: &Context, mut wanted: WantedVm) -> Result<Option<(Vm, Goal)>, Failure> {
        let name = wanted.document.name.clone();
        let failed = |why| Failure::ended(Exit::NotFound, why, format!("waifuctl backup list {name}"));
        let Some(backup) = self.newest(&wanted).map_err(failed)? else {
            context.hint(&format!("{} has no backup of {name}, so it begins with new disks", self.target));
            return finish(context, &name, step_for(context, wanted, None).await?, "it cannot be created").await;
        };
        let phase = context.progress.transfer(&format!("restoring {name}"));
        let query = RestoreQuery { node: wanted.document.node.clone(), stopped: true, ..RestoreQuery::default() };
        let (task, request) =
            (format!("backup/{}", backup.short_id()), context.client.restore_backup(backup.id, &query));
        let Restored { vm, notes, .. } = wait::with_progress(context, &phase, &task, request).await?;
        notes.iter().for_each(|note| context.hint(&format!("{name}: {note}")));
        phase.done(
            &format!("vm {name} is restored"),
            &format!("backup {} of {}", backup.short_id(), clock(backup.created_at)),
        );
        wanted.document.template = TemplateName::none().into();
        wanted.document.running.get_or_insert(true);
        let step = step_for(context, wanted, Some(vm)).await?;
        finish(context, &name, step, "it is restored and stopped, but differs from its document").await
    }
}

/// Takes a step that the plan has not shown, unless it would need a question.
async fn finish(context: &Context, name: &VmName, step: Step, state: &str) -> Result<Option<(Vm, Goal)>, Failure> {
    step.notes.iter().for_each(|note| context.hint(&format!("{name}: {note}")));
    let lost = step.action.loses(&step.object).map(|lost| format!("that deletes {lost}"));
    let losses = step.action.losses().iter().map(|loss| loss.text.clone());
    let why = Vec::from_iter(step.action.details().1.iter().cloned().chain(lost).chain(losses)).join("; ");
    if !why.is_empty() {
        return Err(Failure::ended(
            Exit::Conflict,
            format!("{state}: {why}"),
            "correct the file, or apply it again to confirm",
        ));
    }
    execute::take(context, step.action).await
}
